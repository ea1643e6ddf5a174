//! The load: calls at random times, from inside and outside the cluster. Any of them may fail.

use std::sync::Arc;
use std::time::Duration;

use kontiki::GroupId;
use kontiki_platform::JoinSet;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::calls::{Method, Via};
use super::cluster::Cluster;
use super::plan::SECOND;
use super::service::{Command, EMPTY_LIST, KEYS};

#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) mix: Mix,
    /// The longest pause between two calls.
    pub(super) pause_ms: u64,
    /// `None` for all groups.
    pub(super) group: Option<GroupId>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Mix {
    Everything,
    Appends,
    /// Reads and writes that change no list, so that they stay cheap.
    Steady {
        writes_per_mille: u64,
        bytes: u64,
    },
    /// Batches that are too large for one message.
    Batches,
    /// Writes all over a large table.
    Scattered,
}

impl Cluster {
    /// Begins calls until the result is dropped. Those in flight then run to their end.
    pub(super) fn start(&self, load: Load) -> JoinSet<()> {
        self.world.note(format_args!("{load:?} begins"));
        let calls_max = if let Mix::Steady { .. } = load.mix { 200 } else { 12 };
        let permits = Arc::new(Semaphore::new(calls_max));
        let this = self.clone();
        JoinSet::from_iter([async move {
            while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
                this.pause(load.pause_ms).await;
                let group = load.group.unwrap_or_else(|| this.pick(this.groups()));
                let cluster = this.clone();
                this.begin(async move {
                    cluster.call(group, load.mix).await;
                    drop(permit);
                });
            }
        }])
    }

    pub(super) fn start_usual_load(&self) -> JoinSet<()> {
        self.start(Load {
            mix: Mix::Everything,
            pause_ms: self.pick([100, 200, 1500]),
            group: None,
        })
    }

    /// Starts a load of random weight on a group, and perhaps a light one on all groups.
    pub(super) fn start_steady_load(&self, group: GroupId) -> Vec<JoinSet<()>> {
        let writes_per_mille = self.pick([0, 0, 500, 1000]);
        let (pause_ms, bytes) = self.pick([(10, 0), (10, 0), (60, 0), (80, 30_000), (800, 0)]);
        let mix = Mix::Steady { writes_per_mille, bytes };
        let mut loads = vec![self.start(Load { mix, pause_ms, group: Some(group) })];
        if self.chance(400) {
            let mix = Mix::Steady { writes_per_mille, bytes: 0 };
            loads.push(self.start(Load { mix, pause_ms: 20, group: None }));
        }
        loads
    }

    /// Executes commands with one call, or with a caller for each, of which some give up.
    pub(super) async fn call_together(&self, via: Via, group: GroupId, commands: Vec<Command>) {
        if self.chance(500) {
            let method = self.pick([Method::List, Method::Stream(Duration::ZERO)]);
            return drop(self.execute_all(via, group, method, commands).await);
        }
        let mut callers = JoinSet::new();
        for command in commands {
            let patience = self.pick([SECOND / 1000, SECOND / 10, Duration::MAX, Duration::MAX]);
            let cluster = self.clone();
            let via = via.clone();
            callers.spawn(
                async move { timeout(patience, cluster.execute(via, group, command)).await },
            );
        }
        while callers.join_next().await.is_some() {}
    }

    async fn call(&self, group: GroupId, mix: Mix) {
        let via = self.any_way();
        let key = self.pick(KEYS);
        let command = match (mix, self.below(40)) {
            (Mix::Everything, 0) => Command::Panic(key),
            (Mix::Everything, 1) => {
                Command::Schedule { count: self.pick([1, 1, 1, 300]), after: SECOND }
            }
            (Mix::Everything, 2) => Command::Novelty,
            (Mix::Everything, 3..7) => Command::Read(key),
            (Mix::Everything, 7..19) => return drop(self.read(via, group, key).await),
            (Mix::Everything, 19) => {
                let Ok(seen) = self.read(via, group, 0).await else { return };
                return drop(timeout(2 * SECOND, self.wait_for_more(group, &seen)).await);
            }
            (Mix::Everything, 20..23) => Command::ballast(self.below(20_000)),
            (Mix::Everything, 23..26) => {
                let echoes = (0..self.pick([0, 0, 10, 100])).map(Command::Echo);
                let commands = echoes.chain([(); 2].map(|()| self.append(key))).collect();
                return self.call_together(via, group, commands).await;
            }
            (Mix::Everything | Mix::Appends, _) => self.append(key),
            (Mix::Steady { writes_per_mille, bytes }, _) if self.chance(writes_per_mille) => {
                Command::ballast(bytes)
            }
            (Mix::Steady { .. }, _) => return drop(self.read(via, group, EMPTY_LIST).await),
            (Mix::Batches, _) => {
                let bytes = self.pick([0, 900, 60_000]);
                let pair = |_| [Command::ballast(bytes), self.append(self.pick(KEYS))];
                let commands = (0..self.pick([2, 9])).flat_map(pair).collect();
                return self.call_together(via, group, commands).await;
            }
            (Mix::Scattered, _) => Command::Scatter,
        };
        drop(self.execute(via, group, command).await);
    }
}
