//! The failure detector of placement: builds a [`View`] from the status replies of the hosts, and
//! decides when a host or a replica counts as lost.
//!
//! Silence counts only while no answering host hears the silent one, and more than half of the hosts
//! are up. The observer remembers only times, so a new one merely waits longer.
//!
//! A host is *gone* after `gone_after` of such silence, or once it has left the *root*, the group
//! of all hosts. A voter is *broken* if its own host answers for that long without reporting it as
//! sound or starting; its leader's word does not suffice. A new member is *stuck* after failing for
//! ten election timeouts, and its group then avoids that host for a while. The replica with the
//! highest term, preferably the leader, supplies the members of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{GroupId, Index, Instant, MemberState, Membership, NodeId, Term};
use serde::{Deserialize, Serialize};

use super::view::{GroupView, HostState, HostView, View, is_leaving};
use crate::app::protocol::Directives;

/// The time for which a new member may fail before its move is cancelled, and the time for which its
/// host is avoided afterwards, in election timeouts.
const STUCK_TIMEOUTS: u32 = 10;
const AVOIDED_TIMEOUTS: u32 = 60;

/// The status reply of one host. It is part of the peer protocol, in bincode.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[doc(alias("status report", "store heartbeat"))]
pub struct Survey {
    /// The other hosts that it hears.
    pub live: BTreeSet<NodeId>,
    /// True if it would take another replica.
    pub has_room: bool,
    /// True if it takes part in a backup.
    pub is_backing_up: bool,
    /// The number of its replicas.
    pub stored: usize,
    /// The groups whose replicas are starting, or wait for an operator. They never count as broken.
    pub starting: Vec<GroupId>,
    /// The replicas that have started.
    pub replicas: Vec<ReplicaReport>,
}

/// The state of one replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct ReplicaReport {
    pub group: GroupId,
    pub member: NodeId,
    pub is_sound: bool,
    pub is_leader: bool,
    pub term: Term,
    /// The index of the configuration, and its encoding unless it is unknown.
    pub index: Index,
    pub membership: Option<Bytes>,
    /// The hosts of the members that this replica cannot reach.
    pub missing_hosts: Vec<u64>,
}

/// The failure detector of one leader of the root.
#[derive(Debug)]
#[doc(alias = "failure detector")]
pub struct Observer {
    gone_after: Duration,
    election_timeout: Duration,
    silent_since: BTreeMap<NodeId, Instant>,
    /// The new members that fail.
    failing_since: BTreeMap<(GroupId, NodeId), Instant>,
    /// The voters that do not work on hosts that are up.
    broken_since: BTreeMap<(GroupId, NodeId), Instant>,
    avoided_until: BTreeMap<(GroupId, NodeId), Instant>,
}

impl Observer {
    /// Creates an observer for which no host has been silent yet.
    pub fn new(gone_after: Duration, election_timeout: Duration) -> Self {
        Self {
            gone_after,
            election_timeout,
            silent_since: BTreeMap::new(),
            failing_since: BTreeMap::new(),
            broken_since: BTreeMap::new(),
            avoided_until: BTreeMap::new(),
        }
    }

    /// Returns the view. The root, its directives and its `registered` groups are newer than the surveys.
    pub fn view(
        &mut self,
        now: Instant,
        mut surveys: BTreeMap<NodeId, Survey>,
        mut root: GroupView,
        directives: &Directives,
        registered: &[GroupId],
    ) -> View {
        let heard: BTreeSet<_> =
            surveys.values().flat_map(|it| &it.live).copied().chain(root.leader).collect();
        // A host whose disk is stuck still answers, but sends no pulses.
        surveys.retain(|id, _| heard.contains(id) && root.membership.member(*id).is_some());
        let members = || root.membership.members().iter().map(|it| it.id);
        root.failing = members().filter(|id| !surveys.contains_key(id)).collect();
        let has_majority = surveys.len() > root.failing.len();
        let silent = members().filter(|id| has_majority && !heard.contains(id));
        self.silent_since =
            silent.map(|id| (id, *self.silent_since.get(&id).unwrap_or(&now))).collect();

        let mut groups = groups_of(&surveys, directives);
        self.find_stuck(now, &mut groups);
        self.find_broken(now, &surveys, &mut groups);
        let mut ids: BTreeSet<_> = members().collect();
        ids.extend(groups.iter().flat_map(|it| it.membership.members()).map(|it| it.id.host()));
        let host = |id| self.host(now, id, surveys.get(&id), &root.membership, directives);
        let hosts: Vec<_> = ids.into_iter().map(host).collect();
        // The absence of a host explains its failed moves, and placement no longer waits for it.
        let is_gone = |id| hosts.iter().any(|it| it.id == id && it.state == HostState::Gone);
        self.avoided_until.retain(|(_, host), _| !is_gone(*host));

        let is_known = |id: &GroupId| groups.binary_search_by_key(id, |it| it.id).is_ok();
        let is_settled = |(id, it): (&NodeId, &Survey)| {
            let hears_all = surveys.keys().all(|other| other == id || it.live.contains(other));
            hears_all && !it.is_backing_up && it.starting.iter().all(is_known)
        };
        View {
            is_calm: hosts.iter().all(|it| it.state != HostState::Silent)
                && surveys.iter().all(is_settled),
            missing: registered.iter().copied().filter(|id| !is_known(id)).collect(),
            avoided: self.avoided_until.keys().copied().collect(),
            has_majority,
            hosts,
            root,
            groups,
        }
    }

