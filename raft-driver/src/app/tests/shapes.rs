//! A command with shapes is read with the names that its proposer has meant, or not at all.
//!
//! `KONTIKI_TEST_SEED` is the first seed, and `KONTIKI_TEST_ROUNDS` the number of seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Cursor;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde::de::{MapAccess, Visitor};

use super::group::{Log, Node};
use super::*;
use crate::protocol::{CommandNames, Control, Image, Listed, Prepared, Response};
use crate::threshold::set_shrunk;

/// The entries of a group that has listed shapes, and its snapshot. See [`super::format`].
const RECORDED: &str = include_str!("format-6-shapes.txt");

/// The amounts of a command, by their names. Zero is left out, so the commands have sixteen shapes.
type Amounts = [u8; 4];

/// Defines a release whose command has the four amounts in this order.
macro_rules! release {
    ($app:ident, $command:ident, $($field:ident),*) => {
        #[derive(Debug, Default, Serialize, Deserialize)]
        struct $app {
            booked: Vec<$command>,
        }

        #[derive(Clone, Debug, Serialize, Deserialize)]
        struct $command {
            $(#[serde(default, skip_serializing_if = "is_zero")] $field: u8,)*
        }

        impl From<Amounts> for $command {
            fn from([debit, credit, fee, tax]: Amounts) -> Self {
                Self { debit, credit, fee, tax }
            }
        }

        impl From<$command> for Amounts {
            fn from(command: $command) -> Self {
                [command.debit, command.credit, command.fee, command.tax]
            }
        }

        impl App for $app {
            type Command = $command;
            type Response = $command;

            fn apply(&mut self, _: &Context, command: $command) -> $command {
                self.booked.push(command.clone());
                assert_ne!(command.tax, TRAP, "a trap");
                command
            }
        }

        impl Release for $app {
            fn booked(&self) -> Vec<Amounts> {
                self.booked.iter().cloned().map(Into::into).collect()
            }
        }
    };
}

/// The tax at which `apply` panics, so that the earlier commands are decoded again.
const TRAP: u8 = 99;

trait Release: App<Command: From<Amounts>, Response: Into<Amounts>> + Default {
    fn booked(&self) -> Vec<Amounts>;
}

release!(First, Booking, debit, credit, fee, tax);
release!(Second, Reordered, tax, fee, credit, debit);

fn is_zero(amount: &u8) -> bool {
    *amount == 0
}

/// A node of either release.
enum Member {
    First(Node<First>),
    Second(Node<Second>),
}

macro_rules! on {
    ($member:expr, |$node:ident| $body:expr) => {
        match $member {
            Member::First($node) => $body,
            Member::Second($node) => $body,
        }
    };
}

impl Member {
    fn new(id: usize, is_first: bool) -> Self {
        let id = id as u64 + 1;
        if is_first {
            Self::First(Node::new(id, First::default()))
        } else {
            Self::Second(Node::new(id, Second::default()))
        }
    }
}

/// Replaces the state of a node by a snapshot, as a repair does.
fn repair<A: App>(node: &Node<A>, (index, bytes): &(Index, Vec<u8>)) {
    let image = Image::<A>::read(&mut &bytes[..]).expect("readable");
    node.0.view().change(|replica| replica.repair(*index, image)).expect("repaired");
}

/// Proposes a command with the list of a node that may lag, and returns its response there.
fn book<A: Release>(node: &mut Node<A>, log: &mut Log, amounts: Amounts) -> Option<Amounts> {
    let response = node.call(log, &amounts.into()).ok().map(Into::into);
    if response.is_none() {
        log.control(&Control::Reject { index: log.entries.len() as u64 });
    }
    response
}

fn run(random: &mut Pcg64) {
    set_shrunk(random.random());
    let mut log = Log::founded(First::default());
    let mut members = [0, 1, 2].map(|at| Member::new(at, random.random()));
    let mut booked = Vec::new();
    for _ in 0..60 {
        let at = random.random_range(0..3);
        let source = (at + 1) % 3;
        let mut snapshot = |log: &Log| {
            on!(&mut members[source], |node| {
                node.follow(log);
                node.snapshot().expect("the source is sound")
            })
        };
        match random.random_range(0..12) {
            // An upgrade or a rollback, from a snapshot or from the whole log.
            0 => {
                let (index, bytes) = snapshot(&log);
                members[at] = Member::new(at, random.random());
                on!(&mut members[at], |node| node.0.restore(index, &mut Cursor::new(bytes)))
                    .expect("restored");
            }
            1 => members[at] = Member::new(at, random.random()),
            2 => {
                let fetched = snapshot(&log);
                on!(&members[at], |node| repair(node, &fetched));
                on!(&mut members[at], |node| node.follow(&log));
            }
            3 => {
                log.control(&Control::Force { node: source as u64 + 1 });
                let forced = snapshot(&log);
                for other in [at, (at + 2) % 3] {
                    on!(&mut members[other], |node| node.follow(&log));
                    on!(&members[other], |node| repair(node, &forced));
                }
                // A node that replays the whole log must not wait for that state again.
                log.entries.last_mut().expect("forced").payload = Payload::Empty;
            }
            4 => log.check(),
            _ => {
                let mut amounts: Amounts =
                    [1, 2, 3, 4].map(|amount| amount * random.random_range(0..2));
                if random.random_ratio(1, 10) {
                    amounts[3] = TRAP;
                }
                let response = on!(&mut members[at], |node| book(node, &mut log, amounts));
                assert_eq!(response, (amounts[3] != TRAP).then_some(amounts));
                booked.extend(response);
            }
        }
    }
    for member in &mut members {
        on!(member, |node| node.follow(&log));
        assert_eq!(on!(&*member, |node| node.state(Release::booked)), booked);
    }
    let (_, snapshot) = on!(&members[0], |node| node.snapshot()).expect("sound");
    let names = CommandNames::in_snapshot(&mut &snapshot[..]).expect("readable");
    assert_eq!(Vec::from_iter(listed(&log, &names).filter(|amounts| amounts[3] != TRAP)), booked);
}

/// Returns the commands in a log, as a dump without their types shows them.
fn listed(log: &Log, names: &CommandNames) -> impl Iterator<Item = Amounts> {
    log.entries.iter().filter_map(|entry| {
        let Payload::Command(entry) = &entry.payload else { return None };
        let (Listed::Command { bytes, .. }, _) = Listed::of(entry) else { return None };
        let named = names.named(bytes).expect("the snapshot has the names");
        let fields: BTreeMap<String, u8> = rmp_serde::from_slice(&named).expect("a plain map");
        Some(
            ["debit", "credit", "fee", "tax"]
                .map(|name| fields.get(name).map_or(0, |amount| *amount)),
        )
    })
}

#[test]
fn no_command_is_read_with_other_names() {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect(name));
    let first: u64 = setting("KONTIKI_TEST_SEED", 0);
    for seed in first..first + setting("KONTIKI_TEST_ROUNDS", 40) {
        let has_failed = std::panic::catch_unwind(|| run(&mut Pcg64::seed_from_u64(seed))).is_err();
        assert!(!has_failed, "repeat it with KONTIKI_TEST_SEED={seed}");
    }
}

