//! Tests that `kontiki serve` accepts etcd's flags, variables and configuration file.

use std::collections::BTreeMap;

use clap::{Args, FromArgMatches};

use super::*;
use crate::config::{ConfigError, ServeConfig, Settings};

/// All flags of etcd 3.5 and later, including undocumented ones, each with a value.
const ETCD: &str = include_str!("etcd.txt");

fn command() -> Command {
    Settings::augment_args(Command::new("serve")).no_binary_name(true).args_override_self(true)
}

fn words(args: &[&str]) -> Vec<OsString> {
    args.iter().map(OsString::from).collect()
}

fn translated(args: &[&str]) -> Translated {
    with_variables(args, &[])
}

fn with_variables(args: &[&str], variables: &[(&str, &str)]) -> Translated {
    let variables: BTreeMap<&str, &str> = variables.iter().copied().collect();
    let variable = |name: &str| variables.get(name).map(OsString::from);
    translate(&command(), words(args), variable).unwrap_or_else(|error| panic!("{args:?}: {error}"))
}

fn resolve(args: &[&str]) -> Result<ServeConfig, ConfigError> {
    let Translated { args: clap_args, warnings } = translated(args);
    let matches = command().try_get_matches_from(clap_args);
    let matches = matches.unwrap_or_else(|error| panic!("{args:?}: {error}"));
    let settings = Settings::from_arg_matches(&matches).expect("valid settings");
    ServeConfig::resolve(Settings { warnings, ..settings })
}

#[test]
fn accepts_every_flag_of_etcd() {
    for line in ETCD.lines() {
        let (name, value) = line.split_once('=').expect("a name and a value");
        let given = format!("--{name}={value}");
        let outcome = match value {
            "" => resolve(&[&format!("--{name}=x")]),
            _ => resolve(&[&given]),
        };
        if let Err(ConfigError::Requires { .. }) = outcome {
            continue; // A certificate needs its key.
        }
        let config = outcome.unwrap_or_else(|error| panic!("{line}: {error}"));
        assert!(config.warnings.len() <= 1, "{line}: more than one warning: {:?}", config.warnings);
        let has_warning =
            config.warnings.iter().any(|warning| warning.contains(&format!("--{name}")));
        assert!(has_warning || config.warnings.is_empty(), "{line}: {:?}", config.warnings);
    }
}

/// The same settings in a variable and in a file must have the same effect.
#[test]
fn accepts_every_flag_of_etcd_as_variable_and_in_a_file() {
    let settings = |Translated { args, warnings }: Translated| {
        let matches = command().try_get_matches_from(args).expect("valid flags");
        (Settings::from_arg_matches(&matches).expect("valid settings"), warnings.len())
    };
    for line in ETCD.lines() {
        let (name, value) = line.split_once('=').expect("a name and a value");
        let value = if value.is_empty() { "x" } else { value };
        let flag = settings(translated(&[&format!("--{name}={value}")]));
        let is_ignored = IgnoredFlag::named(name).is_some();
        assert_ne!(flag.0 == Settings::default(), !is_ignored, "{line}: neither set nor ignored");

        let variable = format!("ETCD_{}", name.to_uppercase().replace('-', "_"));
        assert_eq!(settings(with_variables(&[], &[(&variable, value)])), flag, "{variable}");
        let file = Settings::from_yaml(&format!("{name}: '{value}'"));
        let mut file = file.unwrap_or_else(|error| panic!("{line}: {error}"));
        let warnings = std::mem::take(&mut file.warnings).len();
        assert_eq!((file, warnings), flag, "{line} in a file");
    }
}

