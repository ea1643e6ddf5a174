//! Translates etcd's command line and `ETCD_…` variables into arguments for clap.
//!
//! etcd parses flags with Go's `flag` package: one dash or two, the value after `=` or a space, and
//! several spellings of booleans.
//!
//! ```text
//!   -name x      --pre-vote      --max-wals=3          ETCD_DATA_DIR=d
//!      │             │               │                        │
//!      ▼             ▼               ▼                        ▼
//!   --name=x   no effect, is     a warning that     --data-dir=d, unless that flag or
//!              the default       it is ignored      KONTIKI_DATA_DIR is set
//! ```
//! Unknown flags are passed on unchanged, so that clap reports them.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};

use clap::builder::ValueParser;
use clap::{Arg, ArgAction, Command};

use super::Period;
use super::ignored::{IGNORED, IgnoredFlag, Kind};
use super::yaml::Value;

const TRUE: [&str; 6] = ["1", "t", "T", "true", "TRUE", "True"];
const FALSE: [&str; 6] = ["0", "f", "F", "false", "FALSE", "False"];
/// The prefix of etcd's environment variables.
pub const ETCD_PREFIX: &str = "ETCD_";

/// The end of the warning about a key of a file that neither Kontiki nor etcd has.
pub(super) const UNKNOWN_KEY: &str = "is not a known setting";

/// Arguments for clap, and the warnings from their translation.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Translated {
    /// Arguments for clap.
    pub args: Vec<OsString>,
    /// One line for each flag or variable that is ignored.
    pub warnings: Vec<String>,
}

/// An ignored flag has a value that etcd would reject.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FlagError(String);

/// Translates the arguments after `kontiki serve`, and the environment variables.
///
/// # Errors
/// Fails if an ignored flag has a value that etcd would reject.
pub fn translate(
    command: &Command,
    args: impl IntoIterator<Item = OsString>,
    variable: impl Fn(&str) -> Option<OsString>,
) -> Result<Translated, FlagError> {
    let mut translation = Translation::new(command);
    let mut args = args.into_iter();
    while let Some(token) = args.next() {
        let Some((name, inline)) = parse_flag(&token) else {
            translation.output.args.push(token);
            continue;
        };
        let value = match translation.needs_value(&name) {
            Some(true) if inline.is_none() => args.next(),
            Some(_) => inline,
            None => {
                // With two dashes, clap suggests a similar flag.
                let is_long = name.len() > 1 && !token.to_string_lossy().starts_with("--");
                let mut arg = OsString::from(if is_long { "-" } else { "" });
                arg.push(&token);
                translation.output.args.push(arg);
                continue;
            }
        };
        translation.add(&name, value, &format!("--{name}"))?;
    }
    translation.add_variables(variable)?;
    Ok(translation.output)
}

/// Translates the names and values of etcd's configuration file. An unknown name causes a warning,
/// because etcd ignores it.
pub(super) fn translate_pairs(
    command: &Command,
    pairs: impl IntoIterator<Item = (String, Value)>,
) -> Result<Translated, FlagError> {
    let mut translation = Translation::new(command);
    for (name, value) in pairs {
        let Some(kind) = translation.kind(&name) else {
            translation.output.warnings.push(format!("{name} {UNKNOWN_KEY}"));
            continue;
        };
        let value = value.as_flag(kind).ok_or_else(|| {
            FlagError(format!("{name} must be a string, a number, a boolean or a list"))
        })?;
        // As in etcd, an empty value selects the default.
        if !value.is_empty() && (&*name, &*value) != ("self-signed-cert-validity", "0") {
            translation.add(&name, Some(value.into()), &name)?;
        }
    }
    Ok(translation.output)
}

/// Splits `--name=value`, with one dash or two, into the name and the optional value.
fn parse_flag(token: &OsStr) -> Option<(String, Option<OsString>)> {
    let text = token.to_str()?;
    let body = text.strip_prefix("--").or_else(|| text.strip_prefix('-'))?;
    let (name, value) = match body.split_once('=') {
        Some((name, value)) => (name, Some(value.into())),
        None => (body, None),
    };
    (!name.is_empty()).then(|| (name.to_owned(), value))
}

struct Translation<'a> {
    command: &'a Command,
    /// The names of all flags so far.
    seen: BTreeSet<String>,
    output: Translated,
}

impl<'a> Translation<'a> {
    fn new(command: &'a Command) -> Self {
        Self { command, seen: BTreeSet::new(), output: Translated::default() }
    }

