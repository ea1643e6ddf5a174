//! A part that differs from its own round trip raises no alarm, and hides no other difference.

use std::collections::HashMap;

use rust_decimal::Decimal;
use serde::{Deserializer, Serializer};

use super::group::{Log, Node, assert_says};
use super::normalised::negative_zero;
use super::*;
use crate::protocol::{Format, Replica, Response};
use crate::tables::Table;

/// The entries of a ledger that has booked a negative zero, and its snapshot. See [`super::format`].
const FORMAT_6: &str = include_str!("format-6.txt");

/// A hash map that is written as bytes, in the order of its iteration.
#[derive(Clone, Debug, Default, PartialEq)]
struct Packed(HashMap<u8, u8>);

impl Serialize for Packed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&Vec::from_iter(self.0.iter().flat_map(|(key, it)| [*key, *it])))
    }
}

impl<'de> Deserialize<'de> for Packed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        Ok(Self(bytes.chunks(2).map(|pair| (pair[0], pair[1])).collect()))
    }
}

/// A hash map that is written as a list in a struct of its own name.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(from = "Wire")]
struct Listed(HashMap<u8, u8>);

#[derive(Serialize, Deserialize)]
#[serde(rename = "Listed")]
struct Wire {
    entries: Vec<(u8, u8)>,
}

impl Serialize for Listed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Wire { entries: self.0.clone().into_iter().collect() }.serialize(serializer)
    }
}

impl From<Wire> for Listed {
    fn from(wire: Wire) -> Self {
        Self(wire.entries.into_iter().collect())
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Ledger<const HAS_STANDBY: bool = false> {
    fees: Vec<Decimal>,
    packed: Packed,
    listed: Listed,
    count: u64,
    tables: Option<Tables>,
    #[serde(skip)]
    miscounts: bool,
}

#[derive(Serialize, Deserialize)]
enum Step {
    Charge,
    Label(u8),
    Ignore(Packed, Listed),
    Pad(String),
    Panic,
}

impl<const HAS_STANDBY: bool> App for Ledger<HAS_STANDBY> {
    const STANDBY: bool = HAS_STANDBY;
    type Command = Step;
    type Response = (Option<Decimal>, Packed);

    fn apply(&mut self, _: &Context, step: Step) -> Self::Response {
        match step {
            Step::Charge => self.fees.push(negative_zero()),
            Step::Label(key) => {
                self.packed.0.insert(key, 1);
                self.listed.0.insert(key, key / 4);
            }
            Step::Ignore(..) | Step::Pad(_) => self.count += 1 + u64::from(self.miscounts),
            Step::Panic => panic!("on purpose"),
        }
        let response = (self.fees.last().copied(), self.packed.clone());
        if let Some(tables) = &mut self.tables {
            tables.insert(Table::new("last"), 0_u8, &response);
            tables.insert(Table::new("fee"), 0_u8, &response.0);
        }
        response
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        self.tables.as_mut()
    }
}

fn uncompared<A: App>(node: &Node<A>) -> Vec<String> {
    let parts = node.0.view().look(Replica::uncompared);
    parts.iter().map(|part| part.split_once(':').expect("a remedy").0.to_owned()).collect()
}

#[track_caller]
fn assert_sound<A: App>(log: &mut Log, nodes: &mut [Node<A>]) {
    log.settle(nodes);
    nodes.iter().for_each(|node| assert_eq!(node.standing(), "sound"));
}

fn with_tables() -> Ledger {
    Ledger { tables: Some(Tables::default()), ..Ledger::default() }
}

#[test]
fn nodes_that_begin_with_a_normalised_snapshot_agree_with_one_that_has_never_taken_one() {
    let mut log = Log::founded(with_tables());
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, with_tables()));
    let mut writer = Node::new(4, with_tables());
    assert!(matches!(writer.execute(&mut log, Step::Charge), Response::Executed((Some(_), _))));
    let [first, second, _] = &mut nodes;
    first.restore(&writer).expect("restored");
    second.restore(first).expect("restored");
    for _ in 0..2 {
        log.command::<Ledger>(Step::Pad(String::new()));
        assert_sound(&mut log, &mut nodes);
    }
    assert!(nodes.iter().all(|node| uncompared(node).is_empty()));
}

/// A time that is written as a float, and comes back rounded.
#[derive(Clone, Serialize, Deserialize)]
#[serde(from = "f64", into = "f64")]
struct Seconds(f64);