#[test]
fn parses_flags_like_go() {
    for args in [
        &["--name=x", "--max-txn-ops=5", "--strict-reconfig-check=false"][..],
        &["-name", "x", "-max-txn-ops", "5", "-strict-reconfig-check=F"],
        &["--name", "x", "--max-txn-ops", "5", "--strict-reconfig-check=0"],
        &["--name=y", "-name=x", "--max-txn-ops=5", "--strict-reconfig-check=FALSE"],
    ] {
        let config = resolve(args).expect("valid settings");
        assert_eq!((config.name.as_str(), config.max_txn_ops), ("x", 5), "{args:?}");
        assert!(!config.strict_reconfig_check, "{args:?}");
        assert_eq!(config.warnings, [""; 0], "{args:?}");
    }
    assert!(resolve(&["-strict-reconfig-check"]).expect("valid settings").strict_reconfig_check);
    assert_eq!(
        resolve(&["--quota-backend-bytes", "-1"]).expect("valid settings").quota_backend_bytes,
        None
    );
    // A switch does not consume the next argument.
    let translated = translated(&["--pre-vote", "--wal-dir", "--name", "-vv=3", "-v"]);
    assert_eq!(translated.args, [""; 0]);
    assert_eq!(translated.warnings.len(), 3, "{:?}", translated.warnings);
}

