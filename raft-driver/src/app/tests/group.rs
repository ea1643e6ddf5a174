//! A log that tests write by hand, and replicas that apply it.

use std::io::Cursor;

use super::*;
use crate::protocol::{
    Control, Overview, Prepared, Replica, Response, Roster, ShapeLists, Standing, Supervisor,
    Surroundings,
};
use crate::sessions::{Head, Order};

/// A log in which the group is founded and a session is open.
pub(super) struct Log {
    pub(super) entries: Vec<Entry>,
    pub(super) term: Term,
    pub(super) unix_ms: u64,
    pub(super) session: u64,
}

impl Log {
    /// Returns the log with these recorded entries. Further commands continue its last session.
    pub(super) fn recorded(entries: Vec<Bytes>) -> Self {
        let mut log = Self { entries: Vec::new(), term: Term(1), unix_ms: 0, session: 0 };
        for entry in entries {
            let request = Frame::decode(&entry).map(|frame| frame.request);
            let index = log.push(entry);
            if matches!(request, Some(Request::Open { .. })) {
                log.session = index;
            }
        }
        log
    }

    pub(super) fn founded<A: App>(state: A) -> Self {
        let mut log = Self { entries: Vec::new(), term: Term(1), unix_ms: 0, session: 0 };
        let founder = Runner::new(state).expect("encodable");
        let mut founding = founder.view().look(|it| it.founding(1)).expect("encodable");
        loop {
            let (part, is_last) = founding.next_entry(100).expect("decodable");
            log.control(&part);
            if is_last {
                break;
            }
        }
        let open = Frame { clock_ms: 0, request: Request::Open { lifetime_ms: u64::MAX } };
        log.session = log.push(open.encode());
        log
    }

    /// Gives each control entry the head that 0.1.6 wrote, so that the group stays in format 6.
    pub(super) fn in_format_6(mut self) -> Self {
        for entry in &mut self.entries {
            if let Payload::Command(bytes) = &mut entry.payload
                && let Some(control) = bytes.strip_prefix(b"\xf5K\x09")
            {
                *bytes = [b"\xf5K\x07", control].concat().into();
            }
        }
        self
    }

    pub(super) fn push(&mut self, bytes: Bytes) -> u64 {
        let index = Index(self.entries.len() as u64 + 1);
        self.entries.push(Entry { index, term: self.term, payload: Payload::Command(bytes) });
        index.0
    }

    pub(super) fn control(&mut self, control: &Control) -> u64 {
        self.push(control.encode())
    }

    /// Appends a command of the release `A`.
    pub(super) fn command<A: App>(&mut self, command: A::Command) -> (u64, Prepared) {
        let prepared = Prepared::new::<A>(&command).expect("encodable");
        self.propose(prepared.expect("decodable"))
    }

    /// Appends a command that a node has encoded with the shapes that it knows.
    pub(super) fn command_of<A: App>(&mut self, node: &Node<A>, command: &A::Command) -> Prepared {
        let mut prepared = node.lists().prepare();
        prepared.encode::<A>(command).flatten().expect("accepted");
        self.propose(prepared).1
    }

    /// Appends a command with a key.
    pub(super) fn keyed<A: App>(&mut self, key: &[u8], command: &A::Command) {
        let mut prepared = Prepared::new::<A>(command).flatten().expect("accepted");
        prepared.set_key::<A>(key, command).expect("encodable");
        let (session, number) = (self.session, self.entries.len() as u64);
        let head = Head { clock_ms: 0, session, number, answered: number, order: Order::Any };
        self.push(prepared.entry(head));
    }

    fn propose(&mut self, prepared: Prepared) -> (u64, Prepared) {
        let (session, number) = (self.session, self.entries.len() as u64);
        let command = prepared.command().to_vec().into();
        let request = Request::Execute { session, number, answered: number, command };
        (self.push(Frame { clock_ms: 0, request }.encode_after(prepared.label())), prepared)
    }

    pub(super) fn check(&mut self) {
        let roster = around().roster;
        self.control(&Control::Check { roster, unix_ms: self.unix_ms, is_start: false });
    }

    /// Lets a node apply the log, and appends its report if it has one.
    pub(super) fn report<A: App>(&mut self, node: &mut Node<A>) -> bool {
        node.follow(self);
        let report = node.0.view().look(|replica| replica.report(usize::MAX));
        report.map(|report| self.control(&report)).is_some()
    }

