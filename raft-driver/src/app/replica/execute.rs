//! Executes a command or a timer atomically: if it panics, the state is rolled back to a
//! checkpoint, and the commands since then are replayed.
//!
//! A command with a known idempotency key gets its stored response. A command that the log rejects
//! later, or that an operator skips, is not run. Any other gets two attempts, because a panic that
//! does not repeat has a local cause. After the second panic, this replica rejects the command, or
//! keeps the timer as failed; the group then decides through the log.
//!
//! A local fault is never a rejection, because other replicas may execute the command. So the
//! replica stops if its tables fail, if the rollback fails, or if it cannot decode a command that a
//! member has proposed.

use kontiki_values::codec::Reason;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kontiki_core::{GroupId, Index};

use super::Supervision;
use super::poison::PoisonWatch;
use crate::app::any::{AnyApp, Call, Execution, StateChange};
use crate::app::command::response::{Addressee, Responder, ResponseSum, panic_response};
use crate::app::copies::pauses::Pauses;
use crate::app::copies::savepoint::Savepoint;
use crate::app::entry::{Command, Label};
use crate::app::group::{Group, Phase};
use crate::app::snapshot::CONVERT_FIRST;
use crate::format::Format;
use crate::outcome::Rejected;
use crate::panics::describe;
use crate::panics::without_panic;
use crate::sessions::Context;
use crate::tables::rows::Rows;
use kontiki_values::codec::{CodecError, OWN_VALUE_ADVICE, encode};

/// The most usages of commands that are remembered as complete. Others are checked each time.
const USAGES_MAX: usize = 1024;
/// The most rejected commands whose exceeded limit is remembered.
const EXCEEDED_MAX: usize = 4096;
const TIMER_PANICKED: &str = "a command panicked; it belongs to a timer, which is kept as failed unless a second attempt succeeds";

/// The state of the app, and the records of its execution.
pub(super) struct Executor<A: ?Sized> {
    /// The rows of the state's tables.
    pub(super) rows: Option<Arc<Rows>>,
    pub(super) savepoint: Savepoint,
    pub(super) pauses: Pauses,
    pub(super) state_bytes: u64,
    /// The last entry that has executed a command or replaced the state.
    pub(super) changed_at: Index,
    /// The last entry whose effect a read can see. A command that has panicked has none.
    pub(super) executed_at: Index,
    pub(super) responder: Responder,
    /// The commands of this batch that the supervisor forbids to run, in ascending order.
    pub(super) to_skip: Vec<Index>,
    /// The versions and usages of commands that this release decodes without a loss.
    pub(super) complete_usages: BTreeSet<(u32, u32)>,
    pub(super) rejected: u64,
    /// The newest commands that have exceeded a limit of the tables. Their replicated response only says
    /// that they have panicked, as in every release.
    pub(super) exceeded: BTreeMap<Index, Rejected>,
    pub(super) poison_watch: Option<Box<PoisonWatch>>,
    /// The group that an operator must name, on a host.
    pub(super) group: Option<GroupId>,
    pub(super) supervision: Supervision,
    /// The last field, so that its type can be erased.
    pub(super) state: A,
}

