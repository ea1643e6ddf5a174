//! Reads the variables of etcdctl for the settings that neither a flag nor a variable of ours gives.
//!
//! A script that changes from `etcdctl lock` to `kontiki lock` would otherwise take its lock in another store.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;

use clap::ArgMatches;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use kontiki_client::ClientUrl;

use super::Flags;
use crate::config::Period;

/// Completes `flags`, which were parsed from `matches`. `environment` returns the value of a variable.
///
/// # Errors
/// Fails if a variable that applies is invalid, or names the store in a way that is not supported.
pub(super) fn complete(
    flags: &mut Flags,
    matches: &ArgMatches,
    environment: impl Fn(&str) -> Option<OsString>,
) -> Result<(), clap::Error> {
    let variables = Variables(environment);
    let is_default = |id| matches.value_source(id) == Some(ValueSource::DefaultValue);
    let endpoints = variables.parse("ENDPOINTS", endpoints);
    // The credentials of one store must not go to another one, or to an embedded group.
    let is_of_other_store = matches.value_source("endpoints") == Some(ValueSource::EnvVariable)
        && !endpoints
            .as_ref()
            .is_ok_and(|theirs| theirs.as_ref().is_none_or(|theirs| *theirs == flags.endpoints));
    if is_of_other_store || flags.access.secret_file.is_some() {
        return Ok(());
    }
    if is_default("endpoints") {
        if let Some(endpoints) = endpoints? {
            flags.endpoints = endpoints;
        } else if variables.get("DISCOVERY_SRV").is_some() {
            return Err(invalid("DISCOVERY_SRV", "discovery is not supported; pass --endpoints"));
        }
    }
    for (id, name, timeout) in [
        ("dial_timeout", "DIAL_TIMEOUT", &mut flags.dial_timeout),
        ("command_timeout", "COMMAND_TIMEOUT", &mut flags.command_timeout),
    ] {
        if is_default(id)
            && let Some(Period(given)) = variables.parse(name, str::parse)?
            && !given.is_zero()
        {
            *timeout = given;
        }
    }
    complete_tls(flags, is_default("insecure_skip_tls_verify"), &variables)?;

    let access = &mut flags.access;
    // A user of ours that has its password needs no other.
    let has_password = access.user.as_ref().is_some_and(|user| user.contains(':'));
    if access.user.is_none() {
        access.user = variables.parse("USER", str::parse)?;
    }
    if access.password.is_none() && !has_password {
        access.password = variables.parse("PASSWORD", str::parse)?;
    }
    Ok(())
}

fn complete_tls(
    Flags { access, .. }: &mut Flags,
    may_skip_verification: bool,
    variables: &Variables<impl Fn(&str) -> Option<OsString>>,
) -> Result<(), clap::Error> {
    let file = |name| variables.get(name).map(PathBuf::from);
    if access.cacert.is_none() {
        access.cacert = file("CACERT");
        if may_skip_verification {
            let skips = variables.parse("INSECURE_SKIP_TLS_VERIFY", switch)?;
            access.insecure_skip_tls_verify = skips == Some(true);
        }
    }
    if access.cert.is_none() {
        access.cert = file("CERT");
        access.key_file = file("KEY");
        if access.cert.is_some() != access.key_file.is_some() {
            return Err(invalid("CERT", "set it together with ETCDCTL_KEY"));
        }
    }
    access.requires_tls = variables.parse("INSECURE_TRANSPORT", switch)? == Some(false);
    Ok(())
}

/// The variables of etcdctl, by their names without the prefix.
struct Variables<F>(F);

impl<F: Fn(&str) -> Option<OsString>> Variables<F> {
    /// Returns a variable, unless it is empty.
    fn get(&self, name: &str) -> Option<OsString> {
        self.0(&format!("ETCDCTL_{name}")).filter(|value| !value.is_empty())
    }