#[test]
fn a_renamed_flag_works_under_both_names() {
    let interval = |args: &[&str], variables: &[(&str, &str)]| {
        let args = with_variables(args, variables).args;
        let matches = command().try_get_matches_from(args).expect("valid flags");
        let settings = Settings::from_arg_matches(&matches).expect("valid settings");
        let config = ServeConfig::resolve(settings).expect("valid settings");
        config.watch_progress_notify_interval.as_secs()
    };
    let [old, new] =
        ["--experimental-watch-progress-notify-interval=7s", "--watch-progress-notify-interval=8s"];
    assert_eq!((interval(&[old], &[]), interval(&[new], &[])), (7, 8));
    let variable = [("ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "9s")];
    assert_eq!((interval(&[old], &variable), interval(&[], &variable)), (7, 9));
    let yaml = Settings::from_yaml("watch-progress-notify-interval: 8s").expect("a valid file");
    let toml = Settings::from_toml("watch-progress-notify-interval = '8s'").expect("a valid file");
    assert_eq!(yaml, toml);
    assert_ne!(toml, Settings::default());
}

#[test]
fn warns_once_about_ignored_flags_unless_the_value_matches() {
    let args = ["--max-wals=5", "-max-wals", "6", "--unsafe-no-fsync", "--force-new-cluster=false"];
    let warnings = translated(&args).warnings;
    assert_eq!(
        warnings,
        [
            "--max-wals is ignored: old log entries are removed automatically after a snapshot",
            "--unsafe-no-fsync is ignored: writes are always synced before they are acknowledged",
        ]
    );
    let matching = ["--pre-vote=true", "--proxy", "off", "--logger=zap", "--wal-dir", ""];
    assert_eq!(translated(&matching), Translated::default());
}

#[test]
fn rejects_values_that_etcd_rejects() {
    for (args, expected) in [
        (&["--proxy=maybe"][..], "invalid value for --proxy: expected one of off"),
        (&["--discovery-fallback=x"], "expected one of exit, proxy"),
        (&["--pre-vote=often"], "expected true or false"),
        (&["--max-wals=-1"], "expected a number"),
        (&["--backend-batch-interval=5"], "expected a duration such as 10s"),
        (&["--wal-dir"], "expected a value"),
        (&["--v2-deprecation=x"], "expected one of not-yet"),
    ] {
        let error = translate(&command(), words(args), |_| None).expect_err("an invalid value");
        assert!(error.to_string().contains(expected), "{args:?}: {error}");
    }
    for args in [
        &["--nmae=x"][..],
        &["-nmae", "x"],
        &["--auto-compaction-mode=x"],
        &["--strict-reconfig-check=often"],
        &["--initial-cluster-state=x"],
        &["--grpc-keepalive-interval=5"],
        &["stray"],
    ] {
        let args = translated(args).args;
        let refused = command().try_get_matches_from(args).expect_err("an invalid value");
        assert!(!refused.to_string().contains("unexpected argument '-n'"), "{refused}");
    }
}

#[test]
fn flags_take_precedence_over_kontiki_variables_and_those_over_etcd_variables() {
    let variables = [
        ("ETCD_NAME", "of-etcd"),
        ("ETCD_DATA_DIR", "d"),
        ("ETCD_MAX_TXN_OPS", "7"),
        ("KONTIKI_MAX_TXN_OPS", "8"),
        ("ETCD_STRICT_RECONFIG_CHECK", "f"),
        ("ETCD_INITIAL_CLUSTER_TOKEN", ""),
        ("ETCD_WAL_DIR", "w"),
        ("ETCD_PRE_VOTE", "1"),
        ("ETCD_NOTHING", "x"),
    ];
    let translated = with_variables(&["--name=of-flag"], &variables);
    let expected = ["--name=of-flag", "--data-dir=d", "--strict-reconfig-check=false"];
    assert_eq!(translated.args, expected);
    let [warning] = &translated.warnings[..] else { panic!("{:?}", translated.warnings) };
    assert!(warning.starts_with("ETCD_WAL_DIR is ignored"), "{warning}");
    let wrong = |name: &str| (name == "ETCD_PROXY").then(|| OsString::from("x"));
    let error = translate(&command(), [], wrong).expect_err("an invalid value").to_string();
    assert!(error.starts_with("invalid value for ETCD_PROXY"), "{error}");
    assert!(is_ignored_variable("ETCD_WAL_DIR") && !is_ignored_variable("ETCD_NOTHING"));
}

#[test]
fn reads_the_configuration_file_of_etcd() {
    let settings = Settings::from_yaml(
        "# This is the configuration file for the etcd server.
name: 'n1'
data-dir: /var/lib/etcd
snapshot-count: 10000
heartbeat-interval: 50
quota-backend-bytes: 0
listen-client-urls: http://127.0.0.1:2379,http://127.0.0.1:2381
strict-reconfig-check: false
max-wals: 7
discovery:
grpc-keepalive-interval: 10000000000
auto-compaction-mode: periodic
auto-compaction-retention: \"5m\"
log-outputs: [stderr, out.log]
client-transport-security:
  cert-file: server.crt
  client-cert-auth: false
peer-transport-security:
  cert-file: peer.crt
  key-file: peer.key
  trusted-ca-file: ca.crt
  client-cert-auth: true
  allowed-cn: [n1, n2]
self-made: 3
",
    )
    .expect("a valid file");
    let config = ServeConfig::resolve(settings).expect("valid settings");
    assert_eq!(config.name, "n1");
    assert_eq!(config.snapshot_count, 10_000);
    assert_eq!(config.listen_client_urls.len(), 2);
    assert!(!config.strict_reconfig_check);
    assert_eq!(config.keepalive.map(|(interval, _)| interval.as_secs()), Some(10));
    let five_minutes = std::time::Duration::from_secs(300);
    let expected = crate::config::AutoCompaction::Periodic(five_minutes);
    assert_eq!(config.auto_compaction, Some(expected));
    assert_eq!(config.log_outputs.len(), 2);
    let tls = config.peer_tls.as_ref().expect("certificates");
    let names = ["n1", "n2"].map(str::to_owned).to_vec();
    assert_eq!(tls.allowed, kontiki::kontiki_grpc::AllowedNames::CommonNames(names));
    let begins =
        ["max-wals is", "self-made is", "no effect without an https", "connections to http://"];
    assert_eq!(config.warnings.len(), begins.len(), "{:?}", config.warnings);
    for (warning, begin) in config.warnings.iter().zip(begins) {
        assert!(warning.starts_with(begin), "{warning}");
    }
    let ignored = Settings::from_yaml(
        "socket-options: {reuse-port: true, reuse-address: true}
discovery-config: {endpoints: [a], token: t, client: {dial-timeout: 3000000000, auth: {username: u}}}",
    )
    .expect("a valid file");
    let begins = ["socket-reuse-port", "socket-reuse-address", "discovery-endpoints"];
    let begins = begins.into_iter().chain(["discovery-token", "discovery-dial-timeout"]);
    for (warning, begin) in ignored.warnings.iter().zip(begins.chain(["discovery-user"])) {
        assert!(warning.starts_with(&format!("{begin} is ignored: ")), "{warning}");
    }
    assert_eq!(ignored.warnings.len(), 6, "{:?}", ignored.warnings);
    for (text, expected) in [
        ("name: [a, {b: c}]", "name must be a string"),
        ("proxy: maybe", "invalid value for proxy"),
        ("max-txn-ops: many", "many"),
        ("just text", "expected a mapping of settings"),
        ("a: b: c", "mapping"),
    ] {
        let error = Settings::from_yaml(text).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}
