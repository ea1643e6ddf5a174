//! Prints the entries of a log.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use clap::Args;
use kontiki::Deadline;
use kontiki::codec::Encoding;
use kontiki::internal::{Aborts, CommandNames, Control, Files, Firing, Listed, SkipVote};
use kontiki::kontiki_storage::RealDisk;
use kontiki::kontiki_storage::internal::{Retained, RetainedError};
use kontiki::machine::{Entry, Payload};
use kontiki::membership::Membership;
use kontiki::{GroupId, Index, NodeId};
use serde_json::json;
use time::OffsetDateTime;

use super::{Selection, json, line_start, store};
use crate::cli::Failure;
use crate::cli::failure::print_warning;

#[derive(Args)]
pub(in crate::cli) struct EntriesArgs {
    #[command(flatten)]
    selection: Selection,
    /// First index [default: the first that the log retains]
    #[arg(long, value_name = "INDEX")]
    from: Option<u64>,
    /// Last index [default: the last in the log]
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    /// Print only the entry whose replay has ended the last run of the node
    #[arg(long, conflicts_with_all = ["from", "to"])]
    aborted: bool,
}

/// Prints the entries of one group.
pub(super) struct Printer<'a> {
    files: &'a Files,
    group: GroupId,
    retained: &'a Retained,
    /// The names that commands leave out. They are read when the first command needs them.
    names: OnceCell<CommandNames>,
    line_start: String,
    contents: Contents,
}

/// The kind of state machine that executes the entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    Store,
    Sessions,
    /// No entry has shown yet that the group has sessions.
    Unknown,
}

/// The fields of a line after its beginning.
#[derive(Default)]
struct Fields(Vec<u8>);

pub(super) fn print(args: &EntriesArgs, output: &mut dyn Write) -> Result<(), Failure> {
    let path = &args.selection.path;
    let (from, to) = (Index(args.from.unwrap_or(0)), Index(args.to.unwrap_or(u64::MAX)));
    if from > to {
        return Err(Failure::usage("--from is after --to; exchange them"));
    }
    if path.is_file() {
        return Err(Failure::new(format!(
            "{0} is no data directory, and a backup has no entries; if it is one, run: kontiki \
             debug state {0}",
            path.display()
        )));
    }
    let (files, groups) = args.selection.open()?;
    if args.aborted {
        return print_aborted(path, &files, &groups, output);
    }
    let mut first_damage = None;
    for group in groups {
        let mut printer = Printer::new(path, &files, group)?;
        let Retained { log, damage, .. } = printer.retained;
        let (first, last) = (log.base().index.next(), log.last_index());
        let is_beyond = |bound: u64| !(first..=last).contains(&Index(bound));
        if args.from.is_some_and(is_beyond) || to < first {
            print_warning(format!("group {} retains the entries {first} to {last}", group.0));
        }
        printer.print(from, to, output)?;
        first_damage = first_damage.or(damage.clone().filter(|_| to > last));
    }
    first_damage.map_or(Ok(()), |damage| Err(Failure::new(RetainedError::Damaged(damage))))
}

fn print_aborted(
    dir: &Path,
    files: &Files,
    groups: &[GroupId],
    output: &mut dyn Write,
) -> Result<(), Failure> {
    let aborts = Aborts::find(Arc::new(RealDisk), dir).map_err(Failure::new)?;
    let named = Vec::from_iter(
        groups.iter().filter_map(|group| Some((*group, aborts.named(*group)?.index))),
    );
    if named.is_empty() {
        return Err(Failure::new(format!(
            "{} has no record of an aborted command; a node records a command only if the command \
             crashes it again after a restart, so start the node once more",
            dir.display()
        )));
    }
    named
        .into_iter()
        .try_for_each(|(group, index)| Printer::new(dir, files, group)?.print(index, index, output))
}

