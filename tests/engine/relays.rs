//! The guards and the figures of a relay: a second relay, a wrong event, a refusal, and a consumer that lags.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kontiki::outbox::{
    Consumer, ConsumerError, Gap, Outbox, OutboxFull, Page, Position, Review, relay,
};
use kontiki::status::FencingToken;
use kontiki::{App, Context, Node, NodeId};
use kontiki_testkit::world::{Cluster, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Has one outbox for each of two consumers.
#[derive(Default, Serialize, Deserialize)]
struct Shop<const FEE: u64> {
    prices: Vec<u64>,
    outboxes: [Outbox<u64>; 2],
}

#[derive(Serialize, Deserialize)]
enum Command {
    Sell(u64),
    /// Adds an event to the first outbox, which then keeps only three.
    Force,
    Delivered(usize, Position),
}

impl<const FEE: u64> App for Shop<FEE> {
    type Command = Command;
    type Response = Result<(), OutboxFull>;

    fn apply(&mut self, context: &Context, command: Command) -> Self::Response {
        match command {
            Command::Sell(price) => {
                self.outboxes[0].push(context, price + FEE)?;
                self.outboxes[1].force_push(context, price + FEE);
                self.prices.push(price + FEE);
            }
            Command::Force => {
                self.outboxes[0].set_capacity(3);
                self.outboxes[0].force_push(context, 0);
            }
            Command::Delivered(outbox, position) => self.outboxes[outbox].acknowledge(position),
        }
        Ok(())
    }
}

/// The consumer of one of the outboxes.
#[derive(Clone, Default)]
struct Ledger<const OUTBOX: usize>(Arc<Mutex<Rows>>);

#[derive(Clone, Debug, Default, PartialEq)]
struct Rows {
    name: &'static str,
    token: u64,
    position: Option<Position>,
    prices: Vec<u64>,
    rebuilds: usize,
    rebuild_time: Duration,
    is_down: bool,
    /// The group and the reason of each review. A strict ledger refuses all that have a reason.
    reviews: Vec<(u64, Option<Gap>)>,
    is_strict: bool,
}

impl<const OUTBOX: usize> Ledger<OUTBOX> {
    fn named(name: &'static str) -> Self {
        Self(Arc::new(Mutex::new(Rows { name, ..Rows::default() })))
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().expect("not poisoned")
    }

    fn begin(&self, token: FencingToken) -> Result<MutexGuard<'_, Rows>, ConsumerError> {
        let mut rows = self.rows();
        if rows.is_down || token.0 < rows.token {
            return Err("refused".into());
        }
        rows.token = token.0;
        Ok(rows)
    }

    fn contents(&self) -> (Vec<u64>, usize) {
        let rows = self.rows();
        (rows.prices.clone(), rows.rebuilds)
    }
}

impl<const FEE: u64, const OUTBOX: usize> Consumer<Shop<FEE>> for Ledger<OUTBOX> {
    type Event = u64;
    type Contents = Vec<u64>;

    fn outbox(shop: &Shop<FEE>) -> &Outbox<u64> {
        &shop.outboxes[OUTBOX]
    }

    fn acknowledgement(position: Position) -> Command {
        Command::Delivered(OUTBOX, position)
    }

    fn contents(shop: &Shop<FEE>) -> Vec<u64> {
        shop.prices.clone()
    }

    fn name(&self) -> String {
        self.rows().name.into()
    }

    async fn approve(&self, review: &Review) -> Result<(), ConsumerError> {
        let mut rows = self.rows();
        let reason = rows.position.and_then(|position| review.reason(position));
        rows.reviews.push((review.group(), reason));
        reason.filter(|_| rows.is_strict).map_or(Ok(()), |reason| Err(reason.into()))
    }

    async fn resume(&self, token: FencingToken) -> Result<Option<Position>, ConsumerError> {
        Ok(self.begin(token)?.position)
    }