    fn host(
        &self,
        now: Instant,
        id: NodeId,
        survey: Option<&Survey>,
        root: &Membership,
        directives: &Directives,
    ) -> HostView {
        let is_overdue =
            self.silent_since.get(&id).is_some_and(|it| now.since(*it) >= self.gone_after);
        let zone = directives.zones.get(&id.get());
        let stays = root.member(id).is_some_and(|it| !is_leaving(it));
        HostView {
            id,
            zone: zone.cloned().unwrap_or_default(),
            state: match survey {
                Some(_) => HostState::Up,
                None if is_overdue || root.member(id).is_none() => HostState::Gone,
                None => HostState::Silent,
            },
            is_draining: directives.draining.contains(&id.get()),
            has_room: stays && zone.is_some() && survey.is_some_and(|it| it.has_room),
            stored: survey.map_or(0, |it| it.stored),
        }
    }

    fn find_stuck(&mut self, now: Instant, groups: &mut [GroupView]) {
        let earlier = mem::take(&mut self.failing_since);
        self.avoided_until.retain(|_, until| now < *until);
        for group in groups.iter_mut().filter(|it| it.takes_steps()) {
            let failing = group.failing.iter().filter_map(|id| group.membership.member(*id));
            for new in failing.filter(|it| it.state == MemberState::Learner { promote: true }) {
                let since = *earlier.get(&(group.id, new.id)).unwrap_or(&now);
                self.failing_since.insert((group.id, new.id), since);
                if now.since(since) >= self.election_timeout * STUCK_TIMEOUTS {
                    group.stuck = Some(new.id);
                    let until = now + self.election_timeout * AVOIDED_TIMEOUTS;
                    self.avoided_until.insert((group.id, new.id.host()), until);
                }
            }
        }
    }

    /// Finds the voters that have not worked for too long. Only the report of a voter's own host
    /// counts, because its leader may merely be unable to reach it.
    fn find_broken(
        &mut self,
        now: Instant,
        surveys: &BTreeMap<NodeId, Survey>,
        groups: &mut [GroupView],
    ) {
        let mut suspects = BTreeMap::new();
        for (at, group) in groups.iter().enumerate() {
            let voters = group.failing.iter().filter(|id| group.membership.is_voter(**id));
            let on_answering_hosts = voters.filter(|id| surveys.contains_key(&id.host()));
            suspects.extend(on_answering_hosts.map(|id| ((group.id, id.host()), (at, *id))));
        }
        for (host, survey) in surveys {
            let sound = survey.replicas.iter().filter(|report| report.is_sound);
            for group in sound.map(|report| report.group).chain(survey.starting.iter().copied()) {
                suspects.remove(&(group, *host));
            }
        }
        let earlier = mem::take(&mut self.broken_since);
        for ((group, _), (at, voter)) in suspects {
            let since = *earlier.get(&(group, voter)).unwrap_or(&now);
            self.broken_since.insert((group, voter), since);
            if now.since(since) >= self.gone_after {
                groups[at].broken = Some(voter);
            }
        }
    }
}

fn groups_of(surveys: &BTreeMap<NodeId, Survey>, directives: &Directives) -> Vec<GroupView> {
    let mut reports: Vec<_> = surveys.values().flat_map(|it| &it.replicas).collect();
    reports.sort_by_key(|it| it.group);
    reports.chunk_by(|a, b| a.group == b.group).filter_map(|it| group_of(it, directives)).collect()
}

/// Describes a group as its best informed replica knows it.
fn group_of(reports: &[&ReplicaReport], directives: &Directives) -> Option<GroupView> {
    let informed = reports.iter().filter(|it| it.membership.is_some());
    let best = informed.max_by_key(|it| (it.term, it.is_leader, it.index))?;
    let membership = Membership::decode(best.membership.as_ref()?).ok()?;
    let works = |id: &NodeId| {
        reports.iter().any(|it| it.member == *id && it.is_sound)
            && !best.missing_hosts.contains(&id.host().get())
    };
    let down = reports.iter().filter(|report| !report.is_sound).map(|report| report.member);
    Some(GroupView {
        id: best.group,
        is_movable: directives.movable.contains(&best.group.0),
        leader: best.is_leader.then(|| best.member.host()),
        index: best.index,
        failing: membership.members().iter().map(|it| it.id).filter(|id| !works(id)).collect(),
        down: down.filter(|id| membership.is_voter(*id)).collect(),
        membership: Arc::new(membership),
        stuck: None,
        broken: None,
    })
}
