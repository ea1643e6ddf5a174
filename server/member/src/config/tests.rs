//! Tests of defaults, precedence and validation.

use std::path::PathBuf;

use super::*;

fn settings(toml: &str) -> Settings {
    Settings::from_toml(toml).unwrap_or_else(|error| panic!("{toml}: {error}"))
}

fn resolve(toml: &str) -> Result<ServeConfig, ConfigError> {
    ServeConfig::resolve(settings(toml))
}

#[test]
fn default_settings_give_a_single_node_cluster() {
    let config = resolve("").expect("valid defaults");
    assert_eq!(config.name, "default");
    assert_eq!(config.data_dir, PathBuf::from("default.kontiki"));
    assert_eq!(config.listen_client_urls, [HttpUrl::localhost(2379).into()]);
    assert_eq!(config.advertise_client_urls, [HttpUrl::localhost(2379).into()]);
    assert_eq!(config.listen_peer_urls, [HttpUrl::localhost(2380)]);
    assert_eq!(config.initial_advertise_peer_urls, [HttpUrl::localhost(2380)]);
    assert_eq!(config.initial_cluster.len(), 1);
    assert_eq!(config.initial_id(), Ok(config.initial_cluster[0].id));
    assert!(config.strict_reconfig_check && config.lease_reads.is_none());
    assert_eq!(config.disk_stall_timeout, Duration::from_secs(3));
    assert_eq!(config.heartbeat_interval, Duration::from_millis(100));
    assert_eq!(config.election_timeout, Duration::from_millis(1000));
    assert_eq!(config.max_request_bytes, 1_572_864);
    assert_eq!(config.max_txn_ops, 128);
    assert_eq!(config.quota_backend_bytes, Some(2 << 30));
}

#[test]
fn the_defaults_in_the_help_are_those_in_force() {
    let config = ServeConfig::resolve(table::DEFAULTS.clone()).expect("valid defaults");
    assert_eq!(Ok(config), resolve(""));
}

#[test]
fn zero_streams_are_no_limit() {
    let streams = |max| {
        let config = resolve(&format!("max-concurrent-streams = {max}")).expect("valid settings");
        config.max_concurrent_streams
    };
    assert_eq!((streams(0), streams(7)), (None, Some(7)));
}

#[test]
fn settings_take_precedence_over_the_fallback() {
    let top = settings("name = 'top'\nheartbeat-interval = 10");
    let fallback = settings("name = 'fallback'\nelection-timeout = 700\nlog-format = 'json'");
    let config = ServeConfig::resolve(top.or(fallback)).expect("valid settings");
    assert_eq!(config.name, "top");
    assert_eq!(config.data_dir, PathBuf::from("top.kontiki"));
    assert_eq!(config.heartbeat_interval, Duration::from_millis(10));
    assert_eq!(config.election_timeout, Duration::from_millis(700));
    assert_eq!(config.log_format, LogFormat::Json);
    assert_eq!(config.max_txn_ops, 128);
}

#[test]
fn printed_settings_resolve_to_the_same_configuration() {
    let config = resolve(
        "name = 'n2'
         listen-client-urls = ['http://0.0.0.0:2379', 'http://[::1]:2378']
         advertise-client-urls = 'http://n2:2379'
         listen-peer-urls = 'http://0.0.0.0:2380'
         initial-advertise-peer-urls = 'http://n2:2380'
         initial-cluster = 'n1=http://n1:2380,n2=http://n2:2380,n3=http://n3:2380'
         initial-cluster-state = 'existing'
         strict-reconfig-check = false
         lease-reads = true
         lease-margin = 7
         priority = 3
         disk-stall-timeout = 900
         snapshot-bytes = 5
         snapshot-bytes-per-second = 6
         log-retention = 0
         log-retention-bytes = 0
         quota-backend-bytes = 0
         log-level = 'info,kontiki_grpc=debug'",
    )
    .expect("valid settings");
    let text = toml::to_string(&config.to_settings()).expect("settings are TOML");
    assert_eq!(resolve(&text), Ok(config));
}