fn started<A: App + Default>() -> (Log, Node<A>) {
    let log = Log::founded(A::default());
    let mut node = Node::new(1, A::default());
    node.follow(&log);
    (log, node)
}

fn has_name(bytes: &[u8], name: &str) -> usize {
    bytes.windows(name.len()).filter(|window| *window == name.as_bytes()).count()
}

#[test]
fn the_log_and_a_snapshot_have_the_names_of_a_struct_once() {
    let (mut log, mut node) = started::<First>();
    for number in 1..50 {
        assert_eq!(book(&mut node, &mut log, [number; 4]), Some([number; 4]));
    }
    let in_entry = |entry: &Entry| match &entry.payload {
        Payload::Command(bytes) => has_name(bytes, "credit"),
        _ => 0,
    };
    assert_eq!(log.entries.iter().map(in_entry).sum::<usize>(), 1);
    // The list, the path of the field, the response that the session keeps, and the table of the state.
    assert_eq!(has_name(&node.snapshot().expect("sound").1, "credit"), 4);
}

#[test]
fn a_command_with_the_shapes_of_a_group_before_its_restore_is_rejected() {
    let (mut log, mut before) = started::<First>();
    book(&mut before, &mut log, [1, 2, 3, 4]);
    let (mut log, mut restored) = started::<Second>();
    book(&mut restored, &mut log, [1, 2, 3, 4]);
    log.command_of(&before, &[5, 6, 7, 8].into());
    assert!(Response::panicked_at(&restored.last_response(&log)).is_some());
    assert_eq!(restored.state(Release::booked), [[1, 2, 3, 4]]);
}