    async fn receive(&self, token: FencingToken, page: Page<u64>) -> Result<(), ConsumerError> {
        let mut rows = self.begin(token)?;
        if rows.position != Some(page.after) {
            return Err("the page does not continue the ledger".into());
        }
        rows.position = Some(page.last());
        rows.prices.extend(page.events.into_iter().map(|(_, price)| price));
        Ok(())
    }

    async fn rebuild(
        &self,
        token: FencingToken,
        position: Position,
        prices: Vec<u64>,
    ) -> Result<(), ConsumerError> {
        let time = self.rows().rebuild_time;
        sleep(time).await;
        let mut rows = self.begin(token)?;
        rows.position = Some(position);
        rows.prices = prices;
        rows.rebuilds += 1;
        Ok(())
    }
}

/// Starts three nodes with a relay each, of which the third may add a fee. Lets one of them lead.
async fn start<const FEE: u64>(
    world: &World,
    ledger: &Ledger<0>,
    leader: u64,
) -> Cluster<Node<Shop<0>>> {
    fn install<const FEE: u64>(world: &World, id: u64, ledger: Ledger<0>) {
        let members = [1, 2, 3].map(|id| (id, world.machine(id).address()));
        let machine = world.machine(id);
        world.machine(id).install(move |builder| {
            let starting = builder.members(members.clone()).start(Shop::<FEE>::default());
            let ledger = ledger.clone();
            let machine = machine.clone();
            async move {
                let node = starting.await?;
                drop(machine.spawn(relay(node.clone(), ledger)));
                Ok(node)
            }
        });
    }
    install::<0>(world, 1, ledger.clone());
    install::<0>(world, 2, ledger.clone());
    install::<FEE>(world, 3, ledger.clone());
    world.settle().await;
    let nodes = world.cluster::<Node<Shop<0>>>();
    nodes.get(1).await.transfer_leadership(NodeId::new(leader)).await.expect("transferred");
    sleep(5 * SECOND).await;
    nodes
}

async fn sell(node: &Node<Shop<0>>, price: u64) {
    assert_eq!(node.execute(Command::Sell(price)).await, Ok(Ok(())));
}

fn metric(node: &Node<Shop<0>>, name: &str, consumer: &str) -> f64 {
    let page = node.metrics();
    let start = format!("kontiki_{name}{{consumer=\"{consumer}\"}} ");
    page.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).expect("the page has it")
}

/// Returns the metrics of a new node that has a relay.
pub(crate) async fn page_with_relay(dir: &std::path::Path) -> String {
    let node = Node::builder(1).data_dir(dir).start(Shop::<0>::default()).await.expect("starts");
    let _relay = relay(node.clone(), Ledger::<0>::named("ledger"));
    node.metrics()
}

#[test]
fn a_second_relay_on_an_outbox_is_refused_and_one_on_another_outbox_is_not() {
    World::run(0, async |world| {
        let plan = Ledger::named("plan");
        let node = start::<0>(&world, &plan, 1).await.get(1).await;
        let rival = Ledger::<0>::named("rival");
        let mailer = Ledger::<1>::named("mailer");
        drop(world.machine(1).spawn(relay(node.clone(), rival.clone())));
        drop(world.machine(1).spawn(relay(node.clone(), mailer.clone())));
        sleep(SECOND).await;
        plan.rows().is_down = true;
        for price in 1..=3 {
            sell(&node, price).await;
        }
        sleep(10 * SECOND).await;
        plan.rows().is_down = false;
        sleep(10 * SECOND).await;
        assert_eq!([plan.contents(), mailer.contents()], [(vec![1, 2, 3], 1), (vec![1, 2, 3], 1)]);
        assert_eq!(*rival.rows(), Rows { name: "rival", ..Rows::default() });
        assert!(metric(&node, "relay_failures_total", "rival") > 0.0);
        assert!(world.timeline().iter().any(|line| line.contains("an outbox of its own")));
    });
}

