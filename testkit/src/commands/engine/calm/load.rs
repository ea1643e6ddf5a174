//! The load of a busy calm. Its calls may fail, and leave the lists as they are.

use std::time::Duration;

use kontiki::GroupId;
use kontiki_platform::JoinSet;
use kontiki_testkit::Dice;
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::{TIMEOUT, members};
use crate::commands::engine::service::{Command, on};
use crate::commands::engine::site::{Site, pick};

/// The shortest pause between two large commands, and between two calls of a group that only
/// accompanies the subject. It keeps a run cheap, and is still below the interval of heartbeats.
const COSTLY_PAUSE: Duration = Duration::from_millis(40);

#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    writes_per_mille: u64,
    /// The pause between two calls of a group.
    pause: Duration,
    command_bytes: u64,
    is_on_all_groups: bool,
}

impl Load {
    pub(super) fn choose(dice: &mut Dice) -> Self {
        Self {
            writes_per_mille: dice.pick(&[0, 0, 500, 1000]),
            pause: Duration::from_millis(dice.pick(&[5, 5, 30, 400])),
            command_bytes: dice.pick(&[0, 0, 30_000]),
            is_on_all_groups: dice.chance(300),
        }
    }

    /// Calls the subject, and perhaps all other groups, until the result is dropped.
    pub(super) async fn start(mut self, site: &Site, subject: GroupId) -> JoinSet<()> {
        if self.writes_per_mille > 0 && self.command_bytes > 0 {
            self.pause = self.pause.max(COSTLY_PAUSE);
        }
        site.world.note(format_args!("a busy calm begins in group {subject}: {self:?}"));
        let beside = Self { pause: self.pause.max(COSTLY_PAUSE), command_bytes: 0, ..self };
        let mut callers = JoinSet::new();
        for group in site.groups() {
            if group == subject || self.is_on_all_groups {
                let members = members(site, group).await;
                let machines = members.into_iter().map(|member| member.machine).collect();
                let load = if group == subject { self } else { beside };
                callers.spawn(load.call(group, machines, site.world.dice()));
            }
        }
        callers
    }

    /// Calls at a steady rate, however long the answers take.
    async fn call(self, group: GroupId, machines: Vec<Machine>, mut dice: Dice) {
        let mut calls = JoinSet::new();
        while let Some(machine) = pick(&mut dice, machines.clone()) {
            let is_write = dice.chance(self.writes_per_mille);
            calls.spawn(async move {
                on!(machine, |server| {
                    let Ok(node) = server.open(group).await else { return };
                    if is_write {
                        let command = Command::ballast(self.command_bytes);
                        drop(timeout(TIMEOUT, node.execute(command)).await);
                    } else {
                        drop(timeout(TIMEOUT, node.read(|_| ())).await);
                    }
                });
            });
            while calls.try_join_next().is_some() {}
            sleep(self.pause).await;
        }
    }
}
