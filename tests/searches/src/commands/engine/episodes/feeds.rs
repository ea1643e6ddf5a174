//! An outbox whose relay runs through faults.

use kontiki::outbox::{OutboxFull, relay};
use kontiki::{GroupId, Node, Retry};
use kontiki_platform::JoinSet;
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::Episode;
use crate::commands::engine::cluster::{PATIENCE, host_of, retry, within};
use crate::commands::engine::plan::SECOND;
use crate::commands::engine::service::feed::{CAPACITY, Command, Feed, KIND, Mirror};
use crate::commands::engine::service::{attempt, on};

/// Adds numbers under faults, and then while the consumer is down. The consumer must get each once and in
/// order, and is rebuilt only when it is new, or has the position of another history.
pub(super) async fn deliver(episode: &Episode) {
    let group = episode.next_group();
    episode.doom(group);
    let machines = [&episode.machine, &episode.others[0], &episode.others[1]];
    let hosts = machines.map(host_of);
    let created = attempt!(machines[0], |server| server.host().create(group, hosts, KIND).await);
    created.expect("there is no fault");
    let mirror = Mirror::default();
    let mut relays = JoinSet::new();
    for machine in machines {
        relays.spawn(keep_relaying(machine.clone(), group, mirror.clone()));
    }
    let add = async |number| add(episode, &machines, group, number).await;
    let expect = async |count: u64, rebuilds| {
        let node = open(machines[0], group).await;
        let delivering = async {
            node.wait_for(|feed| feed.outbox.is_empty()).await.expect("it serves");
            let last = retry(async || {
                node.read(|feed| feed.outbox.last()).await.map_err(|error| error.to_string())
            })
            .await;
            while mirror.lock().position != Some(last) {
                sleep(SECOND / 10).await;
            }
        };
        within(PATIENCE, "the delivery of an outbox", delivering).await;
        let mirrored = mirror.lock();
        assert_eq!(mirrored.numbers, Vec::from_iter(0..count), "the consumer has other events");
        assert_eq!(mirrored.rebuilds, rebuilds, "the number of rebuilds");
    };
    expect(0, 1).await;

    let adding = async {
        for number in 0..30 {
            while add(number).await.is_err() {
                sleep(SECOND / 2).await;
            }
            episode.pause(300).await;
        }
    };
    tokio::join!(biased; within(2 * PATIENCE, "calls with keys", adding), episode.suffer());
    episode.world.settle().await;
    expect(30, 1).await;

    mirror.lock().is_down = true;
    let refused = 30 + CAPACITY;
    for number in 30..refused {
        assert_eq!(add(number).await, Ok(()), "an outbox refuses an event below its capacity");
    }
    assert_eq!(add(refused).await, Err(OutboxFull), "an outbox has no limit");
    mirror.lock().is_down = false;
    expect(refused, 1).await;

    // The restore of a wrong backup leaves a consumer with a number that the outbox knows too.
    mirror.lock().position.as_mut().expect("it has data").check ^= 1;
    mirror.lock().numbers.clear();
    assert_eq!(add(refused).await, Ok(()), "a refusal has used up its key");
    expect(refused + 1, 2).await;
}

/// Runs the relay in each process of a machine.
async fn keep_relaying(machine: Machine, group: GroupId, mirror: Mirror) {
    loop {
        let mirror = mirror.clone();
        on!(machine, |server| Some(relay(server.host().open(group).await.ok()?, mirror).await));
        sleep(SECOND / 2).await;
    }
}

async fn open(machine: &Machine, group: GroupId) -> Node<Feed> {
    retry(async || attempt!(machine, |server| server.host().open::<Feed>(group).await)).await
}

/// Repeats a command with a key on any machine, until it has a response.
async fn add(
    episode: &Episode,
    machines: &[&Machine],
    group: GroupId,
    number: u64,
) -> Result<(), OutboxFull> {
    loop {
        let outcome = on!(episode.pick(machines), |server| {
            let node = server.host().open::<Feed>(group).await.ok()?;
            Some(node.execute_with_key(number.to_be_bytes(), Command::Add(number)).await)
        });
        match outcome.flatten() {
            Some(Ok(response)) => return response,
            Some(Err(error)) => assert_ne!(error.retry(), Retry::Never, "{error}"),
            None => {}
        }
        sleep(SECOND / 2).await;
    }
}