#[test]
fn the_first_consumer_keeps_its_outbox_on_a_node_that_starts_the_other_one_first() {
    World::run(0, async |world| {
        let nodes = world.start(2, |builder| builder.start(Shop::<0>::default())).await;
        nodes.get(1).await.transfer_leadership(NodeId::new(1)).await.expect("transferred");
        let ledgers = [Ledger::<0>::named("plan"), Ledger::named("rival")];
        for (id, order) in [(1, [0, 1]), (2, [1, 0])] {
            let node = nodes.get(id).await;
            let relays = order.map(|at| relay(node.clone(), ledgers[at].clone()));
            drop(relays.map(|relay| world.machine(id).spawn(relay)));
        }
        for id in [1, 2] {
            nodes.get(id).await.transfer_leadership(NodeId::new(id)).await.expect("transferred");
            sell(&nodes.get(id).await, id).await;
            sleep(SECOND).await;
        }
        assert_eq!(ledgers.each_ref().map(Ledger::contents), [(vec![1, 2], 1), (vec![], 0)]);
    });
}

#[test]
fn two_groups_with_the_same_settings_have_different_ids() {
    World::run(0, async |world| {
        let ledger = Ledger::<0>::named("ledger");
        for machine in [1, 2].map(|id| world.machine(id)) {
            let starting = machine.spawn(machine.builder(1).start(Shop::<0>::default()));
            drop(
                machine
                    .spawn(relay(starting.await.expect("runs").expect("starts"), ledger.clone())),
            );
            sleep(SECOND).await;
        }
        let reviews = ledger.rows().reviews.clone();
        assert!(matches!(reviews[..], [(one, _), (other, _)] if one != other), "{reviews:?}");
    });
}

#[test]
fn the_outbox_keeps_up_with_a_stream() {
    World::run(0, async |world| {
        let ledger = Ledger::named("ledger");
        let node = start::<0>(&world, &ledger, 1).await.get(1).await;
        let outcomes = node.execute_stream(stream::iter(0..30_000).map(Command::Sell));
        assert!(outcomes.all(async |outcome| outcome == Ok(Ok(()))).await);
        sleep(SECOND).await;
        assert_eq!(ledger.contents(), (Vec::from_iter(0..30_000), 1));
    });
}

#[test]
fn a_consumer_is_rebuilt_once_if_a_diverged_node_has_led_and_not_if_it_has_followed() {
    for (leader, rebuilds) in [(3, 2), (1, 1)] {
        World::search(0..2, async |world| {
            let ledger = Ledger::named("ledger");
            let nodes = start::<7>(&world, &ledger, leader).await;
            // Lets the group confirm the third node, in case it has won the first election.
            nodes
                .get(1)
                .await
                .execute(Command::Delivered(0, Position::default()))
                .await
                .expect("executed")
                .expect("done");
            sleep(5 * SECOND).await;
            sell(&nodes.get(1).await, 100).await;
            sleep(30 * SECOND).await;
            assert_eq!(ledger.contents(), (vec![100], rebuilds));
            for id in [2, 1] {
                nodes.get(1).await.transfer_leadership(NodeId::new(id)).await.expect("transferred");
                sleep(5 * SECOND).await;
            }
            assert_eq!(ledger.contents(), (vec![100], rebuilds));
        });
    }
}

#[test]
fn a_forced_state_rebuilds_the_consumer_unless_it_is_the_state_of_its_relay() {
    World::run(0, async |world| {
        let ledger = Ledger::named("ledger");
        let nodes = start::<0>(&world, &ledger, 1).await;
        sell(&nodes.get(1).await, 100).await;
        for (forced, rebuilds) in [(1, 1), (2, 2)] {
            sleep(5 * SECOND).await;
            nodes.get(forced).await.force_state().await.expect("forced");
            sleep(30 * SECOND).await;
            assert_eq!(ledger.contents(), (vec![100], rebuilds));
        }
        assert!(ledger.rows().reviews.iter().any(|(_, reason)| *reason == Some(Gap::Doubted)));
    });
}

