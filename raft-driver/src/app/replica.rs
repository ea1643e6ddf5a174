//! The apply loop of one replica of an [`App`](super::App). It also tells the engine which entries
//! to propose next.
//!
//! Before it applies a batch, the replica looks ahead in it for `Reject` entries, and does not
//! execute the commands that they name. Consecutive commands of one session are applied together,
//! as a *run*. An entry is skipped if a state that was fetched from a peer already has its effect,
//! and an entry of an unknown format stops the replica.
//!
//! | module | job |
//! |---|---|
//! | `runner` | implements `StateMachine`, and shares the replica with readers |
//! | `execute`, `firing`, `control` | apply commands, timers and control entries |
//! | `bootstrap` | replicates the initial state |
//! | `overview`, `duties` | collect the facts for the engine, and decide what it proposes |
//! | `supervision` | shares the supervisor, which decides whether the replica may answer |
//! | `digests`, `repair` | compute digests, and replace a diverged state |
//! | `poison` | names a command that aborts the process |
//! | `snapshots`, `saving`, `prefetching` | take snapshots, and save and read tables |
//! | `uncompared` | names the fields that are left out of the comparison |
//! | `fingerprint` | lets the simulator compare values as replicas do |
//! | `offline` | replays a log outside of a node |

mod bootstrap;
mod control;
mod digests;
pub(super) mod duties;
mod execute;
pub(super) mod fingerprint;
mod firing;
mod offline;
mod overview;
mod poison;
mod prefetching;
mod repair;
pub(super) mod runner;
mod saving;
mod snapshots;
#[allow(missing_docs, reason = "only the engine uses these items")]
mod supervision;
mod uncompared;

use super::command::response::Responder;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Entry, Index, Payload};

use super::any::{AnyApp, AppType};
use super::command::lists::ShapeLists;
use super::contract::host::Host;
use super::copies::pauses::Pauses;
use super::copies::savepoint::Savepoint;
use super::entry::{Command, Contents, Control, control_in, format_begun_by};
use super::group::registry::Registry;
use super::group::relays::Relays;
use super::group::{Group, Phase};
use super::supervisor::Supervisor;
use super::supervisor::standing::Standing;
use crate::format::Format;
use crate::sessions::{Answer, Clocks, Freshness, Outcome, Sessions, stopwatch};
use crate::threshold::Threshold;
use crate::timers::TimerSummary;
use bootstrap::{BootstrapChunks, InitialState};
use execute::Executor;
use kontiki_values::codec::CodecError;
pub use offline::Executed;
pub use overview::Overview;
pub use poison::AbortNote;
use runner::WeakView;
pub use supervision::Supervision;

/// The size of responses at which a run of consecutive commands ends. They are freed together.
const RUN_BYTES_MAX: Threshold = Threshold { usual: 64 << 10, shrunk: 256 };
/// The largest batch that is applied on the engine's thread.
const QUICK_BYTES_MAX: Threshold = Threshold { usual: 1 << 20, shrunk: 512 };
/// The largest state that is encoded or compared on the engine's thread.
const QUICK_STATE_BYTES_MAX: Threshold<u64> = Threshold { usual: 16 << 10, shrunk: 512 };

/// The state of an app, with the metadata of its group and the sessions.
pub struct Replica<A: ?Sized> {
    sessions: Sessions,
    /// The size of their responses at the last check, less those of the sessions that were closed since.
    response_bytes: u64,
    group: Group,
    applied: Index,
    /// The state with which this node was started.
    first: InitialState,
    /// The chunks of the group's initial state that have arrived, during the bootstrap.
    founding: Option<BootstrapChunks>,
    /// A copy of the standing that the supervisor has found, which [`standing`](Self::standing) lends.
    standing: Standing,
    /// The digests that are still to be computed, by check.
    copies: VecDeque<(Index, digests::Unfinished)>,
    /// The index up to which a fetched state already has the effects of the entries.
    fetched: Index,
    /// The entry that has founded the group, if it was applied since the start.
    founded_at: Index,
    /// The lock around this replica, which a standby needs.
    view: Option<WeakView>,
    storage: Option<Box<saving::Storage>>,
    /// The index of the last check.
    checked: Index,
    /// The durations of the last digests and the sizes of their states, the newest first. The initial ones stand
    /// for a nanosecond per byte, so that the first checks of a large state are paced too.
    digest_times: [(Duration, u64); 3],
    timers: TimerSummary,
    starts: u64,
    repairs: u64,
    /// True if the [`Overview`] may have changed since the engine was last notified.
    is_news: bool,
    has_warned_of_timers: bool,
    /// True while the engine's own thread is about to apply entries, and must not wait for a reader.
    pub(super) is_reserved: bool,
    /// The last field, so that the type of its state can be erased.
    app: Executor<A>,
}

