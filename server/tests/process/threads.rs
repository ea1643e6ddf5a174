//! The work of requests on the thread that carries heartbeats.
//!
//! The node runs in this process, on a runtime with one thread, whose CPU time is counted. The unit
//! is the CPU time for encoding all keys once, the cheapest thing to do with each of them.

use std::io::{BufRead, BufReader, Write};
use std::time::Duration;

use kontiki_server::config::{ServeConfig, Settings};
use kontiki_server::proto::etcdserverpb::kv_client::KvClient;
use kontiki_server::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use kontiki_server::proto::etcdserverpb::request_op::Request;
use kontiki_server::proto::etcdserverpb::watch_client::WatchClient;
use kontiki_server::proto::etcdserverpb::watch_request::RequestUnion;
use kontiki_server::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest,
};
use prost::Message;
use rustix::time::{ClockId, clock_gettime};
use tempfile::TempDir;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::block_in_place;
use tokio_stream::{StreamExt, once, pending};
use tonic::transport::Endpoint;

use crate::kit::{Client, ports, web};
use crate::users::next;

const KEYS: usize = 30_000;
const LEASE: i64 = 7;

/// A node on a thread of this process. It stops when it is dropped.
struct Node {
    port: u16,
    runtime: Handle,
    running: Option<(oneshot::Sender<()>, std::thread::JoinHandle<()>)>,
    _dir: TempDir,
}

impl Node {
    fn start() -> Self {
        let (dir, ports) = (TempDir::new().expect("a directory"), ports(2));
        let text = format!(
            "data-dir = '{}'\nlisten-client-urls = 'http://127.0.0.1:{}'\n\
             listen-peer-urls = 'http://127.0.0.1:{}'\nmax-txn-ops = 1000\n",
            dir.path().join("data").display(),
            ports[0],
            ports[1]
        );
        let file = dir.path().join("node.toml");
        std::fs::write(&file, text).expect("written");
        let settings = Settings::from_file(&file).expect("a valid file");
        let config = ServeConfig::resolve(settings).expect("valid settings");
        let own = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let runtime = own.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let serving = kontiki_server::server::run(config, async { drop(stopped.await) });
        let thread = std::thread::spawn(move || own.block_on(serving).expect("the node runs"));
        Self { port: ports[0], runtime, running: Some((stop, thread)), _dir: dir }
    }

    /// Returns the CPU time of the node's thread during `work`.
    async fn cost<T>(&self, work: impl Future<Output = T>) -> Duration {
        let now = async || self.runtime.spawn(async { cpu_time() }).await.expect("it runs");
        let before = now().await;
        let _output = work.await;
        now().await - before
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("a positive time")
}

fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = requests.into_iter().map(|request| RequestOp { request: Some(request) });
    TxnRequest { success: success.collect(), ..TxnRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[cfg_attr(not(debug_assertions), ignore = "optimised, the unit is smaller than the kernel's work")]
#[ignore = "slow: writes many keys"]
async fn requests_for_many_keys_leave_the_thread_of_the_node_free() {
    let node = Node::start();
    let mut client = Client::new(node.port);
    client.grant_with_retry(LEASE, 3600).await;
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", node.port));
    let channel = endpoint.expect("an address").connect_lazy();
    let kv = || KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let put = |number: usize| {
        Request::RequestPut(PutRequest {
            lease: LEASE,
            ..PutRequest::new(format!("k{number}"), "")
        })
    };
    for first in (0..KEYS).step_by(1000) {
        kv().txn(txn((first..first + 1000).map(put))).await.expect("written");
    }
    let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() };
    let keys = kv().range(all.clone()).await.expect("all keys").into_inner();
    assert_eq!(keys.kvs.len(), KEYS);
    let before = cpu_time();
    std::hint::black_box(keys.encode_to_vec());
    let unit = cpu_time() - before;

    let page = RangeRequest { limit: 50, ..all.clone() };
    let (sort_order, sort_target) = (SortOrder::Descend.into(), SortTarget::Create.into());
    let newest = RangeRequest { limit: 1, sort_order, sort_target, ..all.clone() };
    // Each request has its limit in units. The thread still sends the bytes of responses.
    let mut costs = Vec::new();
    let ranges = [("page", 0.5, page), ("sorted page", 0.5, newest), ("range", 1.5, all.clone())];
    for (name, limit, range) in ranges {
        costs.push((
            name,
            limit,
            node.cost(async { kv().range(range).await.expect("read") }).await,
        ));
    }
    let reading = async { kv().txn(txn([Request::RequestRange(all)])).await.expect("read") };
    costs.push(("transaction", 1.5, node.cost(reading).await));
    let listing = async { client.time_to_live(LEASE).await.expect("listed") };
    costs.push(("keys of a lease", 0.6, node.cost(listing).await));

    let create =
        WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watch = WatchClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let mut events = watch.watch(once(create).chain(pending())).await.expect("open").into_inner();
    assert!(next(&mut events).await.created);
    let deleting = async {
        let delete = DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true };
        let deleted = kv().delete_range(delete).await.expect("deleted").into_inner();
        assert_eq!((deleted.prev_kvs.len(), next(&mut events).await.events.len()), (KEYS, KEYS));
    };
    costs.push(("watched deletion", 3.0, node.cost(deleting).await));

    let revision = client.status().await.expect("a status").header.expect("a header").revision;
    let replaying = async { block_in_place(|| first_events_in_json(node.port, revision)) };
    costs.push(("watch in JSON", 5.0, node.cost(replaying).await));

    println!("unit {unit:?}, costs {costs:?}");
    costs.retain(|(_, limit, cost)| *cost > unit.mul_f64(*limit));
    assert_eq!(costs, [], "these requests exceed their limits, in units of {unit:?}");
}

/// Watches the keys from `revision` on, in JSON, until events arrive.
fn first_events_in_json(port: u16, revision: i64) {
    let create = format!(
        r#"{{"create_request":{{"key":"aw==","range_end":"bA==","start_revision":{revision}}}}}"#
    );
    let mut stream = web::connect(port).expect("a connection");
    stream.write_all(web::request("/v3/watch", &create, "close").as_bytes()).expect("sent");
    let mut names = BufReader::new(stream).split(b'"');
    assert!(names.any(|name| name.expect("an answer") == b"events"));
}