impl From<f64> for Seconds {
    fn from(seconds: f64) -> Self {
        Self((seconds * 1e9).round() / 1e9)
    }
}

impl From<Seconds> for f64 {
    fn from(seconds: Seconds) -> Self {
        seconds.0
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Orders<const HAS_STANDBY: bool = false> {
    open: Vec<(Decimal, Seconds)>,
    closed: Vec<(Decimal, Seconds)>,
    balance: f64,
    #[serde(skip)]
    fee: f64,
}

impl<const HAS_STANDBY: bool> App for Orders<HAS_STANDBY> {
    const STANDBY: bool = HAS_STANDBY;
    /// True to open an order, and false to close one. `None` panics.
    type Command = Option<bool>;
    type Response = Vec<(Decimal, Seconds)>;

    fn apply(&mut self, _: &Context, opens: Option<bool>) -> Self::Response {
        if opens.expect("on purpose") {
            self.open.push((negative_zero(), Seconds(0.1 + 0.2)));
        } else {
            self.closed.extend(self.open.pop());
            self.balance += 1.5 + self.fee;
        }
        self.open.clone()
    }
}

#[test]
fn a_standby_and_a_rounded_float_survive_an_unrelated_panic() {
    let mut log = Log::founded(Orders::<true>::default());
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, Orders::<true>::default()));
    for opens in [Some(true), Some(true), None, Some(false), None, Some(true)] {
        let (index, _) = log.command::<Orders>(opens);
        nodes.iter_mut().for_each(|node| node.follow(&log));
        if opens.is_none() {
            log.control(&protocol::Control::Reject { index });
        }
        assert_sound(&mut log, &mut nodes);
    }
    assert_eq!(nodes[0].state(|orders| (orders.open.len(), orders.closed.len())), (2, 1));
}

#[test]
fn a_rounded_float_hides_no_difference_in_another_float() {
    let orders = |fee| Orders::<false> { fee, ..Orders::default() };
    let mut log = Log::founded(orders(0.0));
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, orders(if id == 1 { 0.25 } else { 0.0 })));
    log.command::<Orders>(Some(true));
    assert_sound(&mut log, &mut nodes);
    nodes.iter().for_each(|node| _ = node.snapshot().expect("taken"));
    assert_eq!(uncompared(&nodes[0]), ["`open.*.*` of the state"]);
    log.command::<Orders>(Some(false));
    log.settle(&mut nodes);
    assert_says(&nodes[0].standing(), &["diverged", "`balance`"]);
}

#[test]
fn a_state_in_bincode_may_be_rounded_too() {
    #[derive(Default, Serialize, Deserialize)]
    struct Laps(Vec<Seconds>, Packed);
    impl App for Laps {
        const ENCODING: Encoding = Encoding::Bincode;
        type Command = Seconds;
        type Response = ();

        fn apply(&mut self, _: &Context, _: Seconds) {
            self.0.push(Seconds(0.1 + 0.2));
            self.1.0.extend((0..16).map(|key| (key, key)));
        }
    }
    let mut log = Log::founded(Laps::default());
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, Laps::default()));
    let [first, second, _] = &mut nodes;
    first.execute(&mut log, Seconds(0.1 + 0.2));
    second.restore(first).expect("restored");
    log.command::<Laps>(Seconds(0.0));
    assert_sound(&mut log, &mut nodes);
}

#[test]
fn a_normalised_value_may_move_to_another_field_after_a_snapshot() {
    let mut log = Log::founded(Orders::<false>::default());
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, Orders::<false>::default()));
    log.command::<Orders>(Some(true));
    assert_sound(&mut log, &mut nodes);
    let mut restarted = [1, 2, 3].map(|id| Node::new(id, Orders::<false>::default()));
    for node in &mut restarted {
        node.restore(&nodes[0]).expect("restored");
    }
    log.command::<Orders>(Some(false));
    assert_sound(&mut log, &mut nodes);
    assert_sound(&mut log, &mut restarted);
    // A snapshot of the restarted node comes back exactly, and must still excuse the moved float.
    nodes[2].restore(&restarted[0]).expect("restored");
    assert_sound(&mut log, &mut nodes);
}

