//! The arguments and settings that the program receives, and the results for its caller.

use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;

use kontiki_harness::certificates::Issuer;
use kontiki_harness::{command, free_address};

use super::{LONG, Stage, code};
use crate::kit::{BINARY, run_to_end};
use crate::refusals::{single_node, start_with_key};

#[tokio::test]
async fn the_program_gets_its_arguments_and_the_settings_of_its_caller() {
    let stage = Stage::start().await;
    let args = [&b"$(exit 1); *"[..], b"", b"--ttl", b"--", b"\xff\n"].map(OsStr::from_bytes);
    let mut printf = stage.command(&["lock", "e", LONG, "--", "printf", "<%s>"]);
    let output = printf.args(args).output().expect("it runs");
    assert_eq!(output.stdout, b"<$(exit 1); *><><--ttl><--><\xff\n>");
    assert_eq!(output.stderr, b"");

    // The program gets the default of the system, which the caller of this test may have changed.
    rustix::thread::disable_transparent_huge_pages(false).expect("set");
    let settings = "umask; ls /proc/self/fd; grep -e THP_enabled -e SigBlk /proc/self/status; \
                    kill -HUP $$; echo ignores SIGHUP";
    let seen = |wrapper: &[&str]| {
        let args = [&["-c", r#"umask 027; trap "" HUP; exec "$@""#, "sh"], wrapper].concat();
        run_to_end(stage.prepare(command("sh"), &args).args(["sh", "-c", settings])).succeeded()
    };
    assert_eq!(seen(&[BINARY, "lock", "e", LONG, "--"]), seen(&[]));
}

#[tokio::test]
async fn a_plain_key_that_blocks_the_queue_is_named() {
    let stage = Stage::start().await;
    run_to_end(&mut stage.command(&["put", "e/plain", "text"])).succeeded();
    let mut waiter = stage.spawn(&["lock", "e", LONG], "true");
    let warning = stage.line("log", 1).await;
    assert!(warning.contains(r#""e/plain" has no lease"#), "{warning}");
    assert_eq!(stage.queue("e")[0][3], "e/plain");
    run_to_end(&mut stage.command(&["del", "e/plain"])).succeeded();
    assert_eq!(code(&mut waiter), Some(0));
}

#[tokio::test]
async fn exit_codes_tell_what_has_happened() {
    let stage = Stage::start().await;
    std::fs::write(stage.path("text"), "").expect("written");
    for (name, text) in [("script", "#!/no/interpreter\n"), ("plain", "echo \"$1\" >&2; exit 7\n")]
    {
        std::fs::write(stage.path(name), text).expect("written");
        std::fs::set_permissions(stage.path(name), Permissions::from_mode(0o755)).expect("set");
    }
    let nowhere = format!("--endpoints={}", free_address());
    let taken = format!("--listen-metrics={}", stage.node.serve.endpoint());
    for mode in ["elect", "lock"] {
        for (args, code, message) in [
            (&[LONG, "--", "sh", "-c", "kill -TERM $$"][..], 143, ""),
            (&[LONG, "--", "./script"], 127, "or its interpreter"),
            (&[LONG, "--", "./plain", "$(exit)"], 7, "$(exit)"),
            // These two are noticed before the store is used.
            (&[&nowhere, "--", "echo hello"], 127, "cannot find the program \"echo hello\""),
            (&[&nowhere, "--", "./text"], 126, "check that it is executable"),
            (&[&nowhere, "--", "true"], 1, &nowhere["--endpoints=".len()..]),
            (&[&taken, "--", "true"], 1, "pass another --listen-metrics"),
            (&["--ttl=1", "--", "true"], 2, "seconds from 2 to 86400"),
            (&["--ttl=5", "--grace=3", "--", "true"], 2, "pass --ttl 8 or a shorter --grace"),
            (&["echo", "-n", "hi"], 2, &format!("before the program: kontiki {mode} NAME -- echo")),
            (&["--"], 2, "no program follows --"),
        ] {
            run_to_end(stage.command(&[mode, "e"]).args(args)).failed(code, message);
        }
    }
    assert!(stage.queue("e").is_empty());
}

#[tokio::test]
async fn a_user_locks_over_tls_and_the_input_after_the_password_reaches_the_program() {
    let dir = tempfile::tempdir().expect("a directory");
    let issuer = Issuer::new("authority");
    issuer.write_own(dir.path(), "ca");
    issuer.write(dir.path(), "node", &["127.0.0.1"]);
    let mut serve = single_node(&dir, "node");
    let secure = format!("https://{}", free_address());
    serve.extra_args = vec![
        format!("--listen-client-urls=http://{},{secure}", serve.endpoint()),
        format!("--cert-file={}", dir.path().join("node.crt").display()),
        format!("--key-file={}", dir.path().join("node.key").display()),
    ];
    let stage = Stage { node: start_with_key(serve).await, dir };
    for args in [
        "user add root --no-password",
        "user add anna:secret",
        "role add jobs",
        "role grant-permission jobs readwrite --prefix job/",
        "user grant-role anna jobs",
        "auth enable",
    ] {
        run_to_end(&mut stage.command(&args.split(' ').collect::<Vec<_>>())).succeeded();
    }
    std::fs::write(stage.path("input"), "secret\nthe rest\n").expect("written");
    let lock = |name| {
        let mut lock = stage.command(&["lock", name, LONG, "--cacert=ca.crt", "--user=anna"]);
        lock.args(["--endpoints", &secure, "--", "cat"]);
        run_to_end(lock.stdin(File::open(stage.path("input")).expect("a file")))
    };
    assert_eq!(lock("job").succeeded(), "the rest\n");
    lock("other").failed(1, "permission denied");
}