    /// Compares the nodes until none of them asks for another check.
    pub(super) fn settle<A: App>(&mut self, nodes: &mut [Node<A>]) {
        for _ in 0..4 {
            self.compare(nodes);
            if !nodes.iter().any(|node| node.overview().needs_check && node.standing() == "sound") {
                return;
            }
        }
        panic!("the group is checked for ever");
    }

    /// Appends a check, and the reports of these nodes.
    pub(super) fn compare<A: App>(&mut self, nodes: &mut [Node<A>]) {
        self.check();
        for node in nodes.iter_mut() {
            self.report(node);
        }
        nodes.iter_mut().for_each(|node| node.follow(self));
    }
}

pub(super) struct Node<A>(pub(super) Runner<A>);

impl<A: App> Node<A> {
    pub(super) fn new(id: u64, state: A) -> Self {
        let runner = Runner::new(state).expect("encodable");
        runner.view().change(|replica| replica.identify(id));
        Self(runner)
    }

    /// Starts a node that has this log on its disk.
    pub(super) fn restarted(id: u64, state: A, log: &Log) -> Self {
        let mut node = Self::new(id, state);
        node.0.preview(&mut log.entries.iter().cloned());
        node
    }

    /// Applies the new entries one by one, and returns the last outcome.
    pub(super) fn try_follow(&mut self, log: &Log) -> Result<Option<Outcome>, String> {
        let mut answers = Vec::new();
        for entry in log.entries[self.0.applied().0 as usize..].chunks(1) {
            self.0.apply(entry, &mut answers).map_err(|error| error.to_string())?;
        }
        Ok(answers.pop().map(|answer| answer.outcome))
    }

    pub(super) fn follow(&mut self, log: &Log) {
        self.try_follow(log).expect("the node does not stop");
    }

    pub(super) fn execute(&mut self, log: &mut Log, command: A::Command) -> Response<A::Response> {
        log.command::<A>(command);
        let Ok(Some(Outcome::Executed(response))) = self.try_follow(log) else { panic!("stopped") };
        Response::decode::<A>(&response).expect("decodable")
    }

    pub(super) fn lists(&self) -> ShapeLists {
        self.0.view().look(|replica| replica.shape_lists().clone())
    }

    /// Applies the log, and returns the bytes of the last response.
    pub(super) fn last_response(&mut self, log: &Log) -> Bytes {
        let Ok(Some(Outcome::Executed(response))) = self.try_follow(log) else { panic!("stopped") };
        response
    }

    /// Executes a command as the engine does, with shapes.
    pub(super) fn call(
        &mut self,
        log: &mut Log,
        command: &A::Command,
    ) -> Result<A::Response, String> {
        log.command_of(self, command);
        let response = self.last_response(log);
        match self.lists().response::<A>(&response) {
            Ok(Response::Executed(response)) => Ok(response),
            Ok(_) => Err("rejected".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(super) fn snapshot(&self) -> Result<(Index, Vec<u8>), String> {
        let mut bytes = Vec::new();
        let mut snapshot = self.0.snapshot().map_err(|error| error.to_string())?;
        snapshot.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        Ok((self.0.applied(), bytes))
    }

    pub(super) fn restore<B: App>(&mut self, from: &Node<B>) -> Result<(), String> {
        let (index, bytes) = from.snapshot()?;
        self.0.restore(index, &mut Cursor::new(bytes)).map_err(|error| error.to_string())
    }

    pub(super) fn state<T>(&self, read: impl FnOnce(&A) -> T) -> T {
        self.0.view().read(read)
    }

    /// Calls the supervisor as the engine of a node does that has caught up.
    pub(super) fn supervise<T>(&self, call: impl FnOnce(&mut Supervisor) -> T) -> T {
        self.0.view().look(|replica| replica.supervision().clone()).change(|supervisor| {
            supervisor.on_caught_up(Index::ZERO);
            call(supervisor)
        })
    }

    pub(super) fn overview(&self) -> Overview {
        self.0.view().look(Replica::overview)
    }

    /// Returns "sound", or the standing with its reason.
    pub(super) fn standing(&self) -> String {
        match self.overview().standing {
            Standing::Sound => "sound".into(),
            Standing::Disputed(reason) => format!("disputed: {reason}"),
            Standing::Diverged(reason) => format!("diverged: {reason}"),
        }
    }
}

/// Returns the surroundings of a member of three voters.
pub(super) fn around() -> Surroundings {
    let roster = Roster { voters: vec![1, 2, 3], learners: Vec::new() };
    Surroundings { roster, version: 1, entry_bytes_max: usize::MAX }
}

#[track_caller]
pub(super) fn assert_says(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{text:?} lacks one of {parts:?}");
}