impl<A: AnyApp + ?Sized> Executor<A> {
    /// Executes a command unless its key is known, and appends the encoded response to `responses`.
    ///
    /// # Errors
    /// This release cannot decode the command, which the other nodes may have executed.
    #[inline(always)]
    pub(super) fn command(
        &mut self,
        group: &mut Group,
        context: Context,
        command: Command<'_>,
        responses: &mut Vec<u8>,
    ) -> Result<(), CodecError> {
        let clock_ms = || context.time.as_millis() as u64;
        let Command { key, label, bytes, .. } = command;
        let encoding = command.encoding();
        let keeps_order = || {
            let test = self.state.app_type().keeps_order;
            without_panic(|| test(&group.listed, encoding, bytes)) == Ok(true)
        };
        let key = match key.map(|key| group.keys.look_up(key, clock_ms(), keeps_order)) {
            Some(ControlFlow::Break(known)) => {
                responses.extend_from_slice(known);
                return Ok(());
            }
            Some(ControlFlow::Continue(new)) => Some(new),
            None => None,
        };
        self.follow_format(group);
        let context = &context.with_version(group.active_version);
        let is_new = |it: &Label| !self.complete_usages.contains(&(it.version, it.usage));
        let unchecked = label.filter(is_new);
        let format = label.map_or(Format::One, |_| group.format.max(Format::Two));
        let start = responses.len();
        let may_check = command.has_shapes() && key.is_none();
        let addressee = Addressee { format, may_check };
        let listed = &group.listed;
        let call = Call { encoding, command: bytes, listed, unchecked, addressee, responses };
        let reason = match self.execute_or_roll_back(context, Some(call))? {
            ExecutionResult::Executed { response, uses_key } => {
                match label {
                    Some(label) => group.on_command(label),
                    // It was in flight at the conversion, and needs a snapshot like those before it.
                    None if group.phase == Phase::Founded => group.changed_at = context.index.0,
                    None => {}
                }
                if let Some(label) = unchecked.filter(|_| self.complete_usages.len() < USAGES_MAX) {
                    self.complete_usages.insert((label.version, label.usage));
                }
                if let Some(key) = key.filter(|_| uses_key) {
                    group.keys.insert(key, &responses[start..]);
                }
                self.record(StateChange::Command(encoding, response), context, bytes, group);
                return Ok(());
            }
            ExecutionResult::Panicked => Rejected::Panicked,
            // Nodes of a founded group propose only labelled commands, so these bytes are junk.
            ExecutionResult::Undecodable(_) if label.is_none() && group.phase == Phase::Founded => {
                Rejected::Undecodable
            }
            // Its proposer has known the group before a restore. Replicas with this log have the same list, and
            // one that has another is overruled like one that panics alone.
            ExecutionResult::Undecodable(_) if group.listed.lacks_names_of(bytes) => {
                Rejected::Undecodable
            }
            ExecutionResult::Undecodable(error) => {
                let own = self.state.app_type().version;
                return Err(undecodable(own, context.index, label, &error));
            }
        };
        self.reject(context.index);
        responses.truncate(start);
        responses.extend(match label {
            Some(_) => panic_response(context.index),
            None => encode(&Err::<(), _>(reason))?,
        });
        Ok(())
    }

    /// Returns whether the writes to the tables that the database has not seen exceed this weight.
    pub(super) fn exceeds(&self, weight_max: usize) -> bool {
        self.rows.as_ref().is_some_and(|rows| rows.unreported() > weight_max)
    }

    /// Executes the first timer, which must be due. If it panics, makes that change, and returns a response.
    pub(super) fn timer(
        &mut self,
        group: &Group,
        context: &Context,
        after_panic: StateChange,
    ) -> Result<Option<Bytes>, CodecError> {
        self.follow_format(group);
        let context = &context.with_version(group.active_version);
        if let ExecutionResult::Executed { response, .. } =
            self.execute_or_roll_back(context, None)?
        {
            self.record(StateChange::Timer(response), context, &[], group);
            return Ok(None);
        }
        self.state.repeat((after_panic, &group.listed), context, &[])?;
        self.record(after_panic, context, &[], group);
        self.reject(context.index);
        Ok(Some(panic_response(context.index)))
    }

