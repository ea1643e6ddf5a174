//! Compatibility tests: sends the same requests to etcd and to Kontiki, and compares the status
//! code, the message and every field of the responses.
//!
//! ```text
//!                    ┌─▶ etcd           ─┐
//!   cases ─▶ Pair ───┤                   ├──▶ must be equal, or listed in `known.rs` with a reason
//!                    └─▶ kontiki serve  ─┘
//! ```
//! `tests/clients/etcd` builds the etcd to compare with. `KONTIKI_ETCD` selects another one, with the
//! etcdctl in the same directory. Without etcd, the tests are skipped.
//! `KONTIKI_ETCD_SEED` replays the random requests of a run.

mod auth_call;
mod call;
mod cases;
mod etcdctl;
mod import;
mod known;
mod lease_call;
mod member_call;
mod pair;
mod requests;
mod server;
mod text;
mod watching;
mod web;

use pair::Pair;
use server::{Etcd, Server};

/// Starts both servers with empty data. Skips the test and returns `None` if there is no etcd.
async fn start() -> Option<(Etcd, Pair)> {
    let etcd = match Etcd::find() {
        Ok(etcd) => etcd,
        Err(reason) => {
            kontiki_harness::skip(reason);
            return None;
        }
    };
    let theirs = Server::start("etcd", etcd.program(), |_| {}).await;
    let ours = Server::start("kontiki", server::kontiki(), |_| {}).await;
    let pair = Pair::new(theirs, ours).await;
    Some((etcd, pair))
}

#[tokio::test]
#[ignore = "slow"]
async fn responses_match_those_of_etcd() {
    let Some((_, mut pair)) = start().await else { return };
    cases::run(&mut pair).await;
    pair.finish();
}

#[tokio::test]
async fn an_imported_copy_continues_like_etcd() {
    let Some((_, pair)) = start().await else { return };
    import::compare(pair).await;
}

#[tokio::test]
async fn permissions_match_those_of_etcd() {
    let Some((_, mut pair)) = start().await else { return };
    cases::auth::enable(&mut pair).await;
    cases::auth::run(&mut pair).await;
    pair.assert_equal();
}

#[test]
fn the_tests_of_settings_know_every_flag_of_etcd() {
    let etcd = match Etcd::find() {
        Ok(etcd) => etcd,
        Err(reason) => return kontiki_harness::skip(reason),
    };
    let tested = include_str!("../../member/src/config/flags/etcd.txt");
    let tested: Vec<&str> = tested.lines().filter_map(|line| line.split('=').next()).collect();
    let flags = etcd.flags();
    assert!(flags.len() > 100, "{flags:?}");
    for flag in flags {
        assert!(tested.contains(&&*flag), "--{flag} is missing in etcd.txt");
    }
}

#[tokio::test]
async fn etcdctl_output_matches() {
    let Some((etcd, pair)) = start().await else { return };
    etcdctl::compare(&etcd.etcdctl(), &pair);
}