#[test]
fn every_node_computes_the_same_ids() {
    let cluster = "n1=http://a:1,n2=http://b:1,n3=http://c:1";
    let reordered = "n3=http://c:1,n1=http://a:1,n2=http://b:1";
    let node = |name: &str, host: &str, cluster: &str| {
        resolve(&format!(
            "name = '{name}'\ninitial-cluster = '{cluster}'\n\
             initial-advertise-peer-urls = 'http://{host}:1'"
        ))
        .expect("valid settings")
    };
    let [one, two] = [node("n1", "a", cluster), node("n2", "b", reordered)];
    assert_eq!(one.initial_cluster, two.initial_cluster);
    assert_eq!(one.initial_cluster_id, two.initial_cluster_id);
    assert_ne!(one.initial_id(), two.initial_id());
}

#[test]
fn rejects_invalid_settings_with_advice() {
    for (toml, expected) in [
        ("name = ''", "name is empty"),
        ("name = 'a,b'", "the name \"a,b\" contains ','"),
        ("name = '../a'", "the name \"../a\" contains '/'"),
        ("data-dir = ''", "data-dir is empty"),
        ("listen-client-urls = ''", "listen-client-urls is empty"),
        ("listen-peer-urls = []", "listen-peer-urls is empty"),
        ("initial-cluster-token = ''", "initial-cluster-token is empty"),
        ("log-level = ''", "log-level is empty"),
        ("log-level = 'warning'", "unknown level; set error, warn,"),
        ("log-level = 'info,=x'", "set error, warn, info, debug, trace or a filter"),
        (
            "listen-client-urls = 'http://localhost:1,http://localhost:1'",
            "listen-client-urls contains http://localhost:1 twice",
        ),
        (
            "listen-client-urls = 'http://example.com:1'",
            "use an IP address of this machine or localhost",
        ),
        (
            "listen-client-urls = 'http://localhost:7'\nlisten-peer-urls = 'http://127.0.0.1:7'",
            "use the same port; change one",
        ),
        (
            "listen-client-urls = 'http://0.0.0.0:2379'",
            "set --advertise-client-urls to the one that others should connect to",
        ),
        (
            "listen-peer-urls = 'http://[::]:2380'",
            "set --initial-advertise-peer-urls to the one that others should connect to",
        ),
        ("initial-advertise-peer-urls = 'http://0.0.0.0:2380'", "is a wildcard address"),
        (
            "initial-cluster = 'default=http://localhost:2380,b=http://localhost:2380'",
            "http://localhost:2380 for both default and b",
        ),
        ("heartbeat-interval = 0", "heartbeat-interval is zero"),
        ("election-timeout = 0", "election-timeout is zero"),
        ("election-timeout = 499", "make it at least 500 ms or lower heartbeat-interval"),
        ("election-timeout = 50001", "election-timeout is 50001; set at most 50000"),
        ("disk-stall-timeout = 0", "disk-stall-timeout is zero"),
        ("disk-stall-timeout = 199", "less than two heartbeats of 100 ms"),
        ("lease-reads = true\nlease-margin = 998", "use up the whole election-timeout of 1000 ms"),
        ("lease-reads = true\nlease-clock-error = 500000", "use up the whole election-timeout"),
        ("snapshot-bytes = 0", "snapshot-bytes is zero"),
        ("snapshot-bytes-per-second = 0", "snapshot-bytes-per-second is zero"),
        ("max-request-bytes = 0", "max-request-bytes is zero"),
        ("max-txn-ops = 0", "max-txn-ops is zero"),
    ] {
        let error = resolve(toml).expect_err(toml).to_string();
        assert!(error.contains(expected), "{toml}\n  gives   {error}\n  not     {expected}");
    }
}

const CERTIFICATES: &str = "listen-peer-urls = 'https://localhost:2380'
    peer-cert-file = 'n.crt'
    peer-key-file = 'n.key'
    peer-trusted-ca-file = 'ca.crt'";