    /// Returns the definition of a flag that has an effect.
    fn supported(&self, name: &str) -> Option<&'a Arg> {
        self.command.get_arguments().find(|arg| long_names(arg).contains(&name))
    }

    /// Returns whether a flag requires a value, or `None` if the flag is unknown.
    fn needs_value(&self, name: &str) -> Option<bool> {
        match (self.supported(name), IgnoredFlag::named(name)) {
            (Some(arg), _) => Some(!is_switch(arg)),
            (None, Some(ignored)) => Some(!matches!(ignored.kind, Kind::Bool | Kind::Anything)),
            (None, None) => None,
        }
    }

    /// Returns the type of a flag's value, or `None` if the flag is unknown.
    fn kind(&self, name: &str) -> Option<Kind> {
        let Some(arg) = self.supported(name) else { return Some(IgnoredFlag::named(name)?.kind) };
        let numbers = [parses::<u8>, parses::<u32>, parses::<u64>, parses::<i64>];
        Some(match arg.get_value_parser() {
            parser if parses::<bool>(parser) => Kind::Bool,
            parser if parses::<Period>(parser) => Kind::Time,
            parser if numbers.iter().any(|parses| parses(parser)) => Kind::Signed,
            _ => Kind::Text,
        })
    }

    /// Adds a known flag. `source` is its name in messages.
    fn add(&mut self, name: &str, value: Option<OsString>, source: &str) -> Result<(), FlagError> {
        let is_first = self.seen.insert(name.to_owned());
        if let Some(arg) = self.supported(name) {
            self.seen.extend(long_names(arg).into_iter().map(str::to_owned));
            self.output.args.extend(clap_arg(arg, name, value));
            return Ok(());
        }
        let Some(ignored) = IgnoredFlag::named(name) else { return Ok(()) };
        let value = value.map(|value| value.to_string_lossy().into_owned());
        let value = check(ignored.kind, value)
            .map_err(|expected| FlagError(format!("invalid value for {source}: {expected}")))?;
        if is_first && value != ignored.matching {
            let reason = ignored.reason;
            self.output.warnings.push(format!("{source} is ignored: {reason}"));
        }
        Ok(())
    }

    /// Adds the `ETCD_…` variables. As in etcd, flags take precedence, and empty variables are
    /// ignored.
    fn add_variables(
        &mut self,
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<(), FlagError> {
        let args = self.command.get_arguments();
        let supported =
            args.flat_map(|arg| long_names(arg).into_iter().map(move |name| (name, Some(arg))));
        let ignored = IGNORED.iter().map(|flag| (flag.name, None));
        for (name, arg) in supported.chain(ignored) {
            let own_variable = arg.and_then(Arg::get_env).and_then(OsStr::to_str);
            if self.seen.contains(name) || own_variable.and_then(&variable).is_some() {
                continue;
            }
            let source = etcd_variable(name);
            if let Some(value) = variable(&source).filter(|value| !value.is_empty()) {
                self.add(name, Some(value), &source)?;
            }
        }
        Ok(())
    }
}

/// Returns the names of a flag: the main one, and those of other etcd releases.
pub fn long_names(arg: &Arg) -> Vec<&str> {
    arg.get_long_and_visible_aliases().unwrap_or_default()
}

/// Returns etcd's environment variable for a flag.
pub fn etcd_variable(name: &str) -> String {
    format!("{ETCD_PREFIX}{}", name.to_uppercase().replace('-', "_"))
}

/// Returns whether `variable` belongs to an ignored flag of etcd.
pub fn is_ignored_variable(variable: &str) -> bool {
    IGNORED.iter().any(|flag| etcd_variable(flag.name) == variable)
}

/// Returns whether a flag works without a value.
fn is_switch(arg: &Arg) -> bool {
    let takes_none = !matches!(arg.get_action(), ArgAction::Set | ArgAction::Append);
    takes_none || parses::<bool>(arg.get_value_parser())
}

/// Returns whether `parser` produces a `T`.
fn parses<T: 'static>(parser: &ValueParser) -> bool {
    parser.type_id() == TypeId::of::<T>()
}

/// Returns the argument for clap, or `None` for a switch that is set to false.
fn clap_arg(arg: &Arg, name: &str, value: Option<OsString>) -> Option<OsString> {
    let mut word = OsString::from(format!("--{name}"));
    let boolean = value.as_deref().map_or(Some(true), |value| value.to_str().and_then(parse_bool));
    match (is_switch(arg), parses::<bool>(arg.get_value_parser())) {
        (true, _) if !matches!(arg.get_action(), ArgAction::Set | ArgAction::Append) => {
            return (boolean != Some(false)).then_some(word);
        }
        (true, true) if boolean.is_some() => {
            word.push(if boolean == Some(true) { "=true" } else { "=false" });
        }
        _ => {
            if let Some(value) = value {
                word.push("=");
                word.push(value);
            }
        }
    }
    Some(word)
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(super) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        text if TRUE.contains(&text) => Some(true),
        text if FALSE.contains(&text) => Some(false),
        _ => None,
    }
}

/// Checks a value of an ignored flag. The error describes the expected value.
fn check(kind: Kind, value: Option<String>) -> Result<String, String> {
    let is_switch = matches!(kind, Kind::Bool | Kind::Anything);
    let Some(value) = value.or_else(|| is_switch.then(|| "true".to_owned())) else {
        return Err("expected a value".to_owned());
    };
    let fits = match kind {
        Kind::Text | Kind::Anything => return Ok(value),
        Kind::Bool => {
            let boolean = parse_bool(&value).ok_or("expected true or false")?;
            return Ok(boolean.to_string());
        }
        Kind::Unsigned if value.parse::<u64>().is_err() => Err("a number"),
        Kind::Signed if value.parse::<i64>().is_err() => Err("a number"),
        Kind::Time if value.parse::<Period>().is_err() => Err("a duration such as 10s"),
        Kind::OneOf(names) if !names.contains(&value.as_str()) => {
            return Err(format!("expected one of {}", names.join(", ")));
        }
        Kind::Unsigned | Kind::Signed | Kind::Time | Kind::OneOf(_) => Ok(()),
    };
    fits.map(|()| value).map_err(|expected| format!("expected {expected}"))
}

#[cfg(test)]
mod tests;
