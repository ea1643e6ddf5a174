//! The relay of an outbox, on simulated machines.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kontiki::outbox::{Consumer, ConsumerError, Outbox, OutboxFull, Page, Position, relay};
use kontiki::status::FencingToken;
use kontiki::{App, Context, Node};
use kontiki_testkit::world::{Cluster, Fault, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::kit::simulate;
use crate::kit::site::Site;

const CAPACITY: u64 = 20;

/// A list of numbers. Each new one is an event.
#[derive(Serialize, Deserialize)]
struct Numbers {
    list: Vec<u64>,
    outbox: Outbox<u64>,
    ignores_acknowledgements: bool,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add(u64),
    Delivered(Position),
    IgnoreAcknowledgements,
}

impl App for Numbers {
    type Command = Command;
    type Response = Result<(), OutboxFull>;

    fn apply(&mut self, context: &Context, command: Command) -> Self::Response {
        match command {
            Command::Add(number) => {
                self.outbox.push(context, number)?;
                self.list.push(number);
            }
            Command::Delivered(_) if self.ignores_acknowledgements => {}
            Command::Delivered(position) => self.outbox.acknowledge(position),
            Command::IgnoreAcknowledgements => self.ignores_acknowledgements = true,
        }
        Ok(())
    }
}

#[derive(Clone, Default)]
struct Mirror(Arc<Mutex<Mirrored>>);

#[derive(Default)]
struct Mirrored {
    token: u64,
    /// The position and the contents of the last rebuild.
    base: Option<(Position, Vec<u64>)>,
    events: Vec<(Position, u64)>,
    undone: Vec<u64>,
    rebuilds: usize,
    is_down: bool,
    drops_events: bool,
}

impl Mirror {
    fn lock(&self) -> MutexGuard<'_, Mirrored> {
        self.0.lock().expect("not poisoned")
    }

    /// Delays a call and its reply, so that faults fall between them.
    async fn call<T>(
        &self,
        token: FencingToken,
        transaction: impl FnOnce(&mut Mirrored) -> Result<T, ConsumerError>,
    ) -> Result<T, ConsumerError> {
        sleep(Duration::from_millis(10)).await;
        let result = match &mut *self.lock() {
            mirrored if mirrored.is_down || token.0 < mirrored.token => Err("refused".into()),
            mirrored => {
                mirrored.token = token.0;
                transaction(mirrored)
            }
        };
        sleep(Duration::from_millis(10)).await;
        result
    }
}

impl Mirrored {
    fn position(&self) -> Option<Position> {
        Some(self.events.last().map_or(self.base.as_ref()?.0, |(position, _)| *position))
    }

    fn list(&self) -> Option<Vec<u64>> {
        let later = self.events.iter().map(|(_, number)| number);
        Some(self.base.as_ref()?.1.iter().chain(later).copied().collect())
    }
}

impl Consumer<Numbers> for Mirror {
    const PAGE_EVENTS: usize = 7;
    type Event = u64;
    type Contents = Vec<u64>;

    fn outbox(numbers: &Numbers) -> &Outbox<u64> {
        &numbers.outbox
    }

    fn acknowledgement(position: Position) -> Command {
        Command::Delivered(position)
    }

    fn contents(numbers: &Numbers) -> Vec<u64> {
        numbers.list.clone()
    }

    async fn resume(&self, token: FencingToken) -> Result<Option<Position>, ConsumerError> {
        self.call(token, |mirrored| Ok(mirrored.position())).await
    }

    async fn receive(&self, token: FencingToken, page: Page<u64>) -> Result<(), ConsumerError> {
        assert!((1..=Self::PAGE_EVENTS).contains(&page.events.len()));
        self.call(token, |mirrored| {
            if mirrored.position() != Some(page.after) {
                return Err("another position".into());
            }
            if !mirrored.drops_events {
                mirrored.events.extend(page.events);
            }
            Ok(())
        })
        .await
    }

