//! Tests of the binary: sources of settings, error messages and exit codes.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kontiki_harness::{Ran, command, free_address, run_to_end};
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer as _;
use x509_parser::revocation_list::CertificateRevocationList;

/// Runs `kontiki` in `dir`. Only the given `KONTIKI_…` and `ETCD_…` variables are set.
fn kontiki(dir: &Path, args: &[&str], variables: &[(&str, &str)]) -> Ran {
    let mut command = command(env!("CARGO_BIN_EXE_kontiki"));
    run_to_end(command.args(args).envs(variables.iter().copied()).current_dir(dir))
}

/// Checks that the command fails with this exit code and message, and prints nothing else.
#[track_caller]
fn assert_fails(dir: &Path, args: &[&str], variables: &[(&str, &str)], code: i32, expected: &str) {
    assert_eq!(kontiki(dir, args, variables).failed(code, expected).stdout, "", "{args:?}");
}

fn directory() -> tempfile::TempDir {
    tempfile::tempdir().expect("a directory")
}

#[test]
fn flags_take_precedence_over_the_environment_and_the_file() {
    let dir = directory();
    std::fs::write(
        dir.path().join("node.toml"),
        "name = 'of-file'\nmax-txn-ops = 1\nheartbeat-interval = 11\nelection-timeout = 111\n",
    )
    .expect("written");
    let variables = [
        ("KONTIKI_CONFIG_FILE", "node.toml"),
        ("KONTIKI_NAME", "of-environment"),
        ("KONTIKI_HEARTBEAT_INTERVAL", "12"),
        ("KONTIKI_LISTEN_CLIENT_URLS", "http://127.0.0.1:1,http://127.0.0.1:2"),
    ];
    let args = ["serve", "--print-config", "--name", "of-flag"];
    let shown = kontiki(dir.path(), &args, &variables).succeeded();
    for line in [
        "name = \"of-flag\"",
        "data-dir = \"of-flag.kontiki\"",
        "heartbeat-interval = 12",
        "election-timeout = 111",
        "max-txn-ops = 1",
        "max-request-bytes = 1572864",
        "advertise-client-urls = \"http://127.0.0.1:1,http://127.0.0.1:2\"",
        "initial-cluster = \"of-flag=http://localhost:2380\"",
    ] {
        assert!(shown.lines().any(|shown| shown == line), "no line {line} in\n{shown}");
    }
    assert!(std::fs::read_dir(dir.path()).expect("read").count() == 1, "nothing was written");
}

#[test]
fn serve_rejects_invalid_settings() {
    let dir = directory();
    std::fs::write(dir.path().join("bad.toml"), "nmae = 'a'\n").expect("written");
    let assert_rejected = |args: &[&str], expected: &str| {
        let args = [&["serve"], args].concat();
        assert_fails(dir.path(), &args, &[], 2, expected);
    };
    assert_rejected(&["--nmae=a"], "unexpected argument '--nmae'");
    assert_rejected(&["--listen-client-urls=localhost:2379"], "write it as http://HOST:PORT");
    assert_rejected(
        &["--listen-peer-urls=https://localhost:2380"],
        "needs a certificate; set peer-cert-file",
    );
    assert_rejected(&["--initial-cluster=a"], "write each member as NAME=http://HOST:PORT");
    assert_rejected(&["--initial-cluster-state=old"], "possible values: new, existing");
    assert_rejected(&["--heartbeat-interval=soon"], "invalid digit found in string");
    assert_rejected(&["--log-format=xml"], "possible values: human, json");
    assert_rejected(&["--name=a", "--initial-cluster=b=http://localhost:2380"], "or add a=URL");
    assert_rejected(&["--election-timeout=400"], "make it at least 500 ms");
    assert_rejected(&["--listen-client-urls=http://0.0.0.0:2379"], "--advertise-client-urls");
    assert_rejected(&["--config-file=bad.toml"], "unknown field `nmae`");
    assert_rejected(&["--config-file=absent.toml"], "cannot read configuration file absent.toml");
    assert_rejected(
        &["--initial-cluster-state=existing"],
        "copy the value that kontiki member add printed",
    );
    assert_rejected(&["--priority=256"], "256 is not in 0..=255");
    assert_rejected(&["--lease-reads=often"], "possible values: true, false");
    assert_rejected(&["--lease-reads", "--lease-margin=1000"], "use up the whole election-timeout");
    assert_rejected(&["--disk-stall-timeout=100"], "less than two heartbeats");
    assert_rejected(&["--snapshot-bytes=0"], "snapshot-bytes is zero");
    // Values that etcd rejects too.
    assert_rejected(&["-nmae", "a"], "unexpected argument '--nmae'");
    assert_rejected(&["--proxy=maybe"], "invalid value for --proxy");
    assert_rejected(&["--auto-compaction-retention=soon"], "set a number or a duration such as 5m");
    std::fs::write(dir.path().join("bad.yaml"), "proxy: maybe\n").expect("written");
    assert_rejected(&["--config-file=bad.yaml"], "invalid value for proxy");
    let variables = [("KONTIKI_ELECTION_TIMEOUT", "soon")];
    assert_fails(dir.path(), &["serve"], &variables, 2, "'--election-timeout <MS>'");
}