#[test]
fn rebuilds_that_are_overtaken_become_rare_and_end_with_the_load() {
    World::run(0, async |world| {
        let ledger = Ledger::named("ledger");
        let node = start::<0>(&world, &ledger, 1).await.get(1).await;
        *ledger.rows() = Rows { name: "ledger", rebuild_time: SECOND, ..Rows::default() };
        for _ in 0..1200 {
            node.execute(Command::Force).await.expect("executed").expect("done");
            sleep(SECOND / 10).await;
        }
        assert!((3..=8).contains(&ledger.rows().rebuilds), "{:?}", ledger.rows());
        assert!(world.timeline().iter().any(|line| line.contains("raise the capacity")));
        sleep(70 * SECOND).await;
        let last = node.read(|shop| shop.outboxes[0].last()).await.expect("read");
        assert_eq!(ledger.rows().position, Some(last));
    });
}

#[test]
fn a_consumer_that_refuses_a_rehearsed_restore_keeps_its_data_and_its_token() {
    World::run(0, async |world| {
        let ledger = Ledger::named("ledger");
        let node = start::<0>(&world, &ledger, 1).await.get(1).await;
        node.backup("/backup").await.expect("written");
        sell(&node, 100).await;
        sleep(SECOND).await;
        ledger.rows().is_strict = true;
        let before = ledger.rows().clone();

        let machine = world.machine(4);
        let files = world.machine(1).disk().files().into_iter();
        files
            .filter(|(path, _)| path.ends_with("backup"))
            .for_each(|(path, bytes)| machine.disk().put_file(&path, &bytes));
        let builder =
            machine.builder(1).members([(1, machine.address())]).found_from_backup("/backup");
        let rehearsal = machine
            .spawn(builder.start(Shop::<0>::default()))
            .await
            .expect("runs")
            .expect("starts");
        drop(machine.spawn(relay(rehearsal, ledger.clone())));
        sleep(10 * SECOND).await;
        let after = ledger.rows().clone();
        let (group, reason) = *after.reviews.last().expect("reviewed");
        assert_eq!(reason, Some(Gap::Undone(Position::default())));
        assert!(
            before.reviews.iter().all(|(real, _)| *real == before.reviews[0].0 && *real != group)
        );
        assert_eq!(Rows { reviews: before.reviews.clone(), ..after }, before);
        sell(&node, 200).await;
        sleep(SECOND).await;
        assert_eq!(ledger.contents(), (vec![100, 200], 1));
    });
}

#[test]
fn the_metrics_of_each_node_show_a_stuck_relay() {
    World::run(0, async |world| {
        let ledger = Ledger::named("ledger");
        let nodes = start::<0>(&world, &ledger, 1).await;
        let [leader, follower] = [nodes.get(1).await, nodes.get(2).await];
        ledger.rows().is_down = true;
        for price in [1, 2] {
            sell(&leader, price).await;
            sleep(30 * SECOND).await;
        }
        let figures = |node| {
            ["outbox_events", "outbox_remaining_events", "outbox_age_seconds"]
                .map(|name| (metric(node, name, "ledger") + 1.0).floor() as u64 / 2 * 2)
        };
        assert_eq!([figures(&leader), figures(&follower)], [[2, 99_998, 60]; 2]);
        assert!(metric(&leader, "relay_failures_total", "ledger") > 10.0);
        let rebuilds = metric(&leader, "relay_rebuilds_total", "ledger");
        *ledger.rows() = Rows { name: "ledger", ..Rows::default() };
        sleep(10 * SECOND).await;
        assert_eq!(figures(&follower), [0, 100_000, 0]);
        assert_eq!(metric(&leader, "relay_rebuilds_total", "ledger"), rebuilds + 1.0);
    });
}
