//! The shop of the examples with their feed, and the process that runs one of its nodes.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use kontiki::outbox::{Gap, Outbox, Page, Position};
use kontiki::{App, CallerLimits, Context, Node, Queries, Query, Tables, Timers};
use kontiki_harness::Process;
use serde::{Deserialize, Serialize};

use super::shop::{Command, Orders, Shop};

/// The backup from which the nodes found their group, if it exists.
pub(super) const RESTORE: &str = "restore.backup";
const SETTINGS: &str = "SHOP_NODE";

/// Each command is an event of the feed. Release 2 adds the command that puts orders back.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Service<const RELEASE: u32 = 2> {
    pub(super) shop: Shop,
    feed: Outbox<Command>,
}

impl<const RELEASE: u32> Service<RELEASE> {
    pub(super) const ORDERS: Query<Self, (), Orders> =
        Query::new("orders", |service, ()| service.shop.orders());
    pub(super) const EVENTS: Query<Self, Position, Result<Page<Command>, Gap>> =
        Query::waiting("events", |service, seen| {
            (service.feed.last() != seen).then(|| service.feed.page(seen, 1000))
        });
}

impl<const RELEASE: u32> App for Service<RELEASE> {
    const VERSION: u32 = RELEASE;
    const QUERIES: Queries<Self> = &[&Self::ORDERS, &Self::EVENTS];
    type Command = Command;
    type Response = Option<u64>;

    fn apply(&mut self, context: &Context, command: Command) -> Option<u64> {
        self.feed.force_push(context, command.clone());
        self.shop.apply(context, command)
    }

    fn version_of(command: &Command) -> u32 {
        if let Command::PutBack(_) = command { 2 } else { 1 }
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        self.shop.timers()
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        self.shop.disk_tables()
    }
}

/// Starts a node in `dir`. Each leader appends its fencing token to the file `tokens` there.
pub(super) fn spawn(dir: &Path, addresses: &[String], id: u64, release: u32) -> Process {
    let mut command = kontiki_harness::command(std::env::current_exe().expect("this program"));
    command.args(["--exact", "embedded::incident::service::child", "--nocapture"]).current_dir(dir);
    command.env(SETTINGS, serde_json::json!([addresses, id, release]).to_string());
    Process::spawn_logging(&mut command, &dir.join(format!("{id}.log")))
}

/// Runs a node if `spawn` has started this process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child() {
    let Ok(settings) = std::env::var(SETTINGS) else { return };
    let (addresses, id, release): (Vec<String>, u64, u32) =
        serde_json::from_str(&settings).expect("JSON");
    let mut builder = Node::builder(id)
        .members((1..).zip(addresses))
        .data_dir(id.to_string())
        .segment_bytes(1 << 20)
        .log_retention(Duration::ZERO) // The harm is older than the retention.
        .call_timeout(Duration::from_secs(30))
        .serve_callers(CallerLimits::default())
        .admin_without_tls();
    if Path::new(RESTORE).exists() {
        builder = builder.found_from_backup(RESTORE);
    }
    match release {
        1 => lead(builder.start(Service::<1>::default()).await.expect("starts")).await,
        _ => lead(builder.start(Service::<2>::default()).await.expect("starts")).await,
    }
}

async fn lead<A: App>(node: Node<A>) {
    node.while_leader(|token| async move {
        let mut file = OpenOptions::new().create(true).append(true).open("tokens").expect("opens");
        file.write_all(format!("{}\n", token.0).as_bytes()).expect("written");
    })
    .await;
}