    /// Executes the command of a caller, or else the first timer. Leaves the state unchanged unless it is
    /// executed.
    #[inline]
    fn execute_or_roll_back(
        &mut self,
        context: &Context,
        mut call: Option<Call<'_>>,
    ) -> Result<ExecutionResult, CodecError> {
        let index = context.index;
        if self.to_skip.binary_search(&index).is_ok() {
            return Ok(ExecutionResult::Panicked);
        }
        if let Some(poison_watch) = &mut self.poison_watch {
            poison_watch.on_begun(index);
        }
        let start = call.as_ref().map_or(0, |call| call.responses.len());
        // A panic that does not repeat has a local cause: the other nodes execute the command.
        for _ in 0..2 {
            let attempt = call.as_mut().map(|call| Call { responses: call.responses, ..*call });
            let mut execution =
                Execution::new(context, attempt, self.rows.as_ref(), &mut self.responder);
            let run = panic::catch_unwind(AssertUnwindSafe(|| self.state.execute(&mut execution)));
            let Execution { response_sum: response, uses_key, .. } = execution;
            if let Some(poison_watch) = &mut self.poison_watch {
                poison_watch.on_returned();
            }
            // A failure of the tables is one of this node, and says nothing about the command.
            self.rows.as_deref().map_or(Ok(()), Rows::check)?;
            match run {
                Ok(Ok(())) => return Ok(ExecutionResult::Executed { response, uses_key }),
                Ok(Err(error)) => return Ok(ExecutionResult::Undecodable(error)),
                Err(panic) => {
                    let reason = describe(&*panic);
                    let app = self.state.app_type();
                    if let Some(call) = &call {
                        let kind = kind(|| (app.kind_of_call)(call));
                        tracing::error!(%index, kind, reason, "a command panicked; rebuilding the state");
                    }
                    self.note_exceeded(index);
                    if let Some(call) = &mut call {
                        call.responses.truncate(start); // The response may be written halfway.
                    }
                    let mut rebuilt = self
                        .savepoint
                        .rebuild()
                        .map_err(|error| not_undone(self.group, index, &error))?;
                    if call.is_none() {
                        let kind = kind(|| (app.kind_of_timer)(&mut *rebuilt, context.into()));
                        tracing::error!(%index, kind, reason, "{TIMER_PANICKED}");
                    }
                    self.state.replace(rebuilt);
                }
            }
        }
        Ok(ExecutionResult::Panicked)
    }

    /// Lets the tables check their rows by the rules of the group's format.
    #[inline]
    fn follow_format(&mut self, group: &Group) {
        if let Some(rows) = &self.rows {
            rows.is_lenient.store(!group.format.has_strict_values(), Relaxed);
        }
    }

    #[inline(always)]
    fn record(&mut self, step: StateChange, context: &Context, command: &[u8], group: &Group) {
        self.changed_at = context.index;
        self.executed_at = context.index;
        self.savepoint.add(step, context, command, &group.listed);
        self.savepoint.renew(self.state.erased(), self.state_bytes, &self.pauses);
    }

    fn note_exceeded(&mut self, index: Index) {
        let limit = self.rows.as_deref().and_then(Rows::take_exceeded);
        self.exceeded.extend(limit.map(|limit| (index, limit)));
        if self.exceeded.len() > EXCEEDED_MAX {
            self.exceeded.pop_first();
        }
    }

    fn reject(&mut self, index: Index) {
        tracing::error!(%index, "rejected a command");
        self.rejected += 1;
        self.changed_at = index; // A check follows, in which a node that executed it reports.
        self.supervision.change(|supervisor| supervisor.on_not_executed(index));
    }
}

/// The result of executing one command.
enum ExecutionResult {
    Executed { response: ResponseSum, uses_key: bool },
    Panicked,
    Undecodable(CodecError),
}

/// Returns the name of a command that has panicked. Decoding it may panic again.
fn kind(find: impl FnOnce() -> Option<String>) -> String {
    panic::catch_unwind(AssertUnwindSafe(find)).ok().flatten().unwrap_or_else(|| "unknown".into())
}

fn not_undone(group: Option<GroupId>, index: Index, error: &CodecError) -> CodecError {
    let flag = group.map(|group| format!(" --group {}", group.0)).unwrap_or_default();
    CodecError::new(format!(
        "cannot undo the command in entry {index}, which has panicked ({error}); if a restart ends here too, \
         start a release that does not panic, or run `kontiki debug skip DIR {index}{flag} --named-elsewhere` \
         on each node that stops"
    ))
}

fn undecodable(own: u32, index: Index, label: Option<Label>, error: &CodecError) -> CodecError {
    let advice = match label.map(|label| label.version) {
        Some(needed) if needed > own => {
            format!("this node runs version {own}, and needs version {needed}")
        }
        Some(version) => {
            let advice = format!(
                "start the release of version {version} that proposed it; a later release must give \
                 new fields a default, keep all variants, and raise `App::VERSION` to remove a field"
            );
            if version == own { format!("{OWN_VALUE_ADVICE}; otherwise {advice}") } else { advice }
        }
        None => format!(
            "{CONVERT_FIRST}; if the command was rejected at the time, start the previous release \
             and take a snapshot"
        ),
    };
    CodecError::new(format!("cannot execute the command in entry {index} ({error}); {advice}"))
}