#[test]
fn a_map_behind_a_conversion_raises_no_alarm_at_any_size() {
    for _ in 0..20 {
        let mut log = Log::founded(with_tables());
        let mut nodes = [1, 2, 3].map(|id| Node::new(id, with_tables()));
        for key in 0..6 {
            log.command::<Ledger>(Step::Label(key));
            let map = HashMap::from_iter((0..key).map(|key| (key, key)));
            log.command::<Ledger>(Step::Ignore(Packed(map.clone()), Listed(map)));
            assert_sound(&mut log, &mut nodes);
            let [first, second, _] = &mut nodes;
            first.restore(second).expect("restored");
        }
    }
}

#[test]
fn a_difference_beside_unstable_fields_is_found() {
    let ledger = |miscounts| Ledger::<false> { miscounts, ..Ledger::default() };
    let mut log = Log::founded(ledger(false));
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, ledger(id == 1)));
    for step in (0..8).map(Step::Label).chain([Step::Charge]) {
        log.command::<Ledger>(step);
    }
    assert_sound(&mut log, &mut nodes);
    nodes.iter().for_each(|node| _ = node.snapshot().expect("taken"));
    log.command::<Ledger>(Step::Pad(String::new()));
    log.compare(&mut nodes);
    assert_says(&nodes[0].standing(), &["diverged", "`count` of its state"]);
}

fn undoes_a_panic<const HAS_STANDBY: bool>() {
    let mut log = Log::founded(Ledger::<HAS_STANDBY>::default());
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, Ledger::<HAS_STANDBY>::default()));
    let renewal = Step::Pad("x".repeat(copies::savepoint::BYTES_MIN));
    for step in (0..8).map(Step::Label).chain([Step::Charge, renewal, Step::Label(9)]) {
        log.command::<Ledger>(step);
    }
    assert_sound(&mut log, &mut nodes);
    let (index, _) = log.command::<Ledger>(Step::Panic);
    nodes.iter_mut().for_each(|node| node.follow(&log));
    log.control(&protocol::Control::Reject { index });
    assert_sound(&mut log, &mut nodes);
    nodes[0].snapshot().expect("taken");
}

#[test]
fn the_savepoint_and_the_standby_may_differ_in_unstable_fields() {
    undoes_a_panic::<false>();
    undoes_a_panic::<true>();
}

#[test]
fn a_key_tells_commands_apart_by_their_data_and_by_an_order_that_they_keep() {
    let mut log = Log::founded(Ledger::<false>::default());
    let mut node = Node::new(1, Ledger::<false>::default());
    let unordered = |len| {
        let map = HashMap::from_iter((0..len).map(|key| (key, key)));
        Step::Ignore(Packed(map.clone()), Listed(map))
    };
    let mut is_reused = |key: &[u8], command| {
        log.keyed::<Ledger>(key, &command);
        protocol::KeyRefusal::in_response(&node.last_response(&log)).is_some()
    };
    assert_eq!(
        [8, 8, 8, 9].map(|len| is_reused(b"map", unordered(len))),
        [false, false, false, true]
    );
    let texts = ["12.50", "12.50", "21.50"].map(|text| is_reused(b"text", Step::Pad(text.into())));
    assert_eq!(texts, [false, false, true]);
    assert_eq!(node.state(|ledger| ledger.count), 2);
}

#[test]
fn a_key_of_an_earlier_format_matches_by_its_name() {
    let mut log = Log::founded(Ledger::<false>::default()).in_format_6();
    let mut node = Node::new(1, Ledger::<false>::default());
    log.keyed::<Ledger>(b"key", &Step::Pad("first".into()));
    let first = node.last_response(&log);
    log.check();
    node.follow(&log);
    let mut restored = Node::new(2, Ledger::<false>::default());
    restored.restore(&node).expect("restored");
    log.keyed::<Ledger>(b"key", &Step::Pad("its fingerprint is another one now".into()));
    assert_eq!([node.last_response(&log), restored.last_response(&log)], [first.clone(), first]);
}

#[test]
fn the_recorded_snapshot_of_format_6_agrees_with_a_replay_of_its_log() {
    let (entries, snapshot) = format::read(FORMAT_6);
    let mut log = Log::recorded(entries);
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, Ledger::<false>::default()));
    nodes[0].0.restore(Index(log.entries.len() as u64), &mut &snapshot[..]).expect("readable");
    assert_sound(&mut log, &mut nodes);
    for node in &nodes {
        assert_eq!(node.0.view().look(|replica| replica.format()), Format::NEWEST);
        node.state(|ledger| assert_eq!(ledger.fees, [Decimal::ZERO]));
    }
}