#[test]
fn serve_rejects_the_data_directory_of_etcd() {
    let dir = directory();
    std::fs::create_dir_all(dir.path().join("default.etcd/member/wal")).expect("created");
    let serve = ["serve", "--data-dir=default.etcd", "--print-config"];
    assert_fails(dir.path(), &serve, &[], 2, "default.etcd contains the data of etcd");
    assert_fails(dir.path(), &serve, &[], 2, "kontiki import");
    // An empty directory is accepted.
    std::fs::remove_dir_all(dir.path().join("default.etcd/member")).expect("removed");
    succeed(dir.path(), &serve);
}

#[test]
fn serve_logs_its_version_first() {
    let dir = directory();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let client = format!("--listen-client-urls=http://{}", taken.local_addr().expect("bound"));
    let stderr = kontiki(dir.path(), &["serve", "--max-wals=1", &client], &[]).stderr;
    let first = stderr.lines().next().unwrap_or_default();
    assert!(first.contains(&format!("version=\"{}\"", env!("CARGO_PKG_VERSION"))), "{stderr}");
}

#[test]
fn accepts_the_settings_of_etcd() {
    let dir = directory();
    let file = "max-txn-ops: 9\nname: of-file\nmax-wals: 5\nlisten-peer-urls: http://[::1]:7\n";
    std::fs::write(dir.path().join("etcd.conf"), file).expect("written");
    let variables = [("ETCD_NAME", "of-etcd"), ("ETCD_SNAPSHOT_COUNT", "77"), ("ETCD_DEBUG", "1")];
    let args = [
        "serve",
        "-config-file",
        "etcd.conf",
        "--pre-vote",
        "-quota-backend-bytes",
        "-1",
        "--strict-reconfig-check=0",
        "--print-config",
    ];
    let output = kontiki(dir.path(), &args, &variables);
    let warnings = output.stderr.clone();
    let shown = output.succeeded();
    for line in [
        "name = \"of-etcd\"",
        "snapshot-count = 77",
        "max-txn-ops = 9",
        "listen-peer-urls = \"http://[::1]:7\"",
        "quota-backend-bytes = -1",
        "strict-reconfig-check = false",
    ] {
        assert!(shown.lines().any(|shown| shown == line), "no line {line} in\n{shown}");
    }
    for warning in ["warning: ETCD_DEBUG is ignored", "warning: max-wals is ignored"] {
        assert!(warnings.contains(warning), "{warnings}");
    }
}

/// Returns the lines of `--print-config` with this file, and the warnings.
fn printed(name: &str, content: impl AsRef<[u8]>) -> (String, String) {
    let dir = directory();
    std::fs::write(dir.path().join(name), content).expect("written");
    let ran = kontiki(dir.path(), &["serve", "--print-config", "--config-file", name], &[]);
    assert_eq!(ran.code, Some(0), "{}", ran.stderr);
    (ran.stdout, ran.stderr)
}