    fn parse<T, E: Display>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, clap::Error> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let text = value.to_str().ok_or_else(|| invalid(name, "write it in UTF-8"))?;
        parse(text).map(Some).map_err(|error| invalid(name, error))
    }
}

fn endpoints(list: &str) -> Result<Vec<ClientUrl>, impl Display + use<>> {
    list.split(',').map(|url| url.trim().parse::<ClientUrl>()).collect()
}

/// Parses a boolean as Go does.
fn switch(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("write true or false"),
    }
}

fn invalid(name: &str, reason: impl Display) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, format!("cannot use ETCDCTL_{name}: {reason}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::{Args, Command, FromArgMatches};

    use super::*;

    fn parse(args: &[&str], variables: &[(&str, &str)]) -> Result<Flags, clap::Error> {
        let command = Flags::augment_args(Command::new("get").no_binary_name(true));
        let matches = command.try_get_matches_from(args)?;
        let mut flags = Flags::from_arg_matches(&matches)?;
        complete(&mut flags, &matches, |name| {
            let found = variables.iter().find(|(short, _)| format!("ETCDCTL_{short}") == name);
            found.map(|(_, value)| value.into())
        })?;
        Ok(flags)
    }

    const PROFILE: [(&str, &str); 10] = [
        ("ENDPOINTS", "https://a:1, b:2"),
        ("DIAL_TIMEOUT", "500ms"),
        ("COMMAND_TIMEOUT", "1m"),
        ("CACERT", "ca"),
        ("CERT", "cert"),
        ("KEY", "key"),
        ("INSECURE_SKIP_TLS_VERIFY", "1"),
        ("INSECURE_TRANSPORT", "false"),
        ("USER", "alice"),
        ("PASSWORD", "secret"),
    ];

    #[test]
    fn a_profile_of_etcdctl_gives_all_settings() {
        let Flags { endpoints, dial_timeout, command_timeout, access } =
            parse(&[], &PROFILE).expect("valid");
        assert_eq!(endpoints, ["https://a:1", "b:2"].map(|url| url.parse().expect("a URL")));
        assert_eq!([dial_timeout, command_timeout], [500, 60_000].map(Duration::from_millis));
        assert_eq!(
            [access.cacert, access.cert, access.key_file],
            ["ca", "cert", "key"].map(|file| Some(file.into()))
        );
        assert_eq!(
            [access.user, access.password],
            ["alice", "secret"].map(|text| Some(text.to_owned()))
        );
        assert!(access.insecure_skip_tls_verify && access.requires_tls);
    }

    #[test]
    fn our_settings_win() {
        let ours = ["--endpoints=c:3", "--dial-timeout=2", "--cacert=own", "--user=bob:own"];
        let Flags { endpoints, dial_timeout, access, .. } = parse(&ours, &PROFILE).expect("valid");
        assert_eq!(endpoints, ["c:3".parse().expect("a URL")]);
        assert_eq!(dial_timeout, Duration::from_secs(2));
        assert_eq!((access.cacert, access.insecure_skip_tls_verify), (Some("own".into()), false));
        assert_eq!((access.user.as_deref(), access.password), (Some("bob:own"), None));
        assert_eq!(access.cert, Some("cert".into()));
    }

    #[test]
    fn a_variable_is_refused_only_if_it_applies() {
        for (name, value, overriding) in [
            ("ENDPOINTS", "a", &["--endpoints=c:3"][..]),
            ("DISCOVERY_SRV", "example.com", &["--endpoints=c:3"]),
            ("COMMAND_TIMEOUT", "5", &["--command-timeout=5"]),
            ("CERT", "cert", &["--cert=c", "--key=k"]),
        ] {
            let error = parse(&[], &[(name, value)]).expect_err(name).to_string();
            assert!(error.contains(&format!("cannot use ETCDCTL_{name}")), "{error}");
            parse(overriding, &[(name, value)]).expect(name);
            parse(&[], &[(name, "")]).expect("an empty variable is not set");
        }
    }
}
