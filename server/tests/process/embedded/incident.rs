//! The worst day of a service, on three processes: a backup, an upgrade, a purge, a second backup, the search
//! for the command, a repair and a restore. A watcher follows the feed all day.

mod service;
#[path = "../../../../examples/undo/shop.rs"]
mod shop;

use std::sync::Arc;
use std::time::Duration;

use kontiki::host::Remote;
use kontiki::outbox::{Gap, Position};
use kontiki::replay::{Replay, Source};
use kontiki::{Caller, GroupId};
use kontiki_harness::Process;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use self::service::Service;
use self::shop::{Command, Orders};
use super::group::{Group, kontiki};
use crate::kit::until;

struct Day {
    processes: Vec<Process>,
    group: Group,
    shop: Remote<Service>,
    consumer: Arc<Mutex<Watcher>>,
    /// The commands that the watcher must have.
    history: Vec<Command>,
}

#[derive(Default)]
struct Watcher {
    events: Vec<(Position, Command)>,
    undone: Vec<(Position, Command)>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: restarts nodes several times"]
async fn a_service_goes_through_its_worst_day() {
    let mut day = Day::begin().await;
    let watcher = day.watch();
    assert_eq!(day.execute("anna", place("anna", 3600)).await, Some(1));
    let morning = day.back_up("morning").await;
    assert_eq!(day.execute("anna pays", Command::Pay(1)).await, Some(1));
    assert_eq!(day.execute("ben", place("ben", 3600)).await, Some(2));

    let activate = ["app", "activate-version", "2"];
    day.group.run(&activate).await.failed(1, "runs version 1");
    day.upgrade().await;
    day.execute("harm", Command::Purge(String::new())).await;
    assert_eq!(day.execute("cleo", place("cleo", 3600)).await, Some(3));
    assert_eq!(day.execute("cleo pays", Command::Pay(3)).await, Some(3));
    until("activated", async || (day.group.run(&activate).await.code == Some(0)).then_some(()))
        .await;
    day.back_up("noon").await;

    let lost = find_loss(day.group.data_dir(1).into());
    for id in 1..=3 {
        assert_eq!(find_loss(Source::new(day.group.data_dir(id)).start_from(&morning)), lost);
    }
    day.execute("undo", Command::PutBack(lost)).await;
    assert_eq!(day.execute("dora", place("dora", 1)).await, Some(4));
    day.history.push(Command::Expire(4));
    day.expect(&["1 anna paid", "2 ben open", "3 cleo paid"], &[]).await;
    assert_eq!(day.execute("ben pays", Command::Pay(2)).await, Some(2));

    let evening = day.back_up("evening").await;
    assert_eq!(day.execute("emil", place("emil", 3600)).await, Some(5));
    day.expect(&["1 anna paid", "2 ben paid", "3 cleo paid", "5 emil open"], &[]).await;
    let old_leaders = day.tokens().len();
    watcher.abort();
    day.restore(&evening).await;
    let undone = day.history.split_off(day.history.len() - 1);
    // This event has the number of the undone one, and the watcher returns only afterwards.
    assert_eq!(day.execute("finn", place("finn", 3600)).await, Some(5));
    assert_eq!(day.shop.execute_with_key("cleo", place("cleo", 3600)).await, Ok(Some(3)));
    let watcher = day.watch();
    day.expect(&["1 anna paid", "2 ben paid", "3 cleo paid", "5 finn open"], &undone).await;
    watcher.abort();

    let tokens = day.tokens();
    assert!(old_leaders >= 2 && tokens.len() > old_leaders, "{tokens:?}");
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

fn place(customer: &str, seconds: u64) -> Command {
    Command::Place { customer: customer.into(), time_to_pay: Duration::from_secs(seconds) }
}

/// Returns the orders before the purge.
fn find_loss(source: Source) -> Orders {
    let mut replay = Replay::open(source, Service::<2>::default).expect("opens");
    let harm = replay.find(|service| !service.shop.orders().contains_key(&1));
    let harm = harm.expect("replayed").expect("found");
    assert_eq!(harm.command, Command::Purge(String::new()));
    replay.seek(harm.index.prev()).expect("retained");
    replay.read(|service| service.shop.orders()).expect("read")
}

async fn healthy(group: &Group) {
    until("healthy", async || (group.run(&["status"]).await.code == Some(0)).then_some(())).await;
}

async fn start(group: &Group, release: u32) -> (Vec<Process>, Remote<Service>) {
    let spawn = |id| service::spawn(group.dir.path(), &group.addresses, id, release);
    let processes = (1..=3).map(spawn).collect();
    healthy(group).await;
    let caller = Caller::connect(group.addresses.clone()).await.expect("connects");
    (processes, caller.remote(GroupId::ROOT))
}

impl Day {
    async fn begin() -> Self {
        let group = Group::planned(3);
        let (processes, shop) = start(&group, 1).await;
        Self { processes, group, shop, consumer: Arc::default(), history: Vec::new() }
    }

    fn watch(&self) -> JoinHandle<()> {
        let shop = self.shop.clone();
        let consumer = Arc::clone(&self.consumer);
        tokio::spawn(async move {
            loop {
                let seen = consumer.lock().await.events.last().map(|(position, _)| *position);
                let page = shop.query(Service::EVENTS, seen.unwrap_or_default()).await;
                let Watcher { events, undone } = &mut *consumer.lock().await;
                match page.expect("waits through failovers") {
                    Ok(page) => events.extend(page.events),
                    Err(Gap::Undone(to)) => {
                        undone.extend(events.extract_if(.., |(position, _)| *position > to));
                    }
                    Err(gap) => panic!("{gap}"),
                }
            }
        })
    }

    async fn execute(&mut self, key: &str, command: Command) -> Option<u64> {
        self.history.push(command.clone());
        until(key, async || self.shop.execute_with_key(key, command.clone()).await.ok()).await
    }

    /// Takes the backup on node 1.
    async fn back_up(&self, name: &str) -> String {
        let file = self.group.dir.path().join(name).display().to_string();
        kontiki(&["snapshot", "save", &file, "--endpoints", &self.group.addresses[0]])
            .await
            .succeeded();
        file
    }

    async fn upgrade(&mut self) {
        for id in 1..=3 {
            drop(self.processes.remove(0));
            self.processes.push(service::spawn(
                self.group.dir.path(),
                &self.group.addresses,
                id,
                2,
            ));
            healthy(&self.group).await;
        }
    }

    async fn restore(&mut self, backup: &str) {
        self.processes.clear();
        for dir in (1..=3).map(|id| self.group.data_dir(id)) {
            std::fs::remove_dir_all(&dir).expect("removed");
        }
        std::fs::copy(backup, self.group.dir.path().join(service::RESTORE)).expect("copied");
        (self.processes, self.shop) = start(&self.group, 2).await;
    }

    /// Checks the orders, and that the watcher has every command once.
    async fn expect(&self, expected: &[&str], undone: &[Command]) {
        let commands = |events: &[(_, Command)]| {
            Vec::from_iter(events.iter().map(|(_, command)| command.clone()))
        };
        let seen = until("the watcher has the last command", async || {
            Some(commands(&self.consumer.lock().await.events))
                .filter(|seen| seen.last() == self.history.last())
        });
        assert_eq!(seen.await, self.history);
        assert_eq!(commands(&self.consumer.lock().await.undone), undone);
        let orders = self.shop.query(Service::ORDERS, ()).await.expect("serves");
        let lines = orders.iter().map(|(id, order)| {
            format!("{id} {} {}", order.customer, order.expiry.map_or("paid", |_| "open"))
        });
        assert_eq!(Vec::from_iter(lines), expected);
    }

    fn tokens(&self) -> Vec<u64> {
        let text = std::fs::read_to_string(self.group.dir.path().join("tokens")).expect("read");
        text.lines().map(|line| line.parse().expect("a token")).collect()
    }
}