#[test]
fn reads_yaml_as_etcd_does() {
    let text = "\
x-first: &first {max-txn-ops: 0x10, snapshot-count: 1, election-timeout: 1}
x-second: &second {max-txn-ops: 2, heartbeat-interval: 0100}
x-third: &third {auto-compaction-mode: revision}
snapshot-count: 2
<<: [*first, *second]
<<: *third
election-timeout: 2e+03
Name: first
NAME: no
strict-reconfig-check: off
initial-corrupt-check: Yes
quota-backend-bytes: 8_589_934_592
auto-compaction-retention: 10000
grpc-keepalive-timeout: 5_000_000_000
initial-cluster-token: !!str 010
listen-client-urls: ''
self-signed-cert-validity: 0
peer-transport-security:
---
";
    let (shown, warnings) = printed("etcd.conf", text);
    for line in [
        "max-txn-ops = 16",
        "snapshot-count = 1",
        "heartbeat-interval = 64",
        "election-timeout = 2000",
        "name = \"no\"",
        "strict-reconfig-check = false",
        "initial-corrupt-check = true",
        "quota-backend-bytes = 8589934592",
        "auto-compaction-mode = \"revision\"",
        "auto-compaction-retention = \"10000\"",
        "grpc-keepalive-timeout = \"5s\"",
        "initial-cluster-token = \"010\"",
        "listen-client-urls = \"http://localhost:2379\"",
    ] {
        assert!(shown.lines().any(|shown| shown == line), "no line {line} in\n{shown}");
    }
    assert_eq!(warnings.matches("is not a known setting").count(), warnings.lines().count());

    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    assert_eq!(printed("a.yml", &windows).0, shown);
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(printed("a.yml", utf16).0, shown);
    let (same, warnings) = printed("a.yml", format!("{text}name: other\n"));
    assert_eq!(same, shown);
    assert!(warnings.contains("after the first YAML document is ignored"), "{warnings}");
}

#[test]
fn serve_rejects_a_file_without_settings() {
    let dir = directory();
    for name in ["a.toml", "a.yaml", "a.conf"] {
        for text in ["", "\u{feff}", "\r\n  # name = 'a'\n"] {
            std::fs::write(dir.path().join(name), text).expect("written");
            let args = ["serve", "--print-config", "--config-file", name];
            assert_fails(dir.path(), &args, &[], 2, "it has no settings");
        }
    }
    for text in ["{}", "name:\ndata-dir:\n", "error: connection refused"] {
        std::fs::write(dir.path().join("a.yaml"), text).expect("written");
        let args = ["serve", "--print-config", "--config-file=a.yaml"];
        assert_fails(dir.path(), &args, &[], 2, "it has no settings");
    }
}

#[test]
fn serve_founds_no_empty_cluster_where_etcd_would_have_joined_one_or_had_data() {
    let dir = directory();
    let assert_refused = |flag, code, reason| {
        assert_fails(dir.path(), &["serve", "--print-config", flag], &[], code, reason);
    };
    for flag in ["--discovery-srv=example.invalid", "--discovery-token=a", "--proxy=on"] {
        assert_refused(flag, 2, "cannot found a cluster, because --");
    }
    std::fs::create_dir_all(dir.path().join("old.etcd/member")).expect("created");
    assert_refused("--name=old", 2, "old.etcd contains the data of etcd");
}

