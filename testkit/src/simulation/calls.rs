//! The calls of a script. Commands go through the session client of their node, as in the engine.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use kontiki_core::{Index, Instant, NodeId, Raft, Refusal};
use kontiki_driver::protocol::is_active;
use kontiki_driver::sessions::queue::{ClientSession, Commands, NoAnswer};
use kontiki_driver::sessions::{self, Answer, Correction, Frame};
use kontiki_driver::{Applied, NoSnapshot, RequestResult};

use super::finding::{Cause, Finding, FindingKind};
use super::model::{SharedModel, look_at};
use super::outcome::{Outcome, Refused};
use super::release::Instance;
use super::service::{Command, Kind};
use super::world::Releases;
use crate::sim::{GroupKey, Reply, SessionCall, Simulator, Submission};

/// The default call timeout of the engine.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(7);
/// The error of the time of day at which it is corrected.
const DAY_ERROR_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Calls {
    /// The outcome of each call by its number.
    outcomes: Vec<Outcome<Reply>>,
    open: BTreeMap<usize, Open>,
    /// The ends of pauses, and the deadlines.
    wakes: BTreeSet<(Instant, usize)>,
    /// The session of each process, by node and run.
    sessions: BTreeMap<(NodeId, u64), ClientSession>,
    /// The highest index that a caller has seen.
    acknowledged: Index,
    /// The number of commands that were executed.
    pub(super) executed: u64,
}

struct Open {
    node: NodeId,
    run: u64,
    request: Request,
    command: Option<Command>,
    deadline: Instant,
    /// The highest index that a caller had seen when this call began.
    floor: Index,
}

pub(super) enum Request {
    InSession(SessionCall),
    Once(Submission),
}

impl Calls {
    pub(super) fn outcome(&self, call: usize) -> Outcome<&Reply> {
        match &self.outcomes[call] {
            Outcome::Executed(reply) => Outcome::Executed(reply),
            Outcome::Pending => Outcome::Pending,
            Outcome::NotExecuted(reason) => Outcome::NotExecuted(reason.clone()),
            Outcome::Unknown => Outcome::Unknown,
        }
    }

    pub(super) fn has_open_commands(&self) -> bool {
        self.open.values().any(|call| call.command.is_some())
    }

    /// Returns whether a node has an open call that is not a command.
    pub(super) fn is_busy(&self, node: NodeId) -> bool {
        self.open.values().any(|call| call.node == node && call.command.is_none())
    }

    pub(super) fn next_wake(&self) -> Option<Instant> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Adds a call that has ended at once.
    pub(super) fn add(&mut self, outcome: Outcome<Reply>) -> usize {
        self.outcomes.push(outcome);
        self.outcomes.len() - 1
    }
}

/// The calls of one group, with everything that they need to make progress.
pub(super) struct Callers<'a> {
    pub(super) simulator: &'a mut Simulator,
    pub(super) key: GroupKey,
    pub(super) calls: &'a mut Calls,
    pub(super) model: &'a SharedModel,
    pub(super) releases: &'a RefCell<Releases>,
    /// The present time of day, since 1970.
    pub(super) unix_time: Duration,
}

