//! Records all calls. Checks that each got its own response, that their history is linearizable, and
//! that the replicated clock never runs faster than the real one.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::{ExecuteError, GroupId};
use kontiki_testkit::history::list::{Input, Output};
use kontiki_testkit::history::{self, CallId, History, ListAppend};
use tokio::time::Instant;

use crate::commands::engine::service::{Command, Outcome};

/// The speed of the fastest clock of a machine.
const CLOCK_RATE_MAX: f64 = 1.01;
/// The drift of a new leader since it has last learned the time.
const DRIFT: Duration = Duration::from_millis(100);
/// The groups of a host also gain the delay with which that learns the time of the root.
const DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) history: History<ListAppend>,
    /// The number of events in the history, which serves as its clock.
    pub(crate) events: u64,
    /// The number of calls that have succeeded.
    pub(crate) answers: u64,
    /// The events at which the append of each number began, and succeeded.
    appends: BTreeMap<u64, (u64, Option<u64>)>,
    readings: BTreeMap<GroupId, Vec<Reading>>,
    /// The time until which the clocks of hosted groups may jump.
    excused_until: Option<Instant>,
}

/// A command in flight.
pub(crate) struct Call {
    group: GroupId,
    began: Instant,
    expected: Expected,
}

enum Expected {
    Length(CallId, u64),
    List(CallId),
    Numbers(Vec<u64>),
    Rejection,
    /// Numbers that the episode checks.
    Any,
}

/// The replicated time of a command, and the real times of its call.
struct Reading {
    time: Duration,
    began: Instant,
    ended: Instant,
}

impl Ledger {
    pub(crate) fn begin(&mut self, client: u64, group: GroupId, command: &Command) -> Call {
        let expected = match *command {
            Command::Append(key, number) => {
                Expected::Length(self.begin_append(client, group, key, number), number)
            }
            Command::Read(key) => Expected::List(self.begin_read(client, group, key)),
            Command::Echo(number) => Expected::Numbers(vec![number]),
            Command::Panic(_) => Expected::Rejection,
            Command::Steps(_) | Command::Register(_) => Expected::Any,
            _ => Expected::Numbers(Vec::new()),
        };
        Call { group, began: Instant::now(), expected }
    }

    pub(crate) fn end(&mut self, Call { group, began, expected }: Call, outcome: &Outcome) {
        let response = match (outcome, &expected) {
            (Ok(response), _) => response,
            (Err(ExecuteError::NotExecuted(_)), Expected::Length(call, _))
            | (Err(_), Expected::List(call)) => return self.history.refused(*call),
            (Err(_), _) => return,
        };
        let reading = Reading { time: response.time, began, ended: Instant::now() };
        if group == GroupId::ROOT || Some(began) > self.excused_until {
            self.readings.entry(group).or_default().push(reading);
        }
        match (expected, &response.numbers[..]) {
            (Expected::Length(call, number), [length]) => self.end_append(call, number, *length),
            (Expected::List(call), list) => self.end_read(call, Some(list.to_vec())),
            (Expected::Numbers(own), numbers) if own == numbers => self.answers += 1,
            (Expected::Any, _) => {}
            _ => panic!("a command gets the response of another: {response:?}"),
        }
    }

    pub(crate) fn begin_read(&mut self, client: u64, group: GroupId, key: u8) -> CallId {
        self.call(client, group, key, Input::Read)
    }

    pub(crate) fn end_read(&mut self, call: CallId, list: Option<Vec<u64>>) {
        match list {
            Some(list) => self.answer(call, Output::List(list)),
            None => self.history.refused(call),
        }
    }

    /// Notes a recovery, which advances the clock.
    pub(crate) fn forget_clocks(&mut self) {
        self.readings.clear();
    }

    /// Notes that a host runs without the root. The guarantee of the clock excludes its other groups.
    pub(crate) fn excuse_hosted_clocks(&mut self) {
        self.readings.retain(|group, _| *group == GroupId::ROOT);
        self.excused_until = Some(Instant::now() + 2 * DELAY);
    }

    /// Begins the history of a list with its restored numbers.
    pub(crate) fn inherit(&mut self, group: GroupId, key: u8, list: Vec<u64>) {
        for (length, number) in (1..).zip(list) {
            assert!(!self.appends.contains_key(&number), "the backup has {number} twice");
            let call = self.begin_append(0, group, key, number);
            self.end_append(call, number, length);
        }
    }

    /// Forgets the appends so far, some of which belong to groups that were removed.
    pub(crate) fn forget_appends(&mut self) {
        self.appends.clear();
    }

    /// Checks that a restored cluster has every command that had returned before its backup began, or
    /// before any of its commands was called.
    pub(crate) fn check_restored(&self, restored: &Self, backup_began: u64) {
        let (kept, lost): (Vec<_>, Vec<_>) =
            self.appends.iter().partition(|(number, _)| restored.appends.contains_key(number));
        let latest = kept.iter().map(|(_, (began, _))| *began).fold(backup_began, u64::max);
        let missing = lost.iter().find(|(_, (_, ended))| ended.is_some_and(|end| end <= latest));
        assert!(missing.is_none(), "the backup reaches event {latest}, but lacks {missing:?}");
    }

    pub(crate) fn check(&mut self) {
        history::check(&self.history).unwrap_or_else(|failure| panic!("{failure}"));
        for (group, readings) in &mut self.readings {
            readings.sort_by_key(|reading| reading.time);
            let slack = if *group == GroupId::ROOT { DRIFT } else { DRIFT + DELAY };
            // The earlier reading from which the clock may advance least.
            let mut tightest = &readings[0];
            for reading in &*readings {
                let allowed = |since: &Reading| {
                    since.time + (reading.ended - since.began).mul_f64(CLOCK_RATE_MAX) + slack
                };
                assert!(
                    reading.time <= allowed(tightest),
                    "the clock of group {group} goes from {:?} to {:?} in {:?}, {:?} ago",
                    tightest.time,
                    reading.time,
                    reading.ended - tightest.began,
                    reading.ended.elapsed()
                );
                if allowed(reading) < allowed(tightest) {
                    tightest = reading;
                }
            }
        }
    }

    fn begin_append(&mut self, client: u64, group: GroupId, key: u8, number: u64) -> CallId {
        let call = self.call(client, group, key, Input::Append(number));
        self.appends.insert(number, (self.events, None));
        call
    }

    fn end_append(&mut self, call: CallId, number: u64, length: u64) {
        self.answer(call, Output::Appended(length));
        self.appends.entry(number).and_modify(|(_, ended)| *ended = Some(self.events));
    }

    fn call(&mut self, client: u64, group: GroupId, key: u8, input: Input) -> CallId {
        self.events += 1;
        self.history.call(client, self.events, format!("group {group}, list {key}"), input)
    }

    fn answer(&mut self, call: CallId, output: Output) {
        self.events += 1;
        self.answers += 1;
        self.history.ok(call, self.events, output);
    }
}
