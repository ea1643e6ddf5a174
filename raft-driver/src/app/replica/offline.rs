//! Offline log replay: applies a log outside of a node, and returns each command that takes effect.
//!
//! Commands that are repeated, refused or rejected are left out. The replay computes every digest,
//! and compares it with those that the nodes have reported in the log. It cannot fetch a state, so
//! it keeps its own even if an operator has forced that of a node.

use kontiki_values::codec::Codec;
use std::slice;
use std::time::Duration;

use kontiki_core::{Entry, Index, Payload, Term};

use super::Replica;
use super::runner::Runner;
use crate::app::App;
use crate::app::entry::{Command, Control, Firing, control_in};
use crate::app::supervisor::Supervisor;
use crate::app::supervisor::standing::Standing;
use crate::machine::StateMachine;
use kontiki_values::codec::CodecError;

/// A command that has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("change data capture", "CDC"))]
pub struct Executed<C> {
    /// The index of its entry.
    pub index: Index,
    /// The term of its entry.
    pub term: Term,
    /// The [replicated time](crate::sessions::Context::time) that `apply` has seen.
    pub time: Duration,
    /// True for the command of a [timer](crate::Timers), and false for that of a caller.
    pub is_timer: bool,
    /// The command.
    pub command: C,
}

impl<A: App> Replica<A> {
    /// Looks for the commands that later entries reject. Unlike the start of a node, this skips no
    /// digest.
    pub fn look_for_rejections(&mut self, entries: impl Iterator<Item = Entry>) {
        let controls = entries.filter_map(|entry| control_in(&entry));
        self.tell(|supervisor| supervisor.look_for_rejections(controls));
    }

    /// Marks this replica as an offline replay, which keeps its own state after a `Force` entry.
    pub fn become_onlooker(&mut self) {
        self.tell(Supervisor::become_onlooker);
    }

    /// Returns whether this state is not the result of these entries, which end at its index. A state has the
    /// time of day of its last check, in which two groups differ even if they have executed the same commands.
    pub fn contradicts(&self, entries: impl Iterator<Item = Entry>) -> bool {
        let checks = entries.filter_map(|entry| match control_in(&entry)? {
            (_, Control::Check { unix_ms, .. }) => Some(unix_ms),
            _ => None,
        });
        checks.last().zip(self.group.checked_unix_ms()).is_some_and(|(logged, own)| logged != own)
    }

    /// Returns the way in which this state differs from the reports of the nodes, if it does.
    pub fn difference(&self) -> Option<&str> {
        let Standing::Diverged(divergence) = self.standing() else { return None };
        Some(&divergence.finding)
    }

    /// Applies the next entry. Returns its command unless that is repeated, refused or rejected.
    ///
    /// # Errors
    /// This release cannot execute the entry.
    pub fn step(
        runner: &mut Runner<A>,
        entry: &Entry,
    ) -> Result<Option<Executed<A::Command>>, CodecError> {
        let view = runner.view();
        let fired_at = match control_in(entry) {
            Some((_, Control::Fire { clock_ms } | Control::Timer(Firing { clock_ms, .. }))) => {
                Some(clock_ms)
            }
            _ => None,
        };
        let is_timer = fired_at.is_some();
        let (rejected, timer) = view.change(|Self { app, sessions, .. }| {
            let timer = app.state.timers().zip(fired_at).and_then(|(timers, clock_ms)| {
                let due =
                    timers.for_replica().first_due(sessions.clocks().advanced_to(clock_ms), 1);
                due.first().map(|(_, command)| A::ENCODING.encode(command))
            });
            (app.rejected, timer)
        });
        runner.apply(slice::from_ref(entry), &mut Vec::new())?;
        let (is_executed, time) = view.look(|Self { app, sessions, .. }| {
            (app.changed_at == entry.index && app.rejected == rejected, sessions.time())
        });
        let called = match &entry.payload {
            Payload::Command(bytes) => Command::decode(bytes),
            Payload::Empty | Payload::Membership(_) => None,
        };
        let command = match (timer, called) {
            (Some(bytes), _) if is_executed => A::ENCODING.decode(&bytes?)?,
            (_, Some(command)) if is_executed => {
                view.look(|replica| replica.group.listed.decode(command.encoding(), command.bytes))?
            }
            _ => return Ok(None),
        };
        Ok(Some(Executed { index: entry.index, term: entry.term, time, is_timer, command }))
    }
}
