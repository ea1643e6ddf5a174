//! The settings of the nodes in a random run. In most runs, a node draws new ones at each start, as during
//! a rollout.

use core::time::Duration;

use kontiki_core::{Config, Lease, NodeId};

use crate::cluster::Dice;

/// The longest election timeout of any node.
pub(super) const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(1);

/// The range of the settings in one run.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    /// The seed from which all nodes draw, if they have the same settings.
    common_seed: Option<u64>,
    /// The share of the starts with PreVote, per thousand.
    pre_vote: u64,
    /// The share of the starts with CheckQuorum, per thousand.
    check_quorum: u64,
    /// The largest rate error of a clock, if nodes may use leases.
    pub(super) clock_error_ppm: Option<u32>,
}

impl Settings {
    pub(super) fn new(dice: &mut Dice) -> Self {
        Self {
            common_seed: dice.chance(300).then(|| dice.any()),
            pre_vote: dice.pick(&[0, 500, 1000, 1000, 1000]),
            check_quorum: dice.pick(&[0, 500, 1000, 1000, 1000, 1000]),
            clock_error_ppm: dice.chance(400).then(|| dice.pick(&[0, 500, 100_000, 100_000])),
        }
    }

    pub(super) fn has_leases(self) -> bool {
        self.clock_error_ppm.is_some()
    }

    pub(super) fn all_pre_vote(self) -> bool {
        self.pre_vote == 1000
    }

    /// Returns whether all nodes use PreVote and CheckQuorum. Otherwise a node that is removed or badly
    /// connected can depose each leader (thesis §4.2.3).
    pub(super) fn protect_leaders(self) -> bool {
        self.all_pre_vote() && self.check_quorum == 1000
    }

    /// Returns the settings for one start of a node.
    pub(super) fn draw(self, id: NodeId, dice: &mut Dice) -> Config {
        let dice = &mut Dice::new(self.common_seed.unwrap_or_else(|| dice.any()));
        let mut config = Config::new(id);
        config.election_timeout = ELECTION_TIMEOUT_MAX / dice.pick(&[1, 1, 2, 4]);
        config.heartbeat_interval = config.election_timeout / 10;
        config.pre_vote = dice.chance(self.pre_vote);
        config.check_quorum = dice.chance(self.check_quorum);
        config.forward_proposals = dice.chance(800);
        config.commit_notice_delay = Duration::from_millis(dice.pick(&[0, 0, 2, 60]));
        config.log_retention_bytes = dice.pick(&[0, 0, 80, 300, 1500]);
        config.disk_stall_timeout = Duration::from_millis(dice.pick(&[300, 3000]));
        if config.check_quorum && dice.chance(800) {
            let margin = config.election_timeout / 10 * dice.pick(&[0, 0, 1, 6]);
            config.lease = self.clock_error_ppm.map(|ppm| Lease { clock_error_ppm: ppm, margin });
        }
        if dice.chance(600) {
            // Use very small limits, so that the run reaches them.
            config.append_bytes_max = dice.pick(&[1, 150, 400, 1 << 20]);
            config.inflight_appends_max = dice.pick(&[1, 2, 5, 256]);
            config.inflight_bytes_max = dice.pick(&[1, 300, 1000, 16 << 20]);
            config.uncommitted_bytes_max = dice.pick(&[1, 500, 3000, 64 << 20]);
            config.recent_bytes_max = dice.pick(&[1, 100, 500, 32 << 20]);
            config.entry_bytes_max = dice.pick(&[6, 1 << 20]);
        }
        config
    }
}