impl<A: ?Sized> Replica<A> {
    /// Returns the state of the app.
    pub fn state(&self) -> &A {
        &self.app.state
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the index of the last entry that may have changed the state.
    pub fn changed_at(&self) -> Index {
        self.app.changed_at
    }

    /// Returns both clocks at the last applied entry.
    pub fn clocks(&self) -> Clocks {
        self.sessions.clocks()
    }

    /// Returns the record of the nodes that have relayed an outbox.
    pub fn relays(&self) -> &Relays {
        &self.group.relays
    }

    /// Returns the stage of the group.
    pub fn phase(&self) -> Phase {
        self.group.phase
    }

    /// Returns the format in which the group writes.
    pub fn format(&self) -> Format {
        self.group.format
    }

    /// Returns the size of the keys, as [`KEY_MEMORY_BYTES`](super::App::KEY_MEMORY_BYTES) counts it.
    pub fn key_bytes(&self) -> u64 {
        self.group.keys.size_bytes()
    }

    /// Returns whether the keys are below a limit at this replicated time.
    pub fn has_room_for_key(&self, clock_ms: u64, bytes_max: u64) -> bool {
        self.group.keys.has_room(clock_ms, bytes_max)
    }

    /// Returns the registry, if the group is the root of hosts.
    pub fn registry(&self) -> &Registry {
        &self.group.registry
    }

    /// Returns the shapes with which the callers of this replica encode commands and decode responses.
    pub fn shape_lists(&self) -> &ShapeLists {
        &self.app.responder.lists
    }

    fn publish_shapes(&self) {
        let Group { format, listed, .. } = &self.group;
        self.shape_lists().set_commands(format.has_shapes().then_some(listed));
    }

    /// Returns the result of the comparisons.
    pub fn standing(&self) -> &Standing {
        &self.standing
    }

    /// Lets the replica use the threads and the clock of an engine.
    pub fn set_host(&mut self, host: Arc<dyn Host>) {
        self.app.pauses.host = Some(host);
        self.is_news = true;
    }

    /// Tells the replica the id of its node, without which it makes no reports.
    pub fn identify(&mut self, node: u64) {
        self.tell(|supervisor| supervisor.identify(node));
        self.is_news = true;
    }

    /// Lets the findings of a hosted group name hosts.
    pub fn name_hosts(&mut self) {
        self.tell(Supervisor::name_hosts);
    }

    pub(super) fn take_news(&mut self) -> (Option<Arc<dyn Host>>, bool) {
        (self.host(), mem::take(&mut self.is_news))
    }

    pub(super) fn host(&self) -> Option<Arc<dyn Host>> {
        self.app.pauses.host.clone()
    }
}

impl<A: AnyApp> Replica<A> {
    pub(super) fn new(mut state: A) -> Result<Self, CodecError> {
        let rows = saving::adopt(&mut state)?;
        let findings = Arc::default();
        let first = InitialState::of(&mut state, &findings)?;
        rows.iter().for_each(|rows| rows.set_savepoint());
        Ok(Self {
            app: Executor {
                savepoint: Savepoint::new(&state, first.bytes, rows.clone(), &findings)?,
                pauses: match rows {
                    Some(_) => Pauses::with_tables(state.app_type().has_standby),
                    None => Pauses::default(),
                },
                state,
                rows,
                state_bytes: first.bytes,
                changed_at: Index::ZERO,
                responder: Responder::default(),
                executed_at: Index::ZERO,
                to_skip: Vec::new(),
                complete_usages: BTreeSet::new(),
                rejected: 0,
                exceeded: BTreeMap::new(),
                poison_watch: None,
                group: None,
                supervision: Supervision::default(),
            },
            sessions: Sessions::default(),
            response_bytes: 0,
            group: Group::unfounded(),
            applied: Index::ZERO,
            first,
            founding: None,
            standing: Standing::Sound,
            copies: VecDeque::new(),
            fetched: Index::ZERO,
            founded_at: Index::ZERO,
            view: None,
            storage: None,
            checked: Index::ZERO,
            digest_times: [(Duration::from_nanos(1), 0); 3],
            timers: TimerSummary::default(),
            starts: 0,
            repairs: 0,
            is_news: true,
            is_reserved: false,
            has_warned_of_timers: false,
        })
    }
}

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Returns the constants of the app.
    pub fn app_type(&self) -> &'static AppType {
        self.app.state.app_type()
    }

    /// Returns the version of this release of the app.
    fn version(&self) -> u32 {
        self.app_type().version
    }

    /// Returns the approximate size of a snapshot without its rows.
    fn image_bytes(&self) -> u64 {
        self.app.state_bytes + self.group.keys.size_bytes()
    }

    fn needs_check(&self) -> bool {
        self.app.changed_at.0.max(self.group.changed_at) > self.checked.0
    }

    /// Returns the report that this node should propose, with at most `bytes_max`.
    pub fn report(&self, bytes_max: usize) -> Option<Control> {
        self.supervision().look(|supervisor| supervisor.report(self.version(), bytes_max))
    }

    /// Returns whether these entries cause no work that grows with a large state: no new savepoint,
    /// and no control entry, such as a check.
    pub(super) fn is_quick(&self, entries: &[Entry]) -> bool {
        let bytes = entries.iter().map(Entry::size_bytes).sum();
        let is_small = self.image_bytes() <= QUICK_STATE_BYTES_MAX.get();
        let has_room = || self.app.savepoint.has_room(bytes, self.app.state_bytes);
        let is_light = || has_room() && entries.iter().all(Contents::is_command);
        !self.has_tables()
            && self.group.phase == Phase::Founded
            && bytes <= QUICK_BYTES_MAX.get()
            && (is_small || is_light())
    }

    pub(super) fn preview(&mut self, entries: &mut dyn Iterator<Item = Entry>) {
        let mut entries = entries.peekable();
        let first = entries.peek().map_or(Index::ZERO, |entry| entry.index);
        let mut last = Index::ZERO;
        let entries = entries.inspect(|entry| last = entry.index);
        self.tell(|supervisor| supervisor.preview(entries.filter_map(|entry| control_in(&entry))));
        self.tell(|supervisor| supervisor.on_started(first..=last));
        self.begin_watch(last);
    }

    /// Applies entries until their writes to the tables exceed `weight_max`. Returns their number.
    pub(super) fn apply(
        &mut self,
        entries: &[Entry],
        answers: &mut Vec<Answer>,
        weight_max: usize,
    ) -> Result<usize, CodecError> {
        let had_work = self.has_background_work();
        let Executor { savepoint, state, state_bytes, pauses, .. } = &mut self.app;
        savepoint.renew_if_slow(state.erased(), *state_bytes, pauses);
        let start = pauses.unpaused_time();
        let last = entries.last().map_or(self.applied, |entry| entry.index);
        let controls = entries.iter().filter_map(control_in);
        self.app.to_skip = self.tell(|supervisor| supervisor.begin_batch(last, controls));
        let executed_before = self.app.executed_at;
        let applied = self.apply_entries(entries, answers, weight_max);
        let reached = self.applied;
        let executed = Some(self.app.executed_at).filter(|index| *index != executed_before);
        self.tell(|supervisor| {
            supervisor.end_batch(reached);
            executed.into_iter().for_each(|command| supervisor.on_executed(command));
        });
        self.publish_shapes();
        self.pause_watch();
        // Also after an error, the standby must get all steps that the state has.
        self.app.savepoint.end_batch(self.app.pauses.unpaused_time().saturating_sub(start));
        self.is_news |= !had_work && self.has_background_work();
        applied
    }

    fn apply_entries(
        &mut self,
        entries: &[Entry],
        answers: &mut Vec<Answer>,
        weight_max: usize,
    ) -> Result<usize, CodecError> {
        stopwatch::begin_lap();
        let before = (self.needs_check(), self.app.rejected, self.group.changed_at);
        answers.reserve(entries.len());
        let mut done = 0;
        let mut prefetched = 0;
        while done < entries.len() {
            if done == prefetched {
                prefetched += self.prefetch(&entries[done..]);
                stopwatch::begin_lap(); // All entries share that time.
            }
            done += self.apply_next(&entries[done..prefetched], answers, weight_max)?;
            self.applied = entries[done - 1].index;
            if self.app.exceeds(weight_max) {
                break;
            }
        }
        self.is_news |= before != (self.needs_check(), self.app.rejected, self.group.changed_at);
        self.note_timers();
        Ok(done)
    }

    /// Applies the first entry, or the run of commands that it begins. Returns the number of entries.
    fn apply_next(
        &mut self,
        entries: &[Entry],
        answers: &mut Vec<Answer>,
        weight_max: usize,
    ) -> Result<usize, CodecError> {
        let entry = &entries[0];
        let Payload::Command(bytes) = &entry.payload else { return Ok(1) };
        let is_skipped = entry.index <= self.fetched || self.is_lost();
        let contents =
            if is_skipped { Contents::Foreign } else { Contents::decode(entry.index, bytes)? };
        let outcome = match contents {
            Contents::Command(command) => {
                self.found_in_format_1();
                self.note_format(entry.index, bytes);
                return self.apply_run(command, entries, answers, weight_max);
            }
            Contents::Request(frame) => {
                self.found_in_format_1();
                self.sessions.apply_request(entry, &frame).outcome
            }
            Contents::Control(control) => {
                self.is_news = true;
                if let Control::Check { .. } = control {
                    self.note_format(entry.index, bytes); // Its digest needs the sums of that format.
                }
                let outcome = self.control(entry, control)?;
                self.note_format(entry.index, bytes);
                outcome
            }
            Contents::Opening(opening) => self.sessions.open_secret(entry.index, opening),
            Contents::Correction(correction) => {
                self.is_news = true;
                self.sessions.correct(correction)
            }
            Contents::Closing(closing) => {
                let freed = self.sessions.close(closing);
                self.response_bytes = self.response_bytes.saturating_sub(freed);
                self.is_news = true;
                Outcome::Expired
            }
            Contents::SkipVote(vote) if vote.index < entry.index => {
                self.is_news = true;
                self.tell(|supervisor| supervisor.on_vote(vote));
                Outcome::Ticked
            }
            Contents::SkipVote(_) | Contents::Foreign => Outcome::Foreign,
        };
        answers.push(self.sessions.answer(outcome));
        stopwatch::end_lap(entry.index);
        Ok(1)
    }

    /// Applies the commands of the run that begins with `first`. Returns their number.
    fn apply_run(
        &mut self,
        first: Command<'_>,
        entries: &[Entry],
        answers: &mut Vec<Answer>,
        weight_max: usize,
    ) -> Result<usize, CodecError> {
        let Self { app, group, sessions, applied, .. } = self;
        let run = match sessions.admit(&entries[0], first.head) {
            Freshness::New(run) => run,
            Freshness::Answered(answer) => {
                group.learn_shapes(first);
                answers.push(answer);
                return Ok(1);
            }
        };
        let mut responses = Vec::with_capacity(32);
        let mut ends = Vec::new();
        let mut result = Ok(());
        while let Some(entry @ Entry { payload: Payload::Command(bytes), .. }) =
            entries.get(ends.len())
            && let Some(command) = Command::decode(bytes)
            && run.includes(ends.len(), command.head)
        {
            group.learn_shapes(command);
            if let Err(error) = app.command(group, run.context(entry), command, &mut responses) {
                result = Err(error);
                break;
            }
            if ends.is_empty() {
                // The other responses are probably as large. Growing step by step would copy them.
                responses.reserve(RUN_BYTES_MAX.get().min(responses.len() * (entries.len() - 1)));
            }
            ends.push(responses.len());
            *applied = entry.index;
            stopwatch::end_lap(entry.index);
            if responses.len() >= RUN_BYTES_MAX.get() || app.exceeds(weight_max) {
                break;
            }
        }
        // Also after an error, the table must know the commands that the state has.
        let count = ends.len();
        if let Some(end) = ends.pop() {
            responses.truncate(end);
            ends.shrink_to_fit();
            run.end(responses.into_boxed_slice().into(), ends, |answer| answers.push(answer));
        }
        result.map(|()| count)
    }

    fn note_format(&mut self, at: Index, entry: &[u8]) {
        let earlier = self.format();
        if !earlier.is_newest()
            && let Some(format) = format_begun_by(entry).filter(|format| *format > earlier)
        {
            self.group.begin_format(format);
            self.is_news = true;
            if self.format().has_data_sums() && !earlier.has_data_sums() && at != self.founded_at {
                self.begin_data_sums();
            }
        }
    }

    /// Forgets the hashes of an earlier format, which replicas with the same data may have computed in other ways.
    fn begin_data_sums(&mut self) {
        self.group.keys.forget_fingerprints();
        let Executor { state, savepoint, state_bytes, .. } = &mut self.app;
        if let Some(tables) = state.tables() {
            tables.restart_sum();
            savepoint.restart(state.erased(), *state_bytes);
        }
    }

    /// Begins the metadata of a group that has format 2 or a later one.
    fn found(&mut self, group: Group) {
        self.group = group;
        self.tell(Supervisor::on_founded);
    }

    /// Bootstraps a group of format 1, which has no entry for that, and begins with the request of
    /// a session.
    fn found_in_format_1(&mut self) {
        if self.group.phase == Phase::New {
            self.group = Group::new(Format::One, 1, 0);
            self.founding = None;
            self.is_news = true;
        }
    }
}
