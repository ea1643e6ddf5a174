//! Reads etcd's YAML configuration file, whose keys are the names of the flags.
//!
//! Values are strings, numbers, booleans and lists of these. The only nested mappings are the sections
//! for TLS, sockets and discovery.
//!
//! etcd reads YAML 1.1, and `saphyr` YAML 1.2. This module adds the difference: `yes` and `off`,
//! `1_000` and `0644`, and merges with `<<`. As in etcd, only the first document counts, keys may have
//! any case, and the last of two equal keys wins.

use saphyr::{Mapping, Scalar, ScalarStyle, Yaml, YamlLoader};
use saphyr_parser::{Event, Parser, SpannedEventReceiver};

use super::ignored::Kind;

/// The key that merges other mappings into its own.
const MERGE: &str = "<<";
/// The nested sections.
const SECTIONS: [&str; 4] =
    ["client-transport-security", "peer-transport-security", "socket-options", DISCOVERY];
/// The section whose keys are in further sections, which are not part of the names of the flags.
const DISCOVERY: &str = "discovery-config";

/// Returns the flag for a key in one of the nested sections.
fn flag_name(section: &str, key: &str) -> String {
    match (section, key) {
        ("socket-options", _) => format!("socket-{key}"),
        (DISCOVERY, "username") => "discovery-user".to_owned(),
        (DISCOVERY, _) => format!("discovery-{key}"),
        ("peer-transport-security", "allowed-cn" | "allowed-hostname") => {
            format!("peer-cert-{key}")
        }
        ("peer-transport-security", _) => format!("peer-{key}"),
        (_, "allowed-cn" | "allowed-hostname") => format!("client-cert-{key}"),
        (_, _) => key.to_owned(),
    }
}

/// The settings in a file.
pub(super) struct Document {
    /// The names of the flags with their values, in order.
    pub(super) pairs: Vec<(String, Value)>,
    /// True if something follows the first document.
    pub(super) has_more: bool,
}

/// The value of a key. Its meaning depends on the setting, so that the name `no` stays a name.
pub(super) enum Value {
    /// A scalar without quotes.
    Plain(String),
    /// A string, or the items of a list with commas between them. Null is empty.
    Text(String),
    /// Anything that contains a mapping.
    Nested,
}

impl Value {
    fn of(node: &Yaml<'_>) -> Self {
        match node {
            Yaml::Representation(text, ScalarStyle::Plain, tag)
                if tag.as_ref().is_none_or(|tag| tag.suffix != "str") =>
            {
                Self::Plain(text.to_string())
            }
            Yaml::Representation(text, ..) => Self::Text(text.to_string()),
            Yaml::Sequence(items) => {
                let items = items.iter().map(|item| Self::of(item).as_flag(Kind::Text));
                let items: Option<Vec<String>> = items.collect();
                items.map_or(Self::Nested, |items| Self::Text(items.join(",")))
            }
            _ => Self::Nested,
        }
    }

    /// Returns the value as it is written in a flag of this kind.
    pub(super) fn as_flag(&self, kind: Kind) -> Option<String> {
        let text = match (self, kind) {
            (Self::Nested, _) => return None,
            (Self::Text(text), _) => text.clone(),
            (Self::Plain(text), Kind::Bool) => match &*text.to_ascii_lowercase() {
                "y" | "yes" | "on" => "true".to_owned(),
                "n" | "no" | "off" => "false".to_owned(),
                _ => scalar(text),
            },
            (Self::Plain(text), Kind::Signed | Kind::Unsigned | Kind::Time) => {
                integer(text).map_or_else(|| scalar(text), |number| number.to_string())
            }
            (Self::Plain(text), _) => scalar(text),
        };
        // In the file, a duration without a unit is in nanoseconds.
        let has_no_unit = kind == Kind::Time && text.parse::<u64>().is_ok();
        Some(if has_no_unit { format!("{text}ns") } else { text })
    }
}

