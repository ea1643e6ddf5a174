//! `AppliedState` gives a state each command once, or refuses.

use std::io::{self, Read};
use std::sync::Arc;

use kontiki_core::{
    Entry, Event, Index, LogPosition, LogStore, Membership, NodeId, Payload, Snapshot,
    SnapshotMark, SnapshotStore, Term, Ticket, Write,
};
use kontiki_storage::{
    AppliedState, ApplyError, Identity, MemoryState, Options, Preparation, SnapshotError, Wal,
    WalError,
};
use tempfile::TempDir;

/// The applied commands. The command at index 1 is `a`, and so on.
#[derive(Debug, Default)]
struct Text(String);

impl MemoryState for Text {
    type Response = usize;

    fn apply(&mut self, command: &[u8]) -> usize {
        self.0 += &String::from_utf8_lossy(command);
        self.0.len()
    }

    fn decode(snapshot: &mut dyn Read) -> io::Result<Self> {
        io::read_to_string(snapshot).map(Self)
    }
}

struct Node {
    wal: Wal,
    applied: AppliedState<Text>,
    _dir: TempDir,
}

fn at(index: u64) -> LogPosition {
    LogPosition { term: Term(1), index: Index(index) }
}

impl Node {
    /// Returns a node whose log has the commands `a` to `f`, and which has applied none.
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let node_id = NodeId::new(1).expect("not zero");
        let identity = Identity { cluster_id: 7, node_id, incarnation: 1 };
        let members = Membership::new([node_id]).expect("a voter");
        let options = Options { preparation: Preparation::Inline, ..Options::default() };
        let (wal, recovered) =
            Wal::create(dir.path(), identity, &members, &options).expect("created");
        let (applied, saved) = AppliedState::start(&wal, recovered);
        assert_eq!(saved.applied, applied.index());
        let mut node = Self { wal, applied, _dir: dir };
        node.persist(1..7, None);
        node
    }

    fn persist(&mut self, indexes: std::ops::Range<u8>, snapshot: Option<Box<SnapshotMark>>) {
        let entry = |index: u8| {
            let payload = Payload::Command(vec![b'a' + index - 1].into());
            Entry { index: Index(index.into()), term: Term(1), payload }
        };
        let entries = indexes.map(entry).collect();
        let write = Write {
            ticket: Ticket(1),
            truncate: None,
            entries,
            hard_state: None,
            snapshot,
            knowledge: None,
        };
        self.wal.persist(&[write]).expect("written");
    }

    /// Writes a snapshot whose last index is the length of `state`.
    fn publish(&self, state: &[u8]) -> Snapshot {
        let membership = Arc::new(self.wal.founders().clone());
        let last = at(state.len() as u64);
        let snapshot = Snapshot { last, membership, membership_index: Index::ZERO };
        let mut sink = self.wal.snapshots().build(&snapshot).expect("begun");
        sink.write(state).expect("written");
        sink.publish().expect("published");
        snapshot
    }

    /// Replaces the log and all older snapshots, as after a snapshot from the leader.
    fn receive(&mut self, state: &[u8]) {
        let snapshot = self.publish(state);
        let base = snapshot.last;
        self.persist(0..0, Some(Box::new(SnapshotMark { snapshot, base })));
    }

    fn apply(&mut self, first: u64, last: u64) -> Result<Event, ApplyError> {
        self.applied.apply(Index(first), Index(last), |_, _| {})
    }

    fn state(&self) -> (&str, u64) {
        (&self.applied.state().0, self.applied.index().0)
    }
}

#[test]
fn an_install_takes_the_named_snapshot_and_its_index_although_a_newer_one_exists() {
    let mut node = Node::new();
    node.publish(b"ab");
    node.publish(b"abcd");
    assert_eq!(node.applied.install(at(2)).expect("installed"), Event::Applied(Index(2)));
    assert_eq!(node.state(), ("ab", 2));
    let mut responses = Vec::new();
    let respond = |index, length| responses.push((index, length));
    let event = node.applied.apply(Index(3), Index(4), respond).expect("applied");
    assert_eq!(event, Event::Applied(Index(4)));
    assert_eq!(responses, [(Index(3), 3), (Index(4), 4)]);
    assert_eq!(node.state(), ("abcd", 4));
}

#[test]
fn effects_out_of_order_are_refused_and_change_nothing() {
    let mut node = Node::new();
    node.publish(b"ab");
    node.publish(b"abcd");
    node.apply(1, 2).expect("applied");
    // An `Apply` that overtakes an `Install`, one that is repeated, and an `Install` that is late.
    for result in [node.apply(5, 6), node.apply(2, 3), node.applied.install(at(2))] {
        assert!(matches!(result, Err(ApplyError::OutOfOrder { .. })), "{result:?}");
    }
    assert_eq!(node.state(), ("ab", 2));
    node.applied.install(at(4)).expect("installed");
    let overtaken = node.apply(3, 3);
    assert!(matches!(overtaken, Err(ApplyError::OutOfOrder { .. })), "{overtaken:?}");
    node.apply(5, 6).expect("applied");
    assert_eq!(node.state(), ("abcdef", 6));
}

