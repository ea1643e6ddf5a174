//! A value comes back as it was, or is refused; also while a group changes its format.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::group::{Log, Node, assert_says};
use super::releases::{Last, assert_survives, node};
use super::*;
use crate::protocol::{Format, Prepared, Response};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Patch {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_admin: bool,
    email: Option<Option<String>>,
}

/// Serde decodes `Paid` as `Open`, because it ignores unknown fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Order {
    Open { amount: u64 },
    Paid { amount: u64, receipt: u64 },
}

const PAID: Order = Order::Paid { amount: 1, receipt: 2 };

/// A state that its commands give values which they could not carry.
#[derive(Default, Serialize, Deserialize)]
struct Shop {
    text: String,
    notes: Vec<Option<Value>>,
    orders: Vec<Order>,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Write(usize),
    Note,
    Pay,
    Panic,
}

impl App for Shop {
    type Command = Step;
    type Response = Option<Order>;

    fn apply(&mut self, _: &Context, step: Step) -> Option<Order> {
        match step {
            Step::Write(len) => self.text = "x".repeat(len),
            Step::Note => self.notes.push(Some(Value::Null)),
            Step::Pay => self.orders.push(PAID),
            Step::Panic => panic!("on purpose"),
        }
        self.orders.last().cloned()
    }
}

/// Returns a recorded log, which has one entry per line in hexadecimal.
fn recorded(entries: &str) -> Log {
    Log::recorded(format::unhex(entries))
}

fn refusal<A: App>(command: A::Command) -> String {
    Prepared::new::<A>(&command).expect_err("it would be changed").to_string()
}

#[test]
fn a_skipped_field_beside_a_nested_option_is_kept() {
    let patch = Patch { is_admin: false, email: Some(None) };
    assert_survives(patch);
}

#[test]
fn a_command_that_would_come_back_changed_is_refused() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Traced {
        #[serde(skip_deserializing)]
        trace: u8,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Number {
        Narrow(u8),
        Wide(u64),
    }
    assert_says(&refusal::<Last<Order>>(PAID), &["`receipt`", "`untagged`"]);
    assert_says(&refusal::<Last<Traced>>(Traced { trace: 1 }), &["`trace`"]);
    assert_says(&refusal::<Last<Number>>(Number::Wide(1)), &["changed"]);
    assert_survives(Traced { trace: 0 });
    assert_survives(Number::Wide(256));
}

#[test]
fn a_response_that_would_come_back_changed_is_an_error_of_an_executed_command() {
    let (mut log, mut node) = (Log::founded(Shop::default()), node::<Shop>());
    log.command::<Shop>(Step::Pay);
    let Ok(Some(Outcome::Executed(response))) = node.try_follow(&log) else { panic!("stopped") };
    let error = Response::decode::<Shop>(&response).expect_err("it would be `Open`");
    assert_says(&error.to_string(), &["changed in `receipt`"]);
    node.state(|it| assert_eq!(it.orders, [PAID]));
}

#[test]
fn a_response_with_a_null_in_an_option_arrives_in_each_format() {
    #[derive(Default, Serialize, Deserialize)]
    struct Null;
    impl App for Null {
        type Command = ();
        type Response = Option<Value>;
        fn apply(&mut self, _: &Context, (): ()) -> Option<Value> {
            Some(json!(null))
        }
    }
    let expected = Response::Executed(Some(Value::Null));
    assert_eq!(node::<Null>().execute(&mut Log::founded(Null), ()), expected);
    let response = node::<Null>().last_response(&recorded(include_str!("format-2-null.txt")));
    assert_eq!(Response::decode::<Null>(&response), Ok(expected));
}

#[test]
fn all_of_a_snapshot_is_checked() {
    let written = |step| {
        let mut log = Log::founded(Shop::default());
        log.command::<Shop>(Step::Write(1 << 20));
        log.command::<Shop>(step);
        log
    };
    let restored = |log: Log| {
        let mut writer = node::<Shop>();
        writer.follow(&log);
        let (index, snapshot) = writer.snapshot()?;
        let mut reader = node::<Shop>();
        reader.0.restore(index, &mut &snapshot[..]).expect("a snapshot can be read");
        Ok::<_, String>(reader.state(|it| (it.text.len(), it.notes.clone())))
    };
    assert_eq!(restored(written(Step::Note)), Ok((1 << 20, vec![Some(json!(null))])));
    // The same two commands in format 2.
    assert_eq!(
        restored(recorded(include_str!("format-2-shop.txt"))),
        restored(written(Step::Note))
    );
    let error = restored(written(Step::Pay)).expect_err("the receipt would be lost");
    assert_says(&error, &["could not be restored", "`orders.*.receipt`", "`untagged`"]);
    assert!(Runner::new(Shop { orders: vec![PAID], ..Shop::default() }).is_err());
}

