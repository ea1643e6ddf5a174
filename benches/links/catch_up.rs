//! One member catches up behind a slow link, on simulated machines with the default timeouts.

use std::time::Duration;

use bytes::Bytes;
use kontiki::{App, Context, NodeId};
use kontiki_testkit::world::World;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub bytes_per_second: u64,
    pub round_trip: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// The largest commands that are allowed, while the member runs.
    LargeCommands,
    /// A hundred commands, while the member restarts.
    SmallCommands,
    Snapshot,
}

#[derive(Debug)]
pub struct Ratios {
    /// The time of the catch-up, over the time that the link needs for the data.
    pub time: f64,
    /// The bytes that the leader has sent to the member, over the data.
    pub bytes: f64,
    pub elections: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Blobs(Vec<Bytes>);

impl App for Blobs {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, _: &Context, blob: Bytes) {
        self.0.push(blob);
    }
}

pub fn measure(link: Link, data: Data, bytes: u64) -> Ratios {
    World::run(0, async |world| {
        let retention = Duration::from_secs(if data == Data::Snapshot { 0 } else { 60 });
        let nodes =
            world.start(3, move |it| it.log_retention(retention).start(Blobs::default())).await;
        world.settle().await;
        let leader = nodes.get(1).await;
        leader.transfer_leadership(NodeId::new(1)).await.expect("all members run");
        for (from, to) in [(1, 3), (3, 1), (2, 3), (3, 2)] {
            world.network().throttle(from, to, link.bytes_per_second);
            world.network().delay(from, to, link.round_trip / 2);
        }
        sleep(Duration::from_secs(3)).await;

        let term = leader.status().leadership.term;
        let count = if data == Data::LargeCommands { bytes.div_ceil(8_000_000) } else { 100 };
        if data != Data::LargeCommands {
            world.machine(3).stop().await;
            sleep(link.round_trip).await;
        }
        let sent = world.network().bytes_sent(1, 3);
        for _ in 0..count {
            leader.execute(vec![7; (bytes / count) as usize].into()).await.expect("executed");
        }
        if data == Data::Snapshot {
            leader.snapshot().await.expect("written");
        }

        let began = world.elapsed();
        let needed = Duration::from_secs_f64(bytes as f64 / link.bytes_per_second as f64);
        world.machine(3).start().await.expect("starts");
        let mut applied = nodes.get(3).await.applied();
        timeout(10 * needed, applied.at_least(leader.status().committed))
            .await
            .expect("catches up");
        let time = (world.elapsed() - began).div_duration_f64(needed);
        sleep(Duration::from_secs(1)).await;
        Ratios {
            time,
            bytes: (world.network().bytes_sent(1, 3) - sent) as f64 / bytes as f64,
            elections: leader.status().leadership.term.0 - term.0,
        }
    })
}