#[test]
fn the_entry_of_another_host_gets_shapes_only_if_its_bytes_are_the_own_ones() {
    let (mut log, node) = started::<First>();
    let mut own = node.lists().prepare();
    own.encode::<First>(&[1, 2, 3, 4].into()).flatten().expect("accepted");
    let last = |log: &Log| match &log.entries.last().expect("a command").payload {
        Payload::Command(entry) => entry.clone(),
        _ => panic!("a command"),
    };
    log.command::<Second>([1, 2, 3, 4].into());
    assert_eq!(own.abbreviate(last(&log)), last(&log));
    log.command::<First>([1, 2, 3, 4].into());
    let abbreviated = own.abbreviate(last(&log));
    assert!(abbreviated.ends_with(own.command()));
    log.entries.truncate(log.entries.len() - 2);
    log.push(abbreviated);
    let mut reader = Node::new(2, Second::default());
    reader.follow(&log);
    assert_eq!(reader.state(Release::booked), [[1, 2, 3, 4]]);
}

/// Keeps its last command.
#[derive(Default, Serialize, Deserialize)]
struct Last<T, const VERSION: u32 = 1>(Option<T>);

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static, const VERSION: u32> App
    for Last<T, VERSION>
{
    const VERSION: u32 = VERSION;
    type Command = T;
    type Response = ();

    fn apply(&mut self, _: &Context, command: T) {
        self.0 = Some(command);
    }
}

