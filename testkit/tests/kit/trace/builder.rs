//! Builds traces of three nodes step by step.

use std::collections::BTreeMap;

use kontiki_testkit::trace::{
    Checker, EntryMark, Figures, HardStateMark, InvalidRecord, Line, MembersMark, MessageSummary,
    Persist, Position, Record, RecordKind, Role, Start, VERSION,
};

/// A trace under construction. Each record advances the time.
#[derive(Clone, Debug, Default)]
pub(crate) struct TraceBuilder {
    records: Vec<Record>,
    runs: BTreeMap<u64, u64>,
}

impl TraceBuilder {
    /// Creates a trace of a new group with N1, N2 and N3.
    pub(crate) fn founded() -> Self {
        let mut trace = Self::default();
        (1..=3).for_each(|node| trace.start(node, empty()));
        trace
    }

    /// Creates a trace in which N1 is the leader of term 1 and has written its first entry durably.
    pub(crate) fn led() -> Self {
        let mut trace = Self::founded();
        trace.campaign(1, 1, Position(0, 0));
        trace.vote(2, 1, 1, Position(0, 0));
        trace.receive(1, 2, 1, MessageSummary::VoteReply { granted: true });
        trace.role(1, 1, Role::Leader);
        trace.append(1, 2, 1);
        trace.persisted(1, 2);
        trace
    }

    /// Creates a trace in which that entry is committed on N1 and N2.
    pub(crate) fn committed() -> Self {
        let mut trace = Self::led();
        trace.accept(2, 2, (1, 1), Position(0, 0), 1);
        trace.receive(1, 2, 1, MessageSummary::Accept { matched: 1 });
        trace.put(1, RecordKind::Commit { index: 1 });
        trace.receive(2, 1, 1, MessageSummary::Commit { commit: 1 });
        trace.put(2, RecordKind::Commit { index: 1 });
        trace
    }

    pub(crate) fn put(&mut self, node: u64, what: RecordKind) {
        let run = self.runs.get(&node).copied().unwrap_or_default();
        let at = self.records.len() as u64 + 1;
        self.records.push(Record { node, run, at, what });
    }

    pub(crate) fn start(&mut self, node: u64, start: Start) {
        *self.runs.entry(node).or_default() += 1;
        self.put(node, RecordKind::Start(Box::new(start)));
    }

    pub(crate) fn receive(&mut self, node: u64, from: u64, term: u64, says: MessageSummary) {
        self.put(node, RecordKind::Receive { from, term, says });
    }

    pub(crate) fn send(&mut self, node: u64, to: u64, term: u64, says: MessageSummary) {
        self.put(node, RecordKind::Send { to, term, says });
    }

    pub(crate) fn role(&mut self, node: u64, term: u64, role: Role) {
        self.put(node, RecordKind::Role { term, role, leader: None, last: Position(0, 0) });
    }

    pub(crate) fn persist(&mut self, node: u64, write: Persist) {
        self.put(node, RecordKind::Persist(write));
    }

    pub(crate) fn persisted(&mut self, node: u64, ticket: u64) {
        self.put(node, RecordKind::Persisted { ticket });
    }

    /// `node` writes its vote in `term` with the given ticket.
    pub(crate) fn promise(&mut self, node: u64, ticket: u64, term: u64, vote: Option<u64>) {
        let hard_state = Some(HardStateMark { term, vote, commit: 0 });
        self.persist(node, Persist { ticket, hard_state, ..Persist::default() });
    }

    /// `node` campaigns in `term` after its own vote is durable.
    pub(crate) fn campaign(&mut self, node: u64, term: u64, last: Position) {
        self.put(node, RecordKind::Timer);
        self.role(node, term, Role::Candidate);
        self.promise(node, term, term, Some(node));
        self.persisted(node, term);
        for to in (1..=3).filter(|to| *to != node) {
            self.send(node, to, term, MessageSummary::Vote { last, transfer: false });
        }
    }

    /// `node` votes for `candidate` and sends the vote once it is durable.
    pub(crate) fn vote(&mut self, node: u64, candidate: u64, term: u64, last: Position) {
        self.receive(node, candidate, term, MessageSummary::Vote { last, transfer: false });
        self.role(node, term, Role::Follower);
        self.promise(node, term, term, Some(candidate));
        self.persisted(node, term);
        self.send(node, candidate, term, MessageSummary::VoteReply { granted: true });
    }

    /// `node` writes an entry of `term` at index `ticket - 1`.
    pub(crate) fn append(&mut self, node: u64, ticket: u64, term: u64) {
        self.persist(node, entries(ticket, &[EntryMark(ticket - 1, term, checksum(term))]));
    }

    /// `node` writes an entry from `leader` and acknowledges it once it is durable.
    pub(crate) fn accept(
        &mut self,
        node: u64,
        ticket: u64,
        (index, term): (u64, u64),
        previous: Position,
        leader: u64,
    ) {
        self.receive(node, leader, term, MessageSummary::Append { previous, count: 1, commit: 0 });
        self.persist(node, entries(ticket, &[EntryMark(index, term, checksum(term))]));
        self.persisted(node, ticket);
        self.send(node, leader, term, MessageSummary::Accept { matched: index });
    }

    pub(crate) fn records(&self) -> &[Record] {
        &self.records
    }

    pub(crate) fn check(&self) -> Result<Figures, InvalidRecord> {
        check(&self.records)
    }

    /// Asserts that the last record is the first one to violate a rule.
    pub(crate) fn assert_violation(&self, rule: &str, words: &str) {
        let found = self.check().expect_err("a rule is violated");
        assert_eq!((found.rule, found.line.number), (rule, self.records.len()), "{found}");
        assert!(found.to_string().contains(words), "{found}");
    }

    pub(crate) fn assert_valid(&self) -> Figures {
        self.check().unwrap_or_else(|found| panic!("{found}\n{:?}", found.record))
    }
}

pub(crate) fn check(records: &[Record]) -> Result<Figures, InvalidRecord> {
    let mut checker = Checker::new();
    for (record, number) in records.iter().zip(1..) {
        checker.observe(Line { file: 0, number }, record)?;
    }
    Ok(checker.figures())
}

pub(crate) fn checksum(term: u64) -> u32 {
    1000 + term as u32
}

pub(crate) fn entries(ticket: u64, entries: &[EntryMark]) -> Persist {
    Persist { ticket, entries: entries.to_vec(), ..Persist::default() }
}

/// Returns the record of a node that starts for the first time.
pub(crate) fn empty() -> Start {
    let members = MembersMark { voters: vec![1, 2, 3], ..MembersMark::default() };
    Start { version: VERSION, disk: Some(0), members, ..Start::default() }
}

/// Returns the record of a node that restarts with this state.
pub(crate) fn back(term: u64, vote: Option<u64>, terms: &[Position], last: u64) -> Start {
    let newest = terms.last().map_or(0, |run| run.0);
    Start {
        hard_state: HardStateMark { term, vote, commit: 0 },
        terms: terms.to_vec(),
        last: Position(newest, last),
        ..empty()
    }
}
