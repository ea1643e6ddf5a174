//! The options of `kontiki lock` for jobs that cron starts on several machines.

use kontiki_harness::proxy::Proxy;

use super::{LONG, Stage, code};
use crate::kit::run_to_end;

#[tokio::test]
async fn a_caller_gives_up_after_its_limit_and_leaves_the_queue() {
    let stage = Stage::start().await;
    // The limit is for the wait, not for the program.
    let script = "until [ -e finish ]; do sleep 0.02; done";
    let mut holder = stage.spawn(&["lock", "e", LONG, "--id=a", "--wait=0"], script);
    stage.wait_for_queue("e", &["a"]).await;
    let lock = |flags: &[&str]| {
        run_to_end(stage.command(&["lock", "e", LONG]).args(flags).args(["--", "echo", "ran"]))
    };
    lock(&["--wait=0"]).failed(73, "a holds e, so the program was not run");
    lock(&["--wait=0.2", "--conflict-exit-code=9"]).failed(9, "a holds e");
    assert_eq!(lock(&["--wait=0", "--conflict-exit-code=0"]).succeeded(), "");
    lock(&["--wait=soon"]).failed(2, "seconds from 0 to 86400");
    assert_eq!(stage.queue("e").len(), 1);

    let mut patient = stage.spawn(&["lock", "e", LONG, "--id=b", "--wait=600"], "exit 7");
    stage.wait_for_queue("e", &["a", "b"]).await;
    std::fs::write(stage.path("finish"), "").expect("written");
    assert_eq!([code(&mut holder), code(&mut patient)], [Some(0), Some(7)]);
}

#[tokio::test]
async fn a_job_runs_once_for_all_callers_within_the_hold() {
    let stage = Stage::start().await;
    let start =
        |_| stage.spawn(&["lock", "e", LONG, "--id=a", "--wait=0", "--hold=600"], "echo >>runs");
    let mut codes = [1, 2, 3].map(start).map(|mut caller| code(&mut caller));
    codes.sort();
    assert_eq!(codes, [Some(0), Some(73), Some(73)]);
    assert_eq!(code(&mut start(4)), Some(73));
    assert_eq!(stage.read("runs"), "\n");
    assert_eq!(stage.queue("e")[0][1], "a");
}

#[tokio::test]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn the_lock_is_free_after_the_hold() {
    let stage = Stage::start().await;
    assert_eq!(code(&mut stage.spawn(&["lock", "e", LONG, "--hold=2"], "true")), Some(0));
    assert_eq!(code(&mut stage.spawn(&["lock", "e", LONG], "exit 7")), Some(7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn a_caller_does_not_wait_for_the_store_to_revoke_a_lost_lease() {
    let stage = Stage::start().await;
    let proxy = Proxy::to(stage.node.serve.client_port).await;
    let endpoints = format!("--endpoints={}", proxy.address());
    let args = ["lock", "e", "--ttl=4", "--command-timeout=3600", &endpoints];
    let mut holder = stage.spawn(&args, "echo >started; exec sleep 600");
    stage.line("started", 1).await;
    proxy.hold();
    assert_eq!(code(&mut holder), Some(75));
}