#[test]
fn certificates_for_peers_survive_printing() {
    let text = format!(
        "{CERTIFICATES}
         peer-crl-file = 'ca.crl'
         peer-client-cert-file = 'c.crt'
         peer-client-key-file = 'c.key'
         peer-cert-allowed-cn = 'a,b'
         peer-skip-client-san-verification = true
         cipher-suites = 'TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256'
         tls-max-version = 'TLS1.2'
         self-signed-cert-validity = 3"
    );
    let config = resolve(&text).expect("valid settings");
    let tls = config.peer_tls.as_ref().expect("certificates");
    assert!(tls.client_identity.is_some() && !tls.check_caller_host);
    assert_eq!(tls.protocol, config.tls_protocol);
    let printed = toml::to_string(&config.to_settings()).expect("settings are TOML");
    assert_eq!(resolve(&printed), Ok(config));
    assert_eq!(resolve("peer-cert-file = ''").expect("as without it").peer_tls, None);
}

#[test]
fn generated_certificates_are_not_verified() {
    let config = resolve("listen-peer-urls = 'https://localhost:2380'\npeer-auto-tls = true");
    let config = config.expect("valid settings");
    assert_eq!(config.peer_tls.as_ref().map(|tls| tls.authority.is_none()), Some(true));
    assert_eq!(config.to_settings().peer_auto_tls, Some(true));
    assert_eq!(config.warnings, [""; 0]);
}

#[test]
fn warns_of_restrictions_on_peers_whose_certificates_are_not_verified() {
    let restrictions =
        "peer-trusted-ca-file = 'ca.crt'\npeer-client-cert-auth = true\npeer-cert-allowed-cn = 'a'";
    let ignored =
        "ignored: --peer-trusted-ca-file, --peer-client-cert-auth, --peer-cert-allowed-cn;";
    for tls in ["", "listen-peer-urls = 'https://localhost:2380'\npeer-auto-tls = true"] {
        let warnings = resolve(&format!("{tls}\n{restrictions}")).expect("as in etcd").warnings;
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        assert!(warning.contains(ignored), "{warning}");
    }

    let tls =
        "listen-peer-urls = 'https://localhost:2380'\npeer-cert-file = 'c'\npeer-key-file = 'k'";
    let verified = resolve(&format!("{tls}\n{restrictions}")).expect("valid settings");
    assert_eq!(verified.warnings, [""; 0]);
}

#[test]
fn rejects_incomplete_certificates_with_advice() {
    let https = "listen-peer-urls = 'https://localhost:2380'";
    for (toml, expected) in [
        (https.to_owned(), "https://localhost:2380 needs a certificate; set peer-cert-file"),
        (
            "initial-cluster = 'default=http://localhost:2380,b=https://b:1'".to_owned(),
            "https://b:1 needs a certificate",
        ),
        ("peer-cert-file = 'n.crt'".to_owned(), "peer-cert-file requires peer-key-file"),
        ("peer-key-file = 'n.key'".to_owned(), "peer-key-file requires peer-cert-file"),
        (
            format!("{https}\npeer-cert-file = 'n.crt'\npeer-key-file = 'n.key'"),
            "peer-trusted-ca-file is not; set it to the certificate of the authority",
        ),
        (format!("{CERTIFICATES}\npeer-client-cert-file = 'c'"), "requires peer-client-key-file"),
        (
            format!("{CERTIFICATES}\npeer-cert-allowed-cn = 'a'\npeer-cert-allowed-hostname = 'a'"),
            "exclude each other; remove one",
        ),
        ("tls-min-version = 'TLS1.1'".to_owned(), "tls-min-version: unknown TLS version"),
        (
            "tls-min-version = 'TLS1.3'\ntls-max-version = 'TLS1.2'".to_owned(),
            "the lowest TLS version is TLS1.3, above the highest one, TLS1.2",
        ),
        ("cipher-suites = 'TLS_RSA_WITH_RC4_128_SHA'".to_owned(), "choose from TLS_ECDHE_"),
        ("self-signed-cert-validity = 0".to_owned(), "self-signed-cert-validity is zero"),
    ] {
        let error = resolve(&toml).expect_err(&toml).to_string();
        assert!(error.contains(expected), "{toml}\n  gives   {error}\n  not     {expected}");
    }
}