#[test]
fn undoing_a_panic_changes_no_value() {
    let (mut log, mut node) = (Log::founded(Shop::default()), node::<Shop>());
    log.command::<Shop>(Step::Pay);
    for _ in 0..copies::savepoint::BYTES_MIN / 32 {
        log.command::<Shop>(Step::Write(1));
    }
    assert!(matches!(node.execute(&mut log, Step::Panic), Response::Panicked(_)));
    node.state(|it| assert_eq!(it.orders, [PAID]));
}

/// Assigns the same workers to the jobs in an order that differs between nodes.
#[derive(Default, Serialize, Deserialize)]
struct Jobs {
    assigned: BTreeSet<(u8, char)>,
    #[serde(skip)]
    is_reversed: bool,
}

impl App for Jobs {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {
        self.assigned = (1..).zip(if self.is_reversed { ['b', 'a'] } else { ['a', 'b'] }).collect();
    }
}

#[test]
fn a_group_of_format_2_compares_as_a_whole_once_it_has_begun_the_newest_format() {
    // A group in format 2 with one command.
    let mut log = recorded(include_str!("format-2-jobs.txt"));
    let mut nodes =
        [1, 2, 3].map(|id| Node::new(id, Jobs { is_reversed: id == 1, ..Jobs::default() }));
    nodes[1].follow(&log);
    assert_eq!(nodes[1].snapshot().expect("sound").1[..3], *b"\xffK\x02");
    log.compare(&mut nodes);
    assert_says(&nodes[0].standing(), &["diverged", "differs in its state"]);
    let mut restored = node::<Jobs>();
    restored.restore(&nodes[1]).expect("restored");
    assert_eq!(restored.overview().format, Format::NEWEST);
}

#[test]
fn a_snapshot_replaces_a_first_state_of_which_it_is_a_permutation() {
    let assigned =
        |workers: [char; 2]| Jobs { assigned: (1..).zip(workers).collect(), is_reversed: true };
    let (mut log, mut writer) =
        (Log::founded(assigned(['a', 'b'])), Node::new(1, assigned(['a', 'b'])));
    writer.execute(&mut log, ());
    let mut reader = Node::new(2, assigned(['a', 'b']));
    reader.restore(&writer).expect("restored");
    reader.state(|it| assert_eq!(it.assigned, assigned(['b', 'a']).assigned));
}

#[test]
fn other_writers_of_message_pack_are_understood() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename = "_ExtStruct")]
    struct Extension((i8, Bytes));
    let extension = Extension((7, Bytes::from_static(b"abc")));
    let bytes = Encoding::MessagePack.encode(&extension).expect("encodable");
    assert_eq!(bytes, rmp_serde::to_vec(&extension).expect("encodable"));
    assert_survives(extension);

    let narrow = rmp_serde::to_vec(&(7_u8, -7, Bytes::from_static(&[1, 2]))).expect("encodable");
    assert_eq!(Encoding::MessagePack.decode(&narrow), Ok((7_u128, -7_i128, vec![1_u8, 2])));
}

#[test]
fn junk_is_refused_with_bounded_memory() {
    let decodes = |bytes: &[u8]| {
        let mut stream = bytes;
        let streamed = crate::codec::unpack(&mut stream, std::marker::PhantomData::<Value>);
        Encoding::MessagePack.decode::<Value>(bytes).or(streamed).map_err(|it| it.to_string())
    };
    for marker in [0xdb, 0xc6, 0xdd, 0xdf, 0xc9] {
        assert!(decodes(&[marker, 0xff, 0xff, 0xff, 0xff, 1]).is_err(), "{marker:x}");
    }
    let map = rmp_serde::to_vec(&BTreeMap::from([(1, 2)])).expect("encodable");
    assert!(Encoding::MessagePack.decode::<(u8,)>(&[0x92, 1, 2]).is_err(), "an element is left");
    assert!(Encoding::MessagePack.decode::<Step>(&map[..2]).is_err());
}