#[test]
fn shapes_never_lengthen_a_large_command() {
    #[derive(Serialize, Deserialize)]
    struct Blob {
        a: String,
    }
    let (_, node) = started::<First>();
    let blob = Blob { a: "x".repeat(1 << 20) };
    let [named, own] = [Prepared::default(), node.lists().prepare()].map(|mut prepared| {
        prepared.encode::<Last<Blob>>(&blob).flatten().expect("accepted");
        prepared.command().len()
    });
    assert_eq!(own, named);
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Point {
    x: u8,
    y: u8,
}

/// Lets a release with the command `New` and this version replay two commands of a release with `Old`. The second one has no names.
fn replay<Old, New, const VERSION: u32>(command: &Old, check: impl FnOnce(Result<&New, String>))
where
    Last<Old>: App<Command = Old>,
    Last<New, VERSION>: App<Command = New>,
{
    let mut log = Log::founded(Last::<Old>(None));
    let mut old = Node::new(1, Last::<Old>(None));
    for _ in 0..2 {
        old.follow(&log);
        log.command_of(&old, command);
    }
    let mut new = Node::new(2, Last::<New, VERSION>(None));
    let result = new.try_follow(&log);
    new.state(|last| check(result.map(|_| last.0.as_ref().expect("executed"))));
}

#[test]
fn the_rules_for_changing_a_type_hold_with_shapes() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Grown {
        #[serde(default)]
        z: u8,
        y: u8,
        #[serde(alias = "x")]
        across: u8,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Shrunk {
        x: u8,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Flat {
        y: u8,
        #[serde(flatten)]
        rest: Shrunk,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Either {
        Text(String),
        Point(Point),
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind", content = "at")]
    enum Adjacent {
        Move(Point),
    }
    let point = || Point { x: 1, y: 2 };
    replay::<_, _, 2>(&point(), |new| assert_eq!(new, Ok(&Shrunk { x: 1 })));
    replay::<_, _, 2>(&point(), |new| assert_eq!(new, Ok(&Grown { z: 0, y: 2, across: 1 })));
    replay::<_, _, 1>(&point(), |new| assert_eq!(new, Ok(&Flat { y: 2, rest: Shrunk { x: 1 } })));
    replay::<_, _, 1>(&point(), |new| assert_eq!(new, Ok(&Either::Point(point()))));
    replay::<_, _, 1>(&Adjacent::Move(point()), |new| {
        assert_eq!(new, Ok(&Adjacent::Move(point())))
    });
    replay::<_, Shrunk, 1>(&point(), |new| {
        group::assert_says(&new.expect_err("y has data"), &["the field `y` is unknown"])
    });
}

#[test]
fn a_deserialize_that_accepts_only_a_map_gets_one() {
    #[derive(Debug, PartialEq, Serialize)]
    struct ByHand {
        x: u8,
        y: u8,
    }
    struct MapOnly;

    impl<'de> Visitor<'de> for MapOnly {
        type Value = ByHand;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a map")
        }

        fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<ByHand, M::Error> {
            let mut fields = BTreeMap::<&str, u8>::new();
            while let Some((name, value)) = map.next_entry()? {
                fields.insert(name, value);
            }
            Ok(ByHand { x: fields["x"], y: fields["y"] })
        }
    }

    impl<'de> Deserialize<'de> for ByHand {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_struct("Point", &["x", "y"], MapOnly)
        }
    }
    replay::<_, _, 1>(&Point { x: 1, y: 2 }, |new| assert_eq!(new, Ok(&ByHand { x: 1, y: 2 })));
}

#[test]
fn the_recorded_shapes_of_format_6_give_the_recorded_state() {
    let (entries, snapshot) = format::read(RECORDED);
    let mut log = Log::founded(First::default());
    log.entries.clear();
    entries.into_iter().for_each(|entry| _ = log.push(entry));
    let mut replayed = Node::restarted(1, First::default(), &log);
    replayed.follow(&log);
    assert_eq!(replayed.standing(), "sound");
    let mut restored = Node::new(2, Second::default());
    restored.0.restore(replayed.0.applied(), &mut &snapshot[..]).expect("readable");
    log.command_of(&replayed, &[9, 8, 7, 6].into());
    restored.follow(&log);
    assert_eq!(
        restored.state(Release::booked),
        [[1, 2, 3, 4], [5, 6, 7, 8], [1, 0, 0, 2], [9, 8, 7, 6]]
    );
}

#[test]
fn a_command_has_the_ids_of_its_empty_and_skipped_fields_for_a_decode_test() {
    let fields = |amounts: Amounts| {
        let prepared = Prepared::new::<First>(&amounts.into()).flatten();
        BTreeSet::from_iter(prepared.expect("accepted").facts().iter().copied())
    };
    assert!(!fields([1, 2, 3, 0]).is_subset(&fields([1, 2, 3, 4])));
}

#[test]
fn optional_fields_leave_room_in_the_list_for_other_commands() {
    macro_rules! update {
        ($($name:ident)*) => {
            #[derive(Serialize, Deserialize)]
            struct Update { $(#[serde(default, skip_serializing_if = "is_zero")] $name: u8,)* }

            fn update(mut bits: u16) -> Update {
                Update { $($name: { bits = bits.rotate_right(1); (bits >> 15) as u8 },)* }
            }
        };
    }
    update!(a b c d e f g h i j k l);
    type Either = Last<Result<Update, Point>>;
    let mut log = Log::founded::<Either>(Last(None));
    let mut node = Node::<Either>::new(1, Last(None));
    node.follow(&log);
    for bits in 0..1500 {
        assert_eq!(node.call(&mut log, &Ok(update(bits))), Ok(()));
    }
    let point = Err(Point { x: 1, y: 2 });
    node.call(&mut log, &point).expect("executed");
    assert!(!log.command_of(&node, &point).command().contains(&b'y'), "its names are listed");
    assert!(node.snapshot().expect("sound").1.len() < 4000);
}
