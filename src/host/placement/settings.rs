//! The settings of *placement*, the rebalancer of a multi-Raft cluster: the replication factor,
//! this host's zone (failure domain), the silence after which a host's replicas are rebuilt
//! elsewhere, and the most moves in flight.
//!
//! The settings of the host that leads the root (the group of all hosts) decide the moves, so all
//! hosts need the same ones, except for the zone. A value outside its range fails the start.

use std::time::Duration;

use kontiki_core::Founding;
use kontiki_driver::host::planner::Rules;

use crate::error::StartError;

const ZONE_BYTES_MAX: usize = 64;
const MOVES_MAX: usize = 1000;

/// Lets the hosts choose where groups live, rebuild lost replicas, and stay balanced; see
/// [`Builder::placement`](crate::Builder::placement).
///
/// ```
/// let placement = kontiki::Placement::new(3).zone("eu-west-1a");
/// ```
///
/// Give all hosts the same settings, except for the zone. Those of the root's leader decide the moves.
#[doc(alias("rebalance", "balancer", "scheduler", "replication factor"))]
#[derive(Clone, Debug)]
#[must_use]
pub struct Placement {
    pub(super) rules: Rules,
    pub(super) zone: String,
    pub(super) gone_after: Duration,
}

impl Placement {
    /// Gives each group this many voters, from 1 to 15, as far as there are hosts. A higher number lets
    /// existing groups grow, but a lower one applies only to new groups.
    pub fn new(replicas: usize) -> Self {
        let rules = Rules { replicas, moves_max: 32 };
        Self { rules, zone: String::new(), gone_after: Duration::from_secs(300) }
    }

    /// Names the hosts that may fail together with this one, such as a rack, in at most 64 bytes. The
    /// replicas of each group and the votes in the root spread over the zones, and a group that one zone
    /// can stop is [at risk](crate::host::PlacementStatus::at_risk). By default there are no zones.
    #[doc(alias("rack", "failure domain", "locality"))]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = zone.into();
        self
    }

    /// Sets how long a host may be silent before its replicas are rebuilt elsewhere, and how long a
    /// replica may be down on a running host. Make it longer than a restart. The time begins again when
    /// the root gets another leader. 5 minutes by default, and at least an election timeout.
    #[doc(alias("down_time", "dead timeout"))]
    pub fn gone_after(mut self, silence: Duration) -> Self {
        self.gone_after = silence;
        self
    }

    /// Sets the most moves in flight in the whole cluster, from 1 to 1,000. 32 by default.
    pub fn moves_max(mut self, moves: usize) -> Self {
        self.rules.moves_max = moves;
        self
    }

    pub(crate) fn validate(&self, election_timeout: Duration) -> Result<(), StartError> {
        let Self { rules, zone, gone_after } = self;
        for (name, value, max) in [
            ("replicas", rules.replicas, Founding::FOUNDERS_MAX),
            ("moves_max", rules.moves_max, MOVES_MAX),
        ] {
            if !(1..=max).contains(&value) {
                return Err(StartError::settings(format!(
                    "the placement has {name} = {value}; choose 1 to {max}"
                )));
            }
        }
        if zone.len() > ZONE_BYTES_MAX {
            return Err(StartError::settings(format!(
                "the zone {zone:?} exceeds {ZONE_BYTES_MAX} bytes; shorten it"
            )));
        }
        if *gone_after < election_timeout {
            return Err(StartError::settings(format!(
                "gone_after is {gone_after:?}; set it to at least the election timeout"
            )));
        }
        Ok(())
    }
}
