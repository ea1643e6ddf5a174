//! Members whose clocks differ: one is right, one is an hour behind, and one an hour ahead.
#![cfg(target_os = "linux")]

use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tonic::Code;

use crate::kit::{Cluster, command, eventually, run_to_end};
use crate::users::{Session, code, enable_root};

const TTL_SECONDS: u64 = 2;

/// A library that adds the seconds in `CLOCK_ERROR` to the time of day of a process.
const WRONG_CLOCK: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>

int clock_gettime(clockid_t id, struct timespec *time) {
    static int (*next)(clockid_t, struct timespec *);
    if (!next) next = dlsym(RTLD_NEXT, "clock_gettime");
    int failed = next(id, time);
    if (!failed && id == CLOCK_REALTIME) time->tv_sec += atoi(getenv("CLOCK_ERROR"));
    return failed;
}
"#;

/// Starts the nodes with users. The leader is the one that is ahead.
async fn start(cluster: &mut Cluster, flag: String) {
    std::fs::write(cluster.dir().join("clock.c"), WRONG_CLOCK).expect("written");
    let mut cc = kontiki_harness::command("cc");
    cc.args(["-shared", "-fPIC", "-o", "clock.so", "clock.c", "-ldl"]).current_dir(cluster.dir());
    run_to_end(&mut cc).succeeded();
    let library = cluster.dir().join("clock.so");
    for (node, error) in cluster.nodes.iter_mut().zip(["0", "-3600", "3600"]) {
        let mut command = command();
        command.env("LD_PRELOAD", &library).env("CLOCK_ERROR", error);
        node.serve.extra_args.push(flag.clone());
        node.start_with(command);
    }
    cluster.leader().await;
    cluster.make_leader(2).await;
    enable_root(cluster).await;
    for node in &cluster.nodes[1..] {
        node.wait_for_log("the clock of this machine differs").await;
    }
}

async fn log_in(cluster: &Cluster, at: usize) -> Option<Session> {
    let mut session = Session::to(cluster, at);
    session.log_in("root", "root's password").await.ok().map(|()| session)
}

/// Returns true if all nodes answer a session with this code.
async fn all_answer(cluster: &Cluster, session: &Session, expected: Code) -> bool {
    let get = async |at| code(session.at(cluster, at).get("key").await);
    <[Code; 3]>::from(tokio::join!(get(0), get(1), get(2))) == [expected; 3]
}

/// Repeats each check, because a token can expire on a busy machine before it is used.
async fn assert_tokens_have_their_time(cluster: &Cluster) {
    for at in 0..3 {
        eventually("all nodes accept a fresh token", async || match log_in(cluster, at).await {
            Some(session) => all_answer(cluster, &session, Code::Ok).await,
            None => false,
        })
        .await;
    }
    eventually("a token of the node that is ahead expires on all nodes", async || {
        let Some(session) = log_in(cluster, 2).await else { return false };
        tokio::time::sleep(Duration::from_millis(TTL_SECONDS * 1000 + 1100)).await;
        all_answer(cluster, &session, Code::Unauthenticated).await
    })
    .await;
}

#[tokio::test]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn simple_tokens_follow_the_clock_of_the_cluster() {
    let mut cluster = Cluster::plan("simple");
    start(&mut cluster, format!("--auth-token-ttl={TTL_SECONDS}")).await;
    assert_tokens_have_their_time(&cluster).await;
}

#[tokio::test]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn json_web_tokens_have_the_right_time_of_day() {
    let mut cluster = Cluster::plan("jwt");
    let key = cluster.dir().join("jwt.key");
    std::fs::write(&key, "a secret of at least thirty-two bytes").expect("written");
    let options = format!("sign-method=HS256,priv-key={},ttl={TTL_SECONDS}s", key.display());
    start(&mut cluster, format!("--auth-token=jwt,{options}")).await;
    assert_tokens_have_their_time(&cluster).await;

    let token = log_in(&cluster, 2).await.expect("a token").token;
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).expect("claims")).expect("Base64");
    let claims: serde_json::Value = serde_json::from_slice(&claims).expect("JSON");
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
    let error = claims["exp"].as_f64().expect("a time") - now;
    assert!(error.abs() < 600.0, "other services would see an error of {error} s");
}