#[test]
fn cluster_rejects_invalid_flags_before_it_starts_nodes() {
    let dir = directory();
    let assert_rejected = |args: &[&str], code, expected: &str| {
        let args = [&["cluster", "--data-dir=cluster"], args].concat();
        assert_fails(dir.path(), &args, &[], code, expected);
        assert!(!dir.path().join("cluster").exists(), "{args:?} created a directory");
    };
    assert_rejected(&["--nodes=0"], 2, "choose 1 to 9");
    assert_rejected(&["--base-port=65535"], 2, "is too high for 3 nodes");
    assert_rejected(&["--election-timeout=400"], 2, "make it at least 500 ms");

    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("bound").port();
    let flag = format!("--base-port={port}");
    assert_rejected(&["--nodes=1", &flag], 1, &format!("cannot bind port {port}"));
}

#[test]
fn cluster_rejects_flags_that_contradict_its_directory() {
    let dir = directory();
    std::fs::write(dir.path().join("cluster.toml"), "nodes = 5\nbase-port = 4000\n")
        .expect("written");
    let data_dir = format!("--data-dir={}", dir.path().display());
    let assert_rejected = |flag: &str, expected: &str| {
        assert_fails(dir.path(), &["cluster", &data_dir, flag], &[], 2, expected);
    };
    assert_rejected("--nodes=3", "contains a cluster with --nodes 5; omit --nodes to continue it");
    assert_rejected("--base-port=2379", "contains a cluster with --base-port 4000");
}

#[test]
fn client_commands_read_the_variables_of_etcdctl_where_ours_are_not_set() {
    let dir = directory();
    let [theirs, ours] = [free_address(), free_address()];
    let profile = [("ETCDCTL_ENDPOINTS", theirs.as_str())];
    for args in [
        &["get", "key"][..],
        &["lock", "job", "--", "true"],
        &["elect", "job"],
        &["member", "list"],
        &["user", "list"],
        &["placement", "pause"],
        &["snapshot", "save", "file"],
        &["import", "file"],
        &["status"],
    ] {
        kontiki(dir.path(), args, &profile).failed(1, &theirs);
    }
    // The certificates of a profile apply only to its own store.
    for (endpoints, code, expected) in [(&ours, 1, ours.as_str()), (&theirs, 2, "absent.crt")] {
        let variables =
            [profile[0], ("ETCDCTL_CACERT", "absent.crt"), ("KONTIKI_ENDPOINTS", endpoints)];
        assert_fails(dir.path(), &["get", "key"], &variables, code, expected);
    }
}

#[test]
fn client_commands_report_errors() {
    let dir = directory();
    let endpoint = free_address();
    let variables = [("KONTIKI_ENDPOINTS", endpoint.as_str())];
    for args in [
        &["put", "key", "value"][..],
        &["get", "key"],
        &["del", "--prefix", "key"],
        &["member", "list"],
        &["member", "add", "n2", "--peer-urls=http://127.0.0.1:1"],
        &["member", "remove", "a1"],
        &["member", "replace", "a1", "n2", "--peer-urls=http://127.0.0.1:1"],
        &["member", "move-leader"],
        &["snapshot", "save", "file"],
        &["status"],
    ] {
        assert_fails(
            dir.path(),
            args,
            &variables,
            1,
            &format!("no endpoint answered:\n  {endpoint}: "),
        );
    }
    let assert_rejected =
        |args: &[&str], expected: &str| assert_fails(dir.path(), args, &[], 2, expected);
    assert_rejected(&["get"], "required arguments were not provided");
    assert_rejected(&["get", "a", "b", "--prefix"], "cannot be used with");
    assert_rejected(&["get", "a", "--consistency", "x"], "possible values: l, s");
    assert_rejected(&["get", "a", "--endpoints", "nowhere"], "the port is missing");
    assert_rejected(&["member", "add", "n2"], "--peer-urls <URLS>");
    assert_rejected(
        &["member", "add", "n2", "--peer-urls=n2:2380"],
        "write it as http://HOST:PORT",
    );
    assert_rejected(
        &["member", "remove", "n2"],
        "expected a member id as printed by kontiki member list",
    );
    assert_rejected(&["member", "promote", "0"], "expected a member id");
}