#[test]
fn initial_cluster_must_contain_this_node_only_while_it_has_no_log() {
    for (toml, expected) in [
        (
            "initial-cluster = 'a=http://localhost:2380,b=http://b:2380'",
            "set --name to one of the members or add default=URL",
        ),
        ("initial-cluster = ''", "default is not a member in initial-cluster"),
        (
            "initial-cluster = 'default=http://127.0.0.2:2380'",
            "initial-advertise-peer-urls is http://localhost:2380; make them the same",
        ),
        (
            "initial-cluster = 'default=http://a:1'\n\
             initial-advertise-peer-urls = 'http://a:1,http://b:1'",
            "initial-advertise-peer-urls is http://a:1,http://b:1; make them the same",
        ),
        ("initial-cluster-state = 'existing'", "copy the value that kontiki member add printed"),
    ] {
        let config = resolve(toml).expect("valid for a node with a log");
        let error = config.initial_id().expect_err(toml).to_string();
        assert!(error.contains(expected), "{toml}\n  gives   {error}\n  not     {expected}");
    }
}

#[test]
fn members_may_have_several_urls_in_any_order() {
    let config = resolve(
        "initial-cluster = 'default=http://b:1,c=http://c:1,default=http://a:1'
         initial-advertise-peer-urls = 'http://b:1,http://a:1'",
    )
    .expect("valid settings");
    let urls = [HttpUrl::new("a", 1), HttpUrl::new("b", 1)];
    let own = config.initial_id().expect("a member");
    assert_eq!(own, member_id("etcd-cluster", &urls));
    let member = config.initial_cluster.iter().find(|it| it.id == own).expect("a member");
    assert_eq!(member.peer_urls, urls);
}

#[test]
fn rejects_files_with_unknown_keys_or_invalid_values() {
    for (toml, expected) in [
        ("nmae = 'a'", "unknown field `nmae`"),
        ("listen_client_urls = 'http://a:1'", "unknown field `listen_client_urls`"),
        ("[serve]\nname = 'a'", "unknown field `serve`"),
        ("heartbeat-interval = 'soon'", "invalid type: string \"soon\", expected u64"),
        ("heartbeat-interval = -1", "invalid value: integer `-1`"),
        ("priority = 256", "invalid value: integer `256`"),
        ("lease-reads = 'often'", "expected a boolean"),
        ("initial-cluster-state = 'old'", "unknown variant `old`, expected `new` or `existing`"),
        ("listen-client-urls = 7", "expected a string or an array of strings"),
        ("initial-cluster = 'http://a:1'", "write each member as NAME=http://HOST:PORT"),
        ("initial-cluster = 'a=http://a:1,'", "write each member as NAME=http://HOST:PORT"),
        ("initial-cluster = 'a=b:1'", "a=b:1: write it as http://HOST:PORT"),
        ("name = ", "string values must be quoted"),
    ] {
        let error = Settings::from_toml(toml).expect_err(toml).to_string();
        assert!(error.contains(expected), "{toml}\n  gives   {error}\n  not     {expected}");
    }
}

#[test]
fn normalizes_origins_and_hosts_like_browsers() {
    let config = resolve(
        "cors = 'https://UI.example:443/,http://b:80,http://b:8080'
         host-whitelist = '[::1],::2,store_1.example'",
    )
    .expect("valid settings");
    assert_eq!(config.cors, ["https://ui.example", "http://b", "http://b:8080"]);
    assert_eq!(config.host_whitelist, ["::1", "::2", "store_1.example"]);
    for host in ["store:2379", "http://store", "a b", "[store]:1"] {
        let error = resolve(&format!("host-whitelist = '{host}'")).expect_err(host).to_string();
        assert!(error.contains("without a scheme or a port"), "{error}");
    }
}