impl Callers<'_> {
    /// Returns what the model has found, and stops the nodes that are below the active version.
    pub(super) fn check_model(&mut self) -> Result<(), Finding> {
        let mut model = self.model.lock();
        if let Some(finding) = model.finding.take() {
            return Err(finding);
        }
        let outdated = std::mem::take(&mut model.outdated);
        drop(model);
        outdated.iter().for_each(|(id, reason)| self.simulator.stop_as_expected(*id, reason));
        Ok(())
    }

    /// Returns the entries with which a node founds the group.
    pub(super) fn founding(&self, node: NodeId) -> Result<Vec<Bytes>, Finding> {
        let entries = self.look(node, |instance| instance.founding()).unwrap_or(Ok(Vec::new()));
        entries.map_err(|reason| Finding::new(FindingKind::Stop, reason))
    }

    /// Proposes the tick of the replicated clock, and on the leader the timers that are due.
    pub(super) fn keep_time(&mut self, node: NodeId, leads: bool) -> Result<(), Finding> {
        let process = self.simulator.run(self.key, node).filter(|_| self.working(node).is_some());
        let Some((run, now)) = process.filter(|_| !self.calls.is_busy(node)) else { return Ok(()) };
        let session = self.calls.sessions.entry((node, run)).or_default();
        let clock_ms = session.clock_ms(now);
        if session.is_tick_due(now, leads) {
            self.propose(node, Frame { clock_ms, request: sessions::Request::Tick }.encode())?;
        } else if leads
            && self.look(node, |it| it.overview()).flatten().is_some_and(|it| it.has_timers())
        {
            self.correct_time_of_day(node)?;
            for entry in self.look(node, |it| it.due_timers(clock_ms)).unwrap_or_default() {
                self.propose(node, entry)?;
            }
        }
        Ok(())
    }

    /// Proposes a correction if the time of day of a node is wrong. All simulated wall clocks are right.
    pub(super) fn correct_time_of_day(&mut self, node: NodeId) -> Result<(), Finding> {
        let Some((run, now)) = self.simulator.run(self.key, node) else { return Ok(()) };
        let Some(overview) = self.look(node, |it| it.overview()).flatten() else { return Ok(()) };
        let clock_ms = self.calls.sessions.entry((node, run)).or_default().clock_ms(now);
        let shown = overview.clocks_at(clock_ms).time_of_day().duration_since(UNIX_EPOCH);
        if shown.unwrap_or_default().abs_diff(self.unix_time) > DAY_ERROR_MAX {
            let unix_ms = self.unix_time.as_millis() as u64;
            self.propose(
                node,
                Correction { clock_ms, earliest_ms: unix_ms, latest_ms: unix_ms }.encode(),
            )?;
        }
        Ok(())
    }

    /// Proposes an entry that the state machine tolerates twice.
    pub(super) fn propose(&mut self, node: NodeId, entry: Bytes) -> Result<usize, Finding> {
        self.begin(node, Request::InSession(SessionCall::of_entry(entry)), None)
    }

    pub(super) fn begin_command(
        &mut self,
        node: NodeId,
        command: Command,
    ) -> Result<usize, Finding> {
        if !is_active(command.needs_version, self.model.lock().active_version) {
            return Ok(self.calls.add(Outcome::NotExecuted(Refused::Inactive)));
        }
        if let Some((member, _)) = self.test_decoding(&command) {
            return Ok(self.calls.add(Outcome::NotExecuted(Refused::Unreadable(member.get()))));
        }
        let command = self.as_sent_by(node, command)?;
        self.correct_time_of_day(node)?;
        let (label, bytes) =
            (&command.labelled[..command.label_len], command.labelled.slice(command.label_len..));
        let request = match self.releases.borrow().of(node).kind {
            Kind::Plain => Request::Once(Submission::Propose(bytes)),
            Kind::App | Kind::Sessions => {
                Request::InSession(SessionCall::of_command(Commands::one(label, &bytes)))
            }
        };
        self.begin(node, request, Some(command))
    }

    pub(super) fn begin(
        &mut self,
        node: NodeId,
        request: Request,
        command: Option<Command>,
    ) -> Result<usize, Finding> {
        let Some((run, _)) = self.simulator.run(self.key, node) else {
            return Ok(self.calls.add(Outcome::NotExecuted(Refused::Stopped)));
        };
        let call = self.calls.add(Outcome::Pending);
        let (deadline, floor) = (self.simulator.now() + CALL_TIMEOUT, self.calls.acknowledged);
        self.calls.open.insert(call, Open { node, run, request, command, deadline, floor });
        self.calls.wakes.insert((deadline, call));
        self.attempt(call).map(|()| call)
    }

    /// Continues the calls whose attempt or pause has ended.
    pub(super) fn continue_calls(&mut self) -> Result<(), Finding> {
        let now = self.simulator.now();
        loop {
            let ended = self.simulator.take_ended(self.key);
            if ended.is_empty() && self.calls.next_wake().is_none_or(|at| at > now) {
                return Ok(());
            }
            for (call, result) in ended {
                match result {
                    Ok(applied) => self.on_applied(call as usize, applied)?,
                    Err(result) => self.on_result(call as usize, result)?,
                }
            }
            while let Some((_, call)) =
                self.calls.wakes.first().copied().filter(|(at, _)| *at <= now)
            {
                self.calls.wakes.pop_first();
                match self.calls.open.get(&call) {
                    Some(open) if now < open.deadline => self.attempt(call)?,
                    _ => self.on_failure(call, NoAnswer::Unknown)?,
                }
            }
        }
    }

    /// Returns the core of a node that runs and is not paused.
    fn working(&self, node: NodeId) -> Option<&Raft> {
        self.simulator.raft(self.key, node).filter(|_| self.simulator.is_up(node))
    }

    fn look<T>(&self, node: NodeId, look: impl FnOnce(&dyn Instance) -> T) -> Option<T> {
        look_at(self.simulator, self.key, node, look)
    }

    /// Shows a command to the decoders of the running members. Returns one that cannot read it, and the reason.
    fn test_decoding(&self, command: &Command) -> Option<(NodeId, String)> {
        let releases = self.releases.borrow();
        let others = releases.all().filter(|(_, release)| release.id != command.release);
        let mut running = others.filter(|(id, _)| self.working(*id).is_some());
        running.find_map(|(id, release)| Some((id, (release.read)(&command.labelled).err()?)))
    }

    /// Returns a command of another release as the app on this node would encode it. All members can read the
    /// original, so it is an ordinary command, and they must read that encoding too.
    fn as_sent_by(&self, node: NodeId, command: Command) -> Result<Command, Finding> {
        let release = self.releases.borrow().of(node).clone();
        if release.kind != Kind::App || release.id == command.release {
            return Ok(command);
        }
        let active = self.model.lock().active_version;
        let own = (release.recode)(&command.labelled).ok();
        let Some(own) = own.filter(|own| is_active(own.needs_version, active)) else {
            return Ok(command);
        };
        let Some((member, reason)) = self.test_decoding(&own) else { return Ok(own) };
        let text = format!(
            "node {} refuses the ordinary command `{}`, because node {} cannot read its encoding: {reason}",
            node.get(),
            command.text(),
            member.get()
        );
        Err(Finding { cause: Some(Cause::NewDefault), ..Finding::new(FindingKind::Stop, text) })
    }

    fn attempt(&mut self, call: usize) -> Result<(), Finding> {
        let Calls { open, sessions, .. } = &mut self.calls;
        let Some(Open { node, run, request, command, .. }) = open.get_mut(&call) else {
            return Ok(());
        };
        let Some((_, now)) =
            self.simulator.run(self.key, *node).filter(|(current, _)| current == run)
        else {
            return self.on_failure(call, NoAnswer::Stopped);
        };
        let (submission, is_command) = match request {
            Request::Once(submission) => (submission.clone(), true),
            Request::InSession(it) => {
                let Some(entry) = it.send(sessions.entry((*node, *run)).or_default(), now) else {
                    return self.on_failure(call, NoAnswer::Overloaded);
                };
                (Submission::Propose(entry), !it.is_opening())
            }
        };
        if let (Submission::Propose(entry), Some(command), true) =
            (&submission, command, is_command)
        {
            self.model.lock().on_propose(entry.clone(), call, command);
        }
        self.simulator.submit(self.key, *node, call as u64, submission);
        Ok(())
    }

    fn on_applied(&mut self, call: usize, applied: Applied<Reply>) -> Result<(), Finding> {
        let Calls { open, sessions, .. } = &mut self.calls;
        let Some(Open { node, run, request, command, floor, .. }) = open.get_mut(&call) else {
            return Ok(());
        };
        let Applied { index, response } = applied;
        if let Request::InSession(it) = request
            && let Some(session) = sessions.get_mut(&(*node, *run))
            && let Some(answer) = response.downcast_ref::<Answer>()
        {
            let now = self.simulator.run(self.key, *node).map_or(Instant(0), |(_, now)| now);
            match it.on_result(session, now, Ok(answer.clone()), CALL_TIMEOUT).break_value() {
                None => return self.attempt(call),
                Some(Err(end)) => return self.end(call, unanswered(end)),
                Some(Ok(_)) => {}
            }
        }
        if command.is_some() {
            let release = self.releases.borrow().of(*node).clone();
            let index =
                self.model.lock().on_response(call, &release, (index, &response), *floor)?;
            self.calls.acknowledged = self.calls.acknowledged.max(index);
            self.calls.executed += 1;
        }
        self.end(call, Outcome::Executed(response))
    }

    fn on_result(&mut self, call: usize, result: RequestResult) -> Result<(), Finding> {
        let Some(open) = self.calls.open.get(&call) else { return Ok(()) };
        let invalid = |reason: String| Outcome::NotExecuted(Refused::Invalid(reason));
        let outcome = match result {
            RequestResult::Readable { .. } => {
                let applied = self.look(open.node, |it| it.applied());
                // The node may have restarted since it granted the read.
                let run = self.simulator.run(self.key, open.node).map(|(run, _)| run);
                let Some(applied) = applied.filter(|_| run == Some(open.run)) else {
                    return self.on_failure(call, NoAnswer::Stopped);
                };
                if applied < open.floor {
                    let text = format!(
                        "the calls are not linearizable: a read misses entry {}",
                        open.floor
                    );
                    return Err(Finding::new(FindingKind::Rule, text));
                }
                self.calls.acknowledged = self.calls.acknowledged.max(applied);
                Outcome::Executed(Box::new(()) as Reply)
            }
            RequestResult::Snapshot(Err(NoSnapshot::Failed)) => {
                invalid("the disk has failed".into())
            }
            RequestResult::Changed(_)
            | RequestResult::Transferred(_)
            | RequestResult::Snapshot(_) => Outcome::Executed(Box::new(()) as Reply),
            RequestResult::Refused(Refusal::Change(error)) => invalid(error.to_string()),
            RequestResult::Refused(Refusal::Transfer(error)) => invalid(format!("{error:?}")),
            other => return self.on_failure(call, NoAnswer::from(&other)),
        };
        self.end(call, outcome)
    }

    fn on_failure(&mut self, call: usize, failure: NoAnswer) -> Result<(), Finding> {
        let now = self.simulator.now();
        let Some(open) = self.calls.open.get_mut(&call) else { return Ok(()) };
        let session = self.calls.sessions.entry((open.node, open.run)).or_default();
        let next = match &mut open.request {
            Request::InSession(it) => {
                match it.on_result(session, now, Err(failure), open.deadline.since(now)) {
                    ControlFlow::Continue(pause) => Ok(pause),
                    ControlFlow::Break(outcome) => Err(outcome.expect_err("it has failed")),
                }
            }
            // A read has no effect, so its outcome is never unknown.
            Request::Once(Submission::Read(_)) if failure == NoAnswer::Unknown => {
                Err(NoAnswer::NoLeader)
            }
            Request::Once(_) => Err(failure),
        };
        match next {
            Ok(pause) => {
                self.calls.wakes.insert((now + pause, call));
                Ok(())
            }
            Err(end) => self.end(call, unanswered(end)),
        }
    }

    fn end(&mut self, call: usize, mut outcome: Outcome<Reply>) -> Result<(), Finding> {
        let Some(open) = self.calls.open.remove(&call) else { return Ok(()) };
        self.calls.wakes.remove(&(open.deadline, call));
        if matches!((&open.request, &outcome), (Request::InSession(_), Outcome::NotExecuted(_))) {
            self.model.lock().on_refusal(call)?;
        }
        // Calls also pile up while there is no leader, and that is not overload.
        let raft = self.working(open.node);
        let has_leader = raft.is_some_and(|raft| raft.leader().is_some());
        if matches!(outcome, Outcome::NotExecuted(Refused::Overloaded)) && !has_leader {
            outcome = Outcome::NotExecuted(Refused::Unavailable);
        }
        self.calls.outcomes[call] = outcome;
        Ok(())
    }
}

fn unanswered(end: NoAnswer) -> Outcome<Reply> {
    Outcome::NotExecuted(match end {
        NoAnswer::Unknown => return Outcome::Unknown,
        NoAnswer::NoLeader | NoAnswer::LeaderChanged => Refused::Unavailable,
        NoAnswer::Overloaded => Refused::Overloaded,
        NoAnswer::TooLarge => Refused::TooLarge,
        NoAnswer::Stopped => Refused::Stopped,
    })
}