#[test]
fn effects_that_a_later_snapshot_has_replaced_are_skipped() {
    let mut node = Node::new();
    node.apply(1, 1).expect("applied");
    node.receive(b"abcdefg");
    node.persist(8..9, None);
    node.receive(b"abcdefghij");
    node.persist(11..12, None);
    for result in [node.apply(2, 3), node.applied.install(at(7)), node.apply(8, 8)] {
        assert_eq!(result.expect("skipped"), Event::Applied(Index(1)));
    }
    assert_eq!(node.state(), ("a", 1));
    node.applied.install(at(10)).expect("installed");
    node.apply(11, 11).expect("applied");
    assert_eq!(node.state(), ("abcdefghijk", 11));
}

#[test]
fn a_snapshot_that_is_missing_damaged_or_undecodable_is_an_error() {
    let mut node = Node::new();
    node.receive(b"abcdefg\xff");
    let undecodable = node.applied.install(at(8));
    assert!(matches!(undecodable, Err(ApplyError::Decode { .. })), "{undecodable:?}");

    let path = node.wal.snapshots().at(at(8)).expect("present").path().to_owned();
    let mut bytes = std::fs::read(&path).expect("readable");
    let data = bytes.windows(7).position(|window| window == b"abcdefg").expect("the state");
    bytes[data] ^= 1;
    std::fs::write(&path, bytes).expect("written");
    let cause = |result| match result {
        Err(ApplyError::Storage(WalError::Snapshot(error))) => error,
        other => panic!("{other:?}"),
    };
    assert!(matches!(cause(node.applied.install(at(8))), SnapshotError::Damaged(_)));

    std::fs::remove_file(path).expect("removed");
    assert!(matches!(cause(node.applied.install(at(8))), SnapshotError::Missing { .. }));
    assert_eq!(node.state(), ("", 0));
}

#[test]
fn a_durable_mark_removes_only_the_snapshots_that_it_replaces() {
    let mut node = Node::new();
    let snapshots = node.wal.snapshots();
    let present = || [1, 2, 4].map(|last| snapshots.at(at(last)).is_ok());
    let [_, second, fourth] = [&b"a"[..], b"ab", b"abcd"].map(|state| node.publish(state));
    // A durable state marks an index without a file, and peers still need the one before it.
    let without_file = Snapshot { last: at(3), ..second };
    node.persist(0..0, Some(Box::new(SnapshotMark { snapshot: without_file, base: at(2) })));
    assert_eq!(present(), [false, true, true]);
    node.persist(0..0, Some(Box::new(SnapshotMark { snapshot: fourth, base: at(2) })));
    assert_eq!(present(), [false, false, true]);
}

#[test]
fn a_snapshot_is_saved_only_at_the_index_of_the_state() {
    let mut node = Node::new();
    let second = node.publish(b"ab");
    let third = Snapshot { last: at(3), ..second.clone() };
    node.apply(1, 3).expect("applied");
    assert!(matches!(node.applied.save(second, b"abc"), Err(ApplyError::OutOfOrder { .. })));
    let saved = node.applied.save(third.clone(), b"abc").expect("saved");
    assert_eq!(saved, Some(Event::SnapshotTaken(third.clone())));

    node.receive(b"abcdefgh");
    node.apply(4, 5).expect("skipped");
    assert_eq!(
        node.applied.save(Snapshot { last: at(5), ..third }, b"abc").expect("skipped"),
        None
    );
}

#[test]
fn the_next_start_gets_the_incarnation_and_the_written_knowledge() {
    let Node { mut wal, _dir: dir, .. } = Node::new();
    let mut knowledge = wal.knowledge();
    knowledge.lease_promise_ms = 700;
    let empty = kontiki_testkit::conformance::writes::entries([]);
    wal.persist(&[Write { knowledge: Some(Box::new(knowledge.clone())), ..empty }])
        .expect("written");
    let identity = wal.identity();
    drop(wal);
    let (_, recovered) =
        Wal::open(dir.path(), identity.owner(), &Options::default()).expect("opened");
    let saved = recovered.into_saved(Index::ZERO);
    assert_eq!(saved.incarnation.map(|disk| disk.get()), Some(identity.incarnation));
    assert_eq!(saved.knowledge, knowledge);
}

#[test]
fn a_log_from_which_no_core_could_start_is_not_created() {
    let dir = tempfile::tempdir().expect("a directory");
    let identity =
        Identity { cluster_id: 7, node_id: NodeId::new(1).expect("not zero"), incarnation: 0 };
    let created = Wal::create(dir.path(), identity, &Membership::unknown(), &Options::default());
    assert!(created.is_err_and(|error| error.to_string().contains("other than zero")));
    assert_eq!(dir.path().read_dir().expect("a directory").count(), 0);
}
