//! Runs the outbox on simulated machines, through random faults and a restore.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use kontiki_testkit::world::{Cluster, Fault, World};
use tokio::time::sleep;

use super::*;

const BACKUP: &str = "/backup";

/// Runs the shard on these machines. With a backup, it gets a new directory.
async fn install(
    world: &World,
    ids: &'static [u64],
    consumer: &SharedConsumer,
    backup: Option<&'static str>,
) -> Cluster<Node<Shard>> {
    let members: Vec<_> = ids.iter().map(|id| (*id, world.machine(*id).address())).collect();
    for id in ids {
        let members = members.clone();
        let consumer = Arc::clone(consumer);
        let machine = world.machine(*id);
        world.machine(*id).install(move |builder| {
            let mut builder = builder.members(members.clone());
            if let Some(backup) = backup {
                builder = builder.data_dir("/restored").found_from_backup(backup);
            }
            let consumer = Arc::clone(&consumer);
            let machine = machine.clone();
            async move {
                let node = builder.start(Shard::default()).await?;
                drop(machine.spawn(relay(node.clone(), consumer)));
                Ok(node)
            }
        });
    }
    world.settle().await;
    world.cluster()
}

/// Puts photos with ascending names during faults. The consumer must then have each photo of the shard once,
/// and in order. Returns their names.
async fn round(
    world: &World,
    nodes: &Cluster<Node<Shard>>,
    consumer: &SharedConsumer,
    prefix: &str,
) -> Vec<String> {
    let is_over = AtomicBool::new(false);
    let faults = async {
        world.faults(Fault::ALL, Duration::from_secs(8)).await;
        world.settle().await;
        is_over.store(true, Relaxed);
    };
    let writes = async {
        let mut acknowledged = Vec::new();
        for number in 0.. {
            let name = format!("{prefix}{number:04}");
            if execute(&nodes.get(1).await, photo(&name, 1)).await.is_ok() {
                acknowledged.push(name);
                if is_over.load(Relaxed) {
                    break;
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
        acknowledged
    };
    let ((), acknowledged) = tokio::join!(faults, writes);
    let node = nodes.get(1).await;
    node.wait_for(|shard| shard.outbox.count() == 0).await.expect("delivered");
    let stored = node.read(|shard| shard.list("photos", "")).await.expect("serves");
    assert!(acknowledged.iter().all(|name| stored.contains(name)));
    assert_eq!(names(&consumer.lock().await.events), stored);
    stored
}

#[test]
fn each_change_arrives_once_through_faults_and_a_restore() {
    World::search(0..2, async |world| {
        let consumer = SharedConsumer::default();
        let nodes = install(&world, &[1, 2, 3], &consumer, None).await;
        let saved = round(&world, &nodes, &consumer, "a").await.len() + OUTBOX_MAX as usize;

        // The consumer is down, so the backup has a full outbox.
        let down = consumer.lock().await;
        let node = nodes.get(1).await;
        for number in 0..OUTBOX_MAX {
            execute(&node, photo(&format!("b{number:04}"), 1)).await.expect("room");
        }
        assert_eq!(node.execute(photo("refused", 1)).await, Ok(Err(OutboxFull)));
        node.backup(BACKUP).await.expect("written");
        drop((down, node));
        let before = round(&world, &nodes, &consumer, "c").await;
        assert!(consumer.lock().await.undone.is_empty());

        for machine in world.machines() {
            machine.stop().await;
            machine.uninstall();
        }
        let nodes = install(&world, &[1], &consumer, Some(BACKUP)).await;
        round(&world, &nodes, &consumer, "d").await;
        assert_eq!(names(&consumer.lock().await.undone), before[saved..]);
    });
}

#[test]
fn a_consumer_that_was_down_is_not_misled_by_numbers_that_repeat() {
    let history = |terms: &[u64]| {
        let mut shard = Shard::default();
        for term in terms {
            let mut context = Context::default();
            context.term.0 = *term;
            shard.apply(&context, photo(&term.to_string(), 1)).expect("room");
        }
        shard
    };
    let deliver = |shard: &Shard, consumer: &mut Consumer<Change>, token| {
        let page = shard.outbox.page(&shard.tables, consumer.resume(token)?);
        consumer.receive(token, page)
    };
    let old = history(&[1, 2]);
    let mut restored = history(&[1, 8, 9]);
    let consumer = &mut Consumer::default();
    assert_eq!(deliver(&old, consumer, 2), Ok(Some((2, 2))));
    assert_eq!(deliver(&restored, consumer, 9), Ok(None));
    assert_eq!(deliver(&restored, consumer, 9), Ok(Some((9, 3))));
    assert!(deliver(&old, consumer, 2).is_err(), "the old leader is fenced");
    assert_eq!(names(&consumer.events), ["1", "8", "9"]);
    assert_eq!(names(&consumer.undone), ["2"]);

    restored.outbox.remove::<Change>(&mut restored.tables, 1);
    assert!(deliver(&restored, &mut Consumer::default(), 9).is_err(), "a gap is an error");
}