impl<'a> Printer<'a> {
    pub(super) fn new(dir: &Path, files: &'a Files, group: GroupId) -> Result<Self, Failure> {
        let retained = files.group(group).map_err(Failure::new)?;
        let mut contents = if store::owns(dir) { Contents::Store } else { Contents::Unknown };
        if group != GroupId::ROOT {
            contents = Contents::Sessions;
        }
        let line_start = line_start(files, group);
        let names = OnceCell::new();
        let mut printer = Self { files, group, retained, names, line_start, contents };
        let oldest = retained.entries(Index::ZERO, Index(u64::MAX)).map_err(Failure::new)?;
        oldest.iter().for_each(|entry| printer.look_for_sessions(entry));
        Ok(printer)
    }

    pub(super) fn print(
        &mut self,
        mut from: Index,
        to: Index,
        output: &mut dyn Write,
    ) -> Result<(), Failure> {
        loop {
            let entries = self.retained.entries(from, to).map_err(Failure::new)?;
            let Some(last) = entries.last() else { return Ok(()) };
            from = last.index.next();
            entries
                .iter()
                .try_for_each(|entry| self.print_one(entry, output))
                .map_err(Failure::new)?;
        }
    }

    fn look_for_sessions(&mut self, entry: &Entry) {
        if self.contents == Contents::Unknown
            && matches!(&entry.payload, Payload::Command(bytes) if Listed::implies_sessions(bytes))
        {
            self.contents = Contents::Sessions;
        }
    }

    /// Returns a command in MessagePack with the names of its fields, if the files have them.
    fn named<'c>(&self, command: &'c [u8]) -> Option<Cow<'c, [u8]>> {
        let listed = || self.names.get_or_init(|| self.read_names()).named(command);
        CommandNames::default().named(command).or_else(listed)
    }

    /// Reads the names in the newest saved state, and in the log after it. Damage only leaves names unknown.
    fn read_names(&self) -> CommandNames {
        let saved = self.files.newest_state(self.group).ok().flatten();
        let saved = saved.and_then(|(index, mut state)| {
            Some((index.next(), CommandNames::in_snapshot(&mut state).ok()?))
        });
        let (mut from, mut names) = saved.unwrap_or_default();
        while let Ok(entries) = self.retained.entries(from, Index(u64::MAX))
            && let Some(last) = entries.last()
        {
            from = last.index.next();
            for entry in &entries {
                if let Payload::Command(bytes) = &entry.payload {
                    names.learn(bytes);
                }
            }
        }
        names
    }

    fn print_one(&mut self, entry: &Entry, output: &mut dyn Write) -> io::Result<()> {
        self.look_for_sessions(entry);
        let mut fields = Fields::default();
        match (&entry.payload, self.contents) {
            (Payload::Empty, _) => fields.kind("new_leader"),
            (Payload::Membership(members), _) => fields.members(members, self.contents),
            (Payload::Command(bytes), Contents::Store) => fields.of_store(bytes),
            // The log of a store may have been copied alone.
            (Payload::Command(bytes), Contents::Unknown) if store::changes_users(bytes) => {
                fields.of_store(bytes)
            }
            (Payload::Command(bytes), Contents::Sessions) => fields.in_session(bytes, self),
            (Payload::Command(bytes), Contents::Unknown) => fields.opaque(bytes),
        }
        if entry.index > self.retained.committed {
            fields.add("unconfirmed", true);
        }
        write!(output, r#"{}"index":{},"term":{}"#, self.line_start, entry.index, entry.term)?;
        output.write_all(&fields.0)?;
        output.write_all(b"}\n")
    }
}

