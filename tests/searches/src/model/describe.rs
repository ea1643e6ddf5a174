//! Describes actions, one per line.

use std::fmt::Write;

use kontiki_core::{Entry, Raft, RoleKind};

use super::action::{Action, Machine};
use super::local::{Local, Timing};
use super::space::{Space, State, Transition};

/// Describes an action and the resulting changes of the node.
pub(super) fn line(space: &Space<'_>, state: &State, by: Transition, next: &State) -> String {
    let (before, after) = (space.local_at(state, by.node), space.local_at(next, by.node));
    let mut line = last(space, state, by);
    let changes = changes(before, after);
    if !changes.is_empty() {
        write!(line, "; {changes}").expect("writing to a string never fails");
    }
    line
}

/// Describes an action.
pub(super) fn last(space: &Space<'_>, state: &State, by: Transition) -> String {
    let id = space.local_at(state, by.node).id();
    let what = match by.action {
        Action::Receive(packet) => format!("{id:?} receives {}", space.packet(packet)),
        Action::Timeout => format!("{id:?} times out"),
        Action::Heartbeat => format!("the heartbeat timer of {id:?} fires"),
        Action::ClockJump => format!("the clock of {id:?} advances"),
        Action::Vouch(peer) => format!("the host of {id:?} vouches for {peer:?}"),
        Action::Persisted(count) => format!("{count} writes of {id:?} become durable"),
        Action::Crash { kept, machine } => {
            let machine = match machine {
                Machine::Stays => "",
                Machine::FallsBackToSnapshot => " with the state of its snapshot",
            };
            format!("{id:?} crashes, keeps {kept} pending writes and restarts{machine}")
        }
        Action::Damage(last) => {
            format!("{id:?} restarts with a log that is damaged after {last:?}")
        }
        Action::Restore(last) => {
            format!("{id:?} restarts on a copy of its disk that ends at {last:?}")
        }
        Action::Propose => format!("a client proposes an entry at {id:?}"),
        Action::Read(floor) => format!("a client reads at {id:?}, {floor:?} is committed"),
        Action::Snapshot => format!("{id:?} takes a snapshot"),
        Action::Change(number) => {
            format!(
                "{id:?} is asked to change the membership: {:?}",
                space.bounds.changes[usize::from(number)]
            )
        }
        Action::Transfer(to) => format!("{id:?} is asked to transfer leadership to {to:?}"),
    };
    match by.timing {
        Timing::AtOnce => what,
        Timing::Stalled => format!("{what}, and the write is delayed"),
    }
}

fn changes(before: &Local, after: &Local) -> String {
    let mut changes = Vec::new();
    let (old, new) = (&before.raft, &after.raft);
    if (old.role(), old.term()) != (new.role(), new.term()) || old.leader() != new.leader() {
        changes.push(describe_role(new));
    }
    if new.vote().is_some() && (old.vote(), old.term()) != (new.vote(), new.term()) {
        changes.push(format!("voted for {:?}", new.vote()).replace("Some(", "").replace(')', ""));
    }
    let log =
        |local: &Local| local.store.live().log().iter().map(Entry::position).collect::<Vec<_>>();
    if log(before) != log(after) {
        changes.push(format!("log {:?}", log(after)));
    }
    if old.commit_index() != new.commit_index() {
        changes.push(format!("committed {:?}", new.commit_index()));
    }
    if old.membership() != new.membership() {
        changes.push(format!("members {}", new.membership()));
    }
    if old.durable_index() != new.durable_index() {
        changes.push(format!("durable {:?}", new.durable_index()));
    }
    changes.join(", ")
}

fn describe_role(raft: &Raft) -> String {
    let term = raft.term();
    match (raft.role(), raft.leader()) {
        (RoleKind::Leader, _) => format!("leader in {term:?}"),
        (RoleKind::Candidate, _) => format!("candidate in {term:?}"),
        (RoleKind::PreCandidate, _) => format!("pre-candidate after {term:?}"),
        (RoleKind::Follower, Some(leader)) => format!("follower of {leader:?} in {term:?}"),
        (RoleKind::Follower, None) => format!("follower without a leader in {term:?}"),
    }
}