#[test]
#[ignore = "slow"]
fn a_node_that_reaches_no_member_creates_no_log() {
    let dir = directory();
    let [client, own, other] = [(); 3].map(|()| format!("http://{}", free_address()));
    let cluster = format!("--initial-cluster=n1={own},n2={other}");
    let args = [
        "serve",
        "--name=n1",
        "--log-level=off",
        "--initial-cluster-state=existing",
        &format!("--listen-client-urls={client}"),
        &format!("--listen-peer-urls={own}"),
        &cluster,
    ];
    kontiki(dir.path(), &args, &[])
        .failed(1, &format!("no member of the cluster answers: {other}"))
        .failed(1, "list running members in --initial-cluster");
    assert!(!dir.path().join("n1.kontiki/raft").exists(), "a log was created");
}

/// A member gets its certificates when it starts.
#[test]
fn restores_an_etcd_for_members_with_tls() {
    let dir = directory();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/store/src/import/sample/etcd.db");
    // An interrupted import has left its file.
    std::fs::write(dir.path().join("backup.part"), "part").expect("written");
    let output = kontiki(dir.path(), &["import", "backup", "--from-file", sample], &[]);
    assert!(output.stdout.contains("users: 2, roles: 1"), "{output:?}");
    let url = "--initial-advertise-peer-urls=https://a:1";
    let restore = ["snapshot", "restore", "backup", "--data-dir=made", url];
    let output = succeed(dir.path(), &restore);
    assert!(output.contains("raised"), "etcd may have continued after its snapshot: {output}");
    assert_eq!(std::fs::read_dir(dir.path()).expect("read").count(), 2, "a part is left");
}

#[test]
fn restore_accepts_the_flags_of_etcd() {
    let dir = directory();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/store/src/import/sample/etcd.db");
    succeed(dir.path(), &["import", "backup", "--from-file", sample]);
    let restore = |flags: &'static str| {
        Vec::from_iter(["snapshot", "restore", "backup"].into_iter().chain(flags.split(' ')))
    };
    let recipe =
        "--data-dir=a --bump-revision 1000 --mark-compacted --skip-hash-check=true --wal-dir wal";
    let output = kontiki(dir.path(), &restore(recipe), &[]);
    assert!(output.stdout.contains("raised to"), "{output:?}");
    for flag in ["--skip-hash-check", "--wal-dir"] {
        assert!(output.stderr.contains(&format!("{flag} has no effect")), "{output:?}");
    }
    assert!(!dir.path().join("wal").exists());
    let unraised = restore("--data-dir=b --mark-compacted --bump-revision=0");
    assert_fails(dir.path(), &unraised, &[], 2, "leave out --bump-revision 0");
    let both = restore("--data-dir=b --mark-compacted --keep-history");
    assert_fails(dir.path(), &both, &[], 2, "pass only one of them");
    std::fs::write(dir.path().join("backup"), "KONTIKIV").expect("written");
    assert_fails(dir.path(), &restore("--skip-hash-check --data-dir=b"), &[], 1, "truncated");
}

#[test]
fn restore_rejects_invalid_files_and_creates_nothing() {
    let dir = directory();
    std::fs::write(dir.path().join("foreign"), vec![0xed; 20_512]).expect("written");
    std::fs::write(dir.path().join("short"), "KONTIKIV").expect("written");
    std::fs::create_dir_all(dir.path().join("there/data")).expect("created");
    for (file, expected) in [
        ("foreign", "foreign: not a snapshot of the key-value store"),
        ("short", "short: the snapshot is truncated after 8 bytes"),
        ("absent", "cannot read absent: No such file or directory"),
    ] {
        assert_fails(dir.path(), &["snapshot", "status", file], &[], 1, expected);
        let restore = ["snapshot", "restore", file, "--data-dir=made"];
        assert_fails(dir.path(), &restore, &[], 1, expected);
    }
    let restore = ["snapshot", "restore", "foreign", "--data-dir=there"];
    assert_fails(dir.path(), &restore, &[], 1, "there already exists");
    let restore = ["snapshot", "restore", "foreign", "--name=a", "--initial-cluster=b=http://b:1"];
    assert_fails(dir.path(), &restore, &[], 2, "or add a=URL");
    let members = "--initial-cluster=default=http://localhost:2380,b=http://b:1";
    let restore = ["snapshot", "restore", "foreign", members];
    assert_fails(
        dir.path(),
        &restore,
        &[],
        2,
        "a cluster of several members needs --initial-cluster-token",
    );
    assert_eq!(std::fs::read_dir(dir.path()).expect("read").count(), 3, "a file was created");
}