    async fn rebuild(
        &self,
        token: FencingToken,
        position: Position,
        list: Vec<u64>,
    ) -> Result<(), ConsumerError> {
        self.call(token, |mirrored| {
            mirrored.base = Some((position, list));
            mirrored.events.clear();
            mirrored.rebuilds += 1;
            Ok(())
        })
        .await
    }

    async fn rewind(&self, token: FencingToken, to: Position) -> Result<(), ConsumerError> {
        self.call(token, |mirrored| {
            let undone = mirrored.events.extract_if(.., |(position, _)| *position > to);
            mirrored.undone.extend(undone.map(|(_, number)| number));
            Ok(())
        })
        .await
    }
}

/// Replaces the group by a new one in this directory, from the backup if there is one.
async fn found(
    world: &World,
    ids: &'static [u64],
    mirror: &Mirror,
    dir: &'static str,
    backup: Option<&'static str>,
) -> Cluster<Node<Numbers>> {
    for machine in world.machines() {
        machine.stop().await;
        machine.uninstall();
    }
    let members: Vec<_> = ids.iter().map(|id| (*id, world.machine(*id).address())).collect();
    for id in ids {
        let members = members.clone();
        let mirror = mirror.clone();
        let machine = world.machine(*id);
        world.machine(*id).install(move |builder| {
            let mut builder = builder.members(members.clone()).data_dir(dir);
            if let Some(backup) = backup {
                builder = builder.found_from_backup(backup);
            }
            let mirror = mirror.clone();
            let machine = machine.clone();
            async move {
                let outbox = Outbox::with_capacity(CAPACITY);
                let numbers = Numbers { list: vec![0], outbox, ignores_acknowledgements: false };
                let node = builder.start(numbers).await?;
                drop(machine.spawn(relay(node.clone(), mirror)));
                Ok(node)
            }
        });
    }
    world.settle().await;
    world.cluster()
}

/// Waits until the mirror equals the state, and returns the list.
async fn delivered(node: &Node<Numbers>, mirror: &Mirror) -> Vec<u64> {
    node.wait_for(|numbers| numbers.outbox.is_empty()).await.expect("serves");
    let list = node.read(|numbers| numbers.list.clone()).await.expect("serves");
    for _ in 0..200 {
        if mirror.lock().list().as_ref() != Some(&list) {
            sleep(Duration::from_millis(100)).await;
        }
    }
    assert_eq!(mirror.lock().list().as_ref(), Some(&list));
    list
}

async fn add(node: &Node<Numbers>, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        assert_eq!(node.execute(Command::Add(number)).await, Ok(Ok(())));
    }
}

