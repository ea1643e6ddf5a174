//! `kontiki import` and `kontiki snapshot restore`: a copy of etcd continues where etcd is.

use kontiki_harness::{Serve, command, run_to_end};
use kontiki_server::proto::etcdserverpb::{AuthStatusRequest, PutRequest};

use crate::call::Metadata;
use crate::cases::auth::{self, SECRET};
use crate::cases::random;
use crate::lease_call::LeaseCall::{Grant, Leases, TimeToLive};
use crate::pair::Pair;
use crate::requests::put;
use crate::server::{Server, kontiki};

/// Longer than any test.
const LONG: i64 = 100_000;

/// Fills etcd with random content and users, copies it, and sends further random requests to both.
/// Revisions, versions, leases and permissions only stay equal if the copy has all of them.
pub async fn compare(mut pair: Pair) {
    random::run(&mut pair).await;
    for (id, ttl) in [(7, LONG), (-5, 2 * LONG), (78, LONG)] {
        pair.ask(Grant { id, ttl }).await;
        pair.ask(PutRequest { lease: id, ..put(format!("of {id}"), "1") }).await;
    }
    auth::enable(&mut pair).await;
    let newest = pair.revision;
    let etcd = pair.into_etcd();
    let copy = Server::start("kontiki", kontiki(), |serve| copy(&etcd, serve)).await;

    // The old password works.
    let mut pair = Pair::with_user(etcd, copy, Some(("root", SECRET))).await;
    pair.revision = newest;
    pair.case("import");
    pair.ask(AuthStatusRequest {}).await;
    pair.dump_history(random::HISTORY).await;
    pair.ask(Leases).await;
    for id in [7, -5, 78] {
        pair.ask(TimeToLive { id, keys: true }).await;
    }
    random::run(&mut pair).await;
    pair.ask(Leases).await;
    pair.metadata = Metadata::Nothing;
    auth::run(&mut pair).await;
    pair.assert_equal();
}

/// Imports an etcd, and restores the copy in the data directory of `serve`.
fn copy(etcd: &Server, serve: &Serve) {
    let file = serve.data_dir.with_extension("backup");
    let mut import = command(serve.program.path());
    import.arg("import").arg(&file).arg(format!("--endpoints={}", etcd.endpoint()));
    import.arg(format!("--user=root:{SECRET}"));
    let text = run_to_end(&mut import).succeeded();
    assert!(text.contains("The hash of the copy is that of etcd."), "{text}");
    // A second import replaces the file.
    run_to_end(&mut import).succeeded();
    let mut restore = command(serve.program.path());
    restore.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&serve.data_dir);
    restore.args(["--name", &serve.name, "--initial-cluster", &serve.members]);
    run_to_end(restore.args(["--initial-advertise-peer-urls", &serve.peer_url()])).succeeded();
}