#[test]
fn recover_requires_explicit_flags_and_a_log() {
    let dir = directory();
    let recover = ["recover", "--data-dir=absent"];
    assert_fails(dir.path(), &recover, &[], 2, "--force-new-cluster");
    for more in
        [&["--force-new-cluster"][..], &["--force-new-cluster", "--accept-that-data-may-be-lost"]]
    {
        let args = [&recover, more].concat();
        assert_fails(dir.path(), &args, &[], 1, "absent holds no log");
    }
    assert_eq!(std::fs::read_dir(dir.path()).expect("read").count(), 0, "a file was created");
}

/// Runs a command that must succeed, and returns its output.
fn succeed(dir: &Path, args: &[&str]) -> String {
    kontiki(dir, args, &[]).succeeded()
}

#[test]
fn three_commands_make_the_certificates_of_a_cluster() {
    let dir = directory();
    let dir = dir.path();
    let members = "n1=https://127.0.0.1:2380,n2=https://10.0.0.2:2380";
    assert_fails(dir, &["cert", "node", members], &[], 1, "make an authority first");
    let next = succeed(dir, &["cert", "ca"]);
    assert!(next.contains("next: kontiki cert node NAME=https://HOST:2380"), "{next}");
    let made = succeed(dir, &["cert", "node", members]);
    assert!(made.contains("certs/n1.crt, certs/n1.key  member n1 with id "), "{made}");
    assert!(made.contains("--peer-trusted-ca-file=certs/ca.crt"), "{made}");
    succeed(dir, &["cert", "client", "alice"]);
    for file in ["ca.key", "n1.key", "n2.crt", "alice.key"] {
        let mode = dir.join("certs").join(file).metadata().expect("it exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }

    let cluster = format!("--initial-cluster={members}");
    let serve = |certificate: &'static str, key: &'static str| {
        [
            "serve",
            "--print-config",
            "--name=n1",
            "--listen-peer-urls=https://127.0.0.1:2380",
            "--peer-trusted-ca-file=certs/ca.crt",
            "--peer-crl-file=certs/ca.crl",
            certificate,
            key,
        ]
    };
    let with_cluster = |args: [&'static str; 8]| [&args[..], &[cluster.as_str()]].concat();
    let valid = serve("--peer-cert-file=certs/n1.crt", "--peer-key-file=certs/n1.key");
    succeed(dir, &with_cluster(valid));
    for (certificate, key, expected) in [
        ("--peer-cert-file=certs/n1.crt", "--peer-key-file=certs/n2.key", "certs/n1.crt"),
        (
            "--peer-cert-file=certs/n1.crt",
            "--peer-key-file=certs/n3.key",
            "cannot read certs/n3.key",
        ),
        (
            "--peer-cert-file=certs/n1.key",
            "--peer-key-file=certs/n1.key",
            "contains no certificate",
        ),
    ] {
        assert_fails(dir, &with_cluster(serve(certificate, key)), &[], 2, expected);
    }
}

/// A member keeps its id when its URLs change, so its id is not always that of its URLs.
#[test]
fn a_replaced_certificate_keeps_the_id() {
    let dir = directory();
    let dir = dir.path();
    succeed(dir, &["cert", "ca"]);
    let make = |args: &[&str]| succeed(dir, &[&["cert", "node", "n1=https://a:1"], args].concat());
    assert!(make(&["--id=3ffd"]).contains("member n1 with id 3ffd,"));
    assert!(make(&["--force"]).contains("member n1 with id 3ffd,"));
    assert!(make(&["--force", "--id=7"]).contains("member n1 with id 7,"));
    assert!(make(&["--force", "--any-id"]).contains("member n1 with any id,"));
    assert!(make(&["--force"]).contains("member n1 with any id,"));
}

#[test]
fn certificates_are_replaced_and_revoked_only_on_request() {
    let dir = directory();
    let dir = dir.path();
    succeed(dir, &["cert", "ca"]);
    assert_fails(dir, &["cert", "ca"], &[], 1, "certs/ca.crt exists");
    succeed(dir, &["cert", "client", "alice", "bob"]);
    let read = |file: &str| std::fs::read_to_string(dir.join("certs").join(file)).expect("a file");
    let before = read("alice.crt");
    assert_fails(dir, &["cert", "client", "alice"], &[], 1, "pass --force to replace it");
    assert_eq!(read("alice.crt"), before);
    succeed(dir, &["cert", "client", "alice", "--force"]);
    assert_ne!(read("alice.crt"), before);

    let revoked = || {
        let (_, list) = parse_x509_pem(read("ca.crl").as_bytes()).expect("PEM");
        let (_, list) = CertificateRevocationList::from_der(&list.contents).expect("a list");
        list.iter_revoked_certificates().count()
    };
    assert_eq!(revoked(), 0);
    succeed(dir, &["cert", "revoke", "certs/alice.crt"]);
    assert_eq!(revoked(), 1);
    succeed(dir, &["cert", "revoke", "certs/alice.crt"]);
    assert_eq!(revoked(), 1, "it was revoked before");
    succeed(dir, &["cert", "revoke", "certs/bob.crt"]);
    assert_eq!(revoked(), 2);
    succeed(dir, &["cert", "ca", "--dir=other"]);
    succeed(dir, &["cert", "client", "eve", "--dir=other"]);
    for (file, expected) in [
        ("other/eve.crt", "other/eve.crt is from another authority; pass"),
        ("certs/ca.crt", "certs/ca.crt is the authority itself, which cannot be revoked"),
        ("certs/bob.key", "certs/bob.key contains no certificate; pass the .crt file"),
        ("certs/ca.crl", "certs/ca.crl contains no certificate; pass the .crt file"),
    ] {
        assert_fails(dir, &["cert", "revoke", "certs/alice.crt", file], &[], 1, expected);
    }
    assert_eq!(revoked(), 2, "an error changes nothing");

    for (args, expected) in [
        (&["cert", "client", "ca"][..], "ca is the name of the authority's files"),
        (&["cert", "client", "../x"], "contains '/'"),
        (&["cert", "node", "n1=http://a:1"], "certificates are for https:// URLs only"),
        (&["cert", "node", "--id=7", "a=https://a:1,b=https://b:1"], "pass one member only"),
        (&["cert", "node", "a=https://a:1", "--days=0"], "0 is not in 1..=36500"),
    ] {
        assert_fails(dir, args, &[], 2, expected);
    }
}

#[test]
fn accepts_the_file_key_of_the_first_release_with_a_warning() {
    let dir = directory();
    let write = |text: &str| std::fs::write(dir.path().join("old.toml"), text).expect("written");
    let args = ["serve", "--config-file=old.toml", "--print-config"];
    write("snapshot-catchup-entries = 5000\nname = 'old'\n");
    let output = kontiki(dir.path(), &args, &[]);
    assert_eq!(
        output.stderr,
        "warning: snapshot-catchup-entries is ignored: log retention depends on age and size; see \
         --log-retention\n"
    );
    assert!(output.stdout.contains("name = \"old\""), "{output:?}");

    write("snapshot-catchup-entries = 'many'\n");
    assert_fails(dir.path(), &args, &[], 2, "1 | snapshot-catchup-entries = 'many'");
    write("snapshot-catchup-entries = 1\nnmae = 'old'\n");
    assert_fails(dir.path(), &args, &[], 2, "2 | nmae = 'old'");
}