#[test]
fn each_event_arrives_once_through_faults_and_a_restore() {
    World::search(0..2, async |world| {
        let mirror = Mirror::default();
        let nodes = found(&world, &[1, 2, 3], &mirror, "/first", None).await;
        delivered(&nodes.get(1).await, &mirror).await;
        let is_over = AtomicBool::new(false);
        let faults = async {
            world.faults(Fault::ALL, Duration::from_secs(8)).await;
            world.settle().await;
            is_over.store(true, Relaxed);
        };
        let writes = async {
            for number in (1..).take_while(|_| !is_over.load(Relaxed)) {
                drop(nodes.get(1).await.execute(Command::Add(number)).await);
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::join!(faults, writes);
        let node = nodes.get(1).await;
        delivered(&node, &mirror).await;

        mirror.lock().is_down = true;
        add(&node, 1000..1000 + CAPACITY).await;
        assert_eq!(node.execute(Command::Add(0)).await, Ok(Err(OutboxFull)));
        node.backup("/backup").await.expect("written");
        mirror.lock().is_down = false;
        let saved = delivered(&node, &mirror).await;
        add(&node, [2000, 2001]).await;
        delivered(&node, &mirror).await;

        // The new events get the numbers of the undone ones before the consumer returns.
        mirror.lock().is_down = true;
        let node = found(&world, &[1], &mirror, "/second", Some("/backup")).await.get(1).await;
        let full = node.read(|numbers| numbers.outbox.last()).await.expect("serves");
        node.execute(Command::Delivered(full)).await.expect("executed").expect("not refused");
        add(&node, [3000, 3001, 3002]).await;
        mirror.lock().is_down = false;
        assert_eq!(delivered(&node, &mirror).await, [saved, vec![3000, 3001, 3002]].concat());
        let mirrored = mirror.lock();
        assert_eq!((&mirrored.undone[..], mirrored.rebuilds), (&[2000, 2001][..], 1));
    });
}

#[test]
fn a_consumer_is_rebuilt_after_a_loss_and_after_the_restore_of_any_backup() {
    World::run(0, async |world| {
        let mirror = Mirror::default();
        let node = found(&world, &[1], &Mirror::default(), "/foreign", None).await.get(1).await;
        add(&node, [7, 8]).await;
        node.wait_for(|numbers| numbers.outbox.is_empty()).await.expect("serves");
        node.backup("/foreign.backup").await.expect("written");

        let node = found(&world, &[1], &mirror, "/first", None).await.get(1).await;
        add(&node, [1]).await;
        node.backup("/early.backup").await.expect("written");
        add(&node, [2]).await;
        delivered(&node, &mirror).await;
        node.backup("/late.backup").await.expect("written");
        *mirror.lock() = Mirrored::default();
        assert_eq!(delivered(&node, &mirror).await, [0, 1, 2], "an idle relay notices the loss");

        for (dir, backup, list) in [
            ("/second", "/foreign.backup", &[0, 7, 8][..]),
            ("/third", "/early.backup", &[0, 1]),
            ("/fourth", "/late.backup", &[0, 1, 2]),
        ] {
            let node = found(&world, &[1], &mirror, dir, Some(backup)).await.get(1).await;
            assert_eq!(delivered(&node, &mirror).await, list);
        }
    });
}

#[test]
fn a_mistake_of_the_consumer_or_of_apply_is_logged_and_loses_no_event() {
    World::run(0, async |world| {
        let mirror = Mirror::default();
        let node = found(&world, &[1], &mirror, "/first", None).await.get(1).await;
        delivered(&node, &mirror).await;
        let is_logged = |advice| world.timeline().iter().any(|line| line.contains(advice));
        mirror.lock().drops_events = true;
        add(&node, [1]).await;
        sleep(Duration::from_secs(2)).await;
        assert!(is_logged("store the position in the same transaction"));
        assert_eq!(node.read(|numbers| numbers.outbox.len()).await, Ok(1));

        node.execute(Command::IgnoreAcknowledgements).await.expect("executed").expect("done");
        mirror.lock().drops_events = false;
        let before = node.status().last;
        sleep(Duration::from_secs(20)).await;
        assert!(is_logged("call Outbox::acknowledge"));
        assert!(node.status().last.0 - before.0 < 50, "the relay floods the log");
    });
}

#[test]
fn a_release_that_adds_an_empty_outbox_agrees_with_the_release_before_it() {
    #[derive(Default, Serialize, Deserialize)]
    struct Before {
        sum: u64,
    }

    #[derive(Default, Serialize, Deserialize)]
    struct After {
        sum: u64,
        #[serde(default)]
        outbox: Outbox<u64>,
    }

    impl App for Before {
        type Command = u64;
        type Response = ();

        fn apply(&mut self, _: &Context, amount: u64) {
            self.sum += amount;
        }
    }

    impl App for After {
        const VERSION: u32 = 2;
        type Command = u64;
        type Response = ();

        fn apply(&mut self, _: &Context, amount: u64) {
            self.sum += amount;
        }
    }

    simulate(async {
        let site = Site::new(3);
        let old = |id| site.founder(id).start(Before::default());
        let (one, _two, three) = tokio::try_join!(old(1), old(2), old(3)).expect("they start");
        one.execute(1).await.expect("executed");
        three.shutdown().await;
        let three = site.founder(3).start(After::default()).await.expect("starts");
        three.execute(2).await.expect("executed");
        sleep(Duration::from_secs(15)).await;
        assert_eq!(three.read(|after| after.sum).await, Ok(3));
    });
}