impl Fields {
    /// `value` must display as JSON.
    fn add(&mut self, name: &str, value: impl Display) {
        write!(self.0, r#","{name}":{value}"#).expect("a vector takes any bytes");
    }

    fn kind(&mut self, kind: &str) {
        self.add("kind", format_args!(r#""{kind}""#));
    }

    fn of_store(&mut self, entry: &Bytes) {
        self.kind("command");
        self.add("command", store::command(entry));
    }

    fn opaque(&mut self, bytes: &[u8]) {
        self.kind("command");
        self.add("bytes", json::of_bytes(bytes));
    }

    fn members(&mut self, members: &Membership, contents: Contents) {
        let shown = |id: NodeId| match contents {
            Contents::Store => id.to_string(),
            Contents::Sessions | Contents::Unknown => format!("{id:#}"),
        };
        let learners =
            members.members().iter().map(|member| member.id).filter(|id| members.is_learner(*id));
        self.kind("members");
        self.add("voters", json!(Vec::from_iter(members.voters().map(shown))));
        if members.is_joint() {
            self.add("outgoing", json!(Vec::from_iter(members.outgoing().map(shown))));
        }
        self.add("learners", json!(Vec::from_iter(learners.map(shown))));
    }

    fn in_session(&mut self, entry: &Bytes, printer: &Printer<'_>) {
        let (listed, clock_ms) = Listed::of(entry);
        if let Some(clock_ms) = clock_ms {
            self.add("time", json::of_time(clock_ms));
        }
        match listed {
            Listed::Command { call, key, encoding, bytes } => {
                let mut command = Vec::new();
                if encoding == Some(Encoding::MessagePack)
                    && let Some(named) = printer.named(bytes)
                    && json::transcode(&mut &named[..], &mut command).is_ok()
                {
                    self.kind("command");
                    self.add("command", String::from_utf8_lossy(&command));
                } else {
                    self.opaque(bytes);
                }
                if let Some(key) = key {
                    self.add("key", json::of_bytes(key));
                }
                self.add("call", format_args!(r#""{call:016x}""#));
            }
            Listed::Session => self.kind("session"),
            Listed::TimeOfDay(correction) => {
                self.kind("time_of_day");
                self.add("earliest", json!(date(correction.earliest_ms)));
                self.add("latest", json!(date(correction.latest_ms)));
            }
            Listed::Control(control) => self.control(&control),
            Listed::Other => match SkipVote::decode(entry) {
                Some(SkipVote { index, member }) => {
                    self.kind("skip");
                    self.add("node", json!(NodeId::new(member).map(|id| format!("{id:#}"))));
                    self.add("skipped", index);
                }
                None => self.opaque(entry),
            },
        }
    }

    fn control(&mut self, control: &Control) {
        match control {
            Control::Fire { .. } => self.kind("timer"),
            Control::Timer(Firing { timer, command, .. }) => {
                self.kind("timer");
                match timer.deadline() {
                    Deadline::Time(time) => self.add("due", json::of_time(time.as_millis() as u64)),
                    Deadline::TimeOfDay(time) => {
                        let since_1970 = time.duration_since(UNIX_EPOCH).unwrap_or_default();
                        self.add("due", json!(date(since_1970.as_millis() as u64)));
                    }
                }
                let mut text = Vec::new();
                if command
                    .as_ref()
                    .is_some_and(|bytes| json::transcode(&mut &bytes[..], &mut text).is_ok())
                {
                    self.add("command", String::from_utf8_lossy(&text));
                }
            }
            Control::Reject { index } => {
                self.kind("rejection");
                self.add("rejected", index);
            }
            Control::Check { unix_ms, .. } => {
                self.kind("check");
                self.add("date", json!(date(*unix_ms)));
            }
            Control::Report { node, check, .. } => {
                self.kind("report");
                self.add("node", json!(NodeId::new(*node).map(|id| format!("{id:#}"))));
                self.add("check", check);
            }
            Control::Found(_) | Control::FoundInFormat3(_) => self.kind("first_state"),
            other => {
                self.kind("control");
                self.add("control", json!(other));
            }
        }
    }
}

/// Formats a time as in RFC 3339.
fn date(unix_ms: u64) -> Option<String> {
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1000).try_into().ok()?).ok()?;
    let (hour, minute, second) = time.to_hms();
    Some(format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date()))
}