/// Parses an integer of YAML 1.1, or a float without a fraction, such as `8e+09`.
fn integer(text: &str) -> Option<i128> {
    let text = text.replace('_', "").to_ascii_lowercase();
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text.strip_prefix('+').unwrap_or(&text)),
    };
    let bases = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let whole = bases
        .into_iter()
        .find_map(|(prefix, base)| u64::from_str_radix(digits.strip_prefix(prefix)?, base).ok());
    let float = || text.parse::<f64>().ok().filter(|it| it.fract() == 0.0).map(|it| it as i128);
    whole.map(|whole| sign * i128::from(whole)).or_else(float)
}

/// Returns the text of a scalar without quotes, which is empty for null.
fn scalar(text: &str) -> String {
    match Scalar::parse_from_cow(text.into()) {
        Scalar::Null => String::new(),
        _ if text == "Null" => String::new(),
        Scalar::Boolean(truth) => truth.to_string(),
        Scalar::Integer(number) => number.to_string(),
        Scalar::FloatingPoint(number) => number.to_string(),
        Scalar::String(_) => text.to_owned(),
    }
}

/// Reads the first document of `text`. Returns `None` if it is not a mapping.
pub(super) fn read(text: &str) -> Result<Option<Document>, String> {
    let mut loader = YamlLoader::<Yaml<'_>>::default();
    loader.early_parse(false);
    loader.allow_duplicate_keys(true);
    let mut events = Parser::new_from_str(text);
    for event in events.by_ref() {
        let (mut event, span) = event.map_err(|error| error.to_string())?;
        // A mapping may have several merges, so each becomes a key of its own.
        if let Event::Scalar(text, ScalarStyle::Plain, ..) = &mut event
            && text == MERGE
        {
            *text = format!("{MERGE}{}", span.start.index()).into();
        }
        let is_last = event == Event::DocumentEnd;
        loader.on_event(event, span);
        if is_last {
            break;
        }
    }
    if let Some(error) = loader.error() {
        return Err(error.to_string());
    }
    let has_more = events.any(|event| matches!(event, Err(_) | Ok((Event::MappingStart(..), _))));
    let [Yaml::Mapping(mapping)] = &loader.into_documents()[..] else { return Ok(None) };
    let mut pairs = Vec::new();
    for (name, value) in entries(mapping)? {
        match value {
            Yaml::Mapping(section) if SECTIONS.contains(&name.as_str()) => {
                add_section(&mut pairs, &name, section)?;
            }
            _ if SECTIONS.contains(&name.as_str()) && is_empty(value) => {}
            // Ignoring it would start the node without its TLS settings.
            _ if SECTIONS.contains(&name.as_str()) => {
                return Err(format!("{name} must be a mapping"));
            }
            _ => pairs.push((name, Value::of(value))),
        }
    }
    Ok(Some(Document { pairs, has_more }))
}

fn is_empty(node: &Yaml<'_>) -> bool {
    Value::of(node).as_flag(Kind::Text).is_some_and(|text| text.is_empty())
}

fn add_section(
    pairs: &mut Vec<(String, Value)>,
    name: &str,
    section: &Mapping<'_>,
) -> Result<(), String> {
    for (key, value) in entries(section)? {
        match value {
            Yaml::Mapping(inner) if name == DISCOVERY => add_section(pairs, name, inner)?,
            _ => pairs.push((flag_name(name, &key), Value::of(value))),
        }
    }
    Ok(())
}

/// Returns the entries of a mapping with those that it merges. As in etcd, a later entry replaces an
/// earlier one even if it is merged, but in a list of merged mappings the first one wins.
fn entries<'a, 'b>(mapping: &'a Mapping<'b>) -> Result<Vec<(String, &'a Yaml<'b>)>, String> {
    let mut all: Vec<(String, &Yaml<'_>)> = Vec::new();
    for (key, value) in mapping {
        let Yaml::Representation(key, ..) = key else { return Err("a key is not a string".into()) };
        let mut added = Vec::new();
        if key.starts_with(MERGE) {
            let sources = value.as_sequence().map_or(std::slice::from_ref(value), Vec::as_slice);
            for source in sources.iter().rev() {
                added.extend(entries(source.as_mapping().ok_or("<< must name mappings")?)?);
            }
        } else {
            added.push((key.to_ascii_lowercase(), value));
        }
        for (key, value) in added {
            all.retain(|(known, _)| *known != key);
            all.push((key, value));
        }
    }
    Ok(all)
}
