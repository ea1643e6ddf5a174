//! Under a heavy load, responses are compared as a whole, and only their readers check them.

use std::cell::Cell;
use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::group::{Log, Node, assert_says};
use super::*;
use crate::protocol::Response;
use crate::threshold::set_shrunk;
use crate::values::digest::Rules;
use crate::values::lean::Hashes;
use crate::values::responses::ResponseSums;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Receipt {
    total: u64,
    lines: Vec<(String, u8)>,
    coupon: Option<Coupon>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    notes: BTreeMap<String, u8>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Coupon {
    Percent { percent: u8 },
    Gift { item: String },
}

/// A mistake that a node makes in the response to the command 7, without a trace in its state.
type Mistake = fn(&mut Receipt);

#[derive(Default, Serialize, Deserialize)]
struct Till {
    #[serde(skip)]
    mistake: Option<Mistake>,
}

fn receipt(number: u8) -> Receipt {
    let lines = vec![("tea".into(), number), ("jam".into(), 2)];
    let coupon = Some(Coupon::Percent { percent: 5 });
    Receipt { total: number.into(), lines, coupon, notes: BTreeMap::new() }
}

impl App for Till {
    type Command = u8;
    type Response = Receipt;

    fn apply(&mut self, _: &Context, number: u8) -> Receipt {
        let mut receipt = receipt(number);
        self.mistake.filter(|_| number == 7).inspect(|mistake| mistake(&mut receipt));
        receipt
    }
}

/// Returns the standing of a node that makes this mistake once, among many responses.
fn standing_after(mistake: Mistake) -> String {
    let mut log = Log::founded(Till::default());
    let mut nodes = [None, None, Some(mistake)].map(|mistake| Till { mistake }).into_iter();
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, nodes.next().expect("three")));
    log.begin_heavy_load();
    for number in 1..20 {
        assert_eq!(nodes[0].call(&mut log, &number), Ok(receipt(number)));
    }
    log.compare(&mut nodes);
    assert_eq!(nodes[0].standing(), "sound");
    nodes[2].standing()
}

#[test]
fn one_wrong_response_among_many_is_found() {
    assert_eq!(standing_after(|_| {}), "sound");
    let mistakes: [Mistake; 9] = [
        |receipt| receipt.total += 1,
        |receipt| receipt.total = 0,
        |receipt| receipt.lines[0].0.push('s'),
        |receipt| receipt.lines = vec![("tea".into(), 2), ("jam".into(), 7)],
        |receipt| receipt.lines.truncate(1),
        |receipt| receipt.coupon = None,
        |receipt| receipt.coupon = Some(Coupon::Percent { percent: 6 }),
        |receipt| receipt.coupon = Some(Coupon::Gift { item: "jam".into() }),
        |receipt| receipt.notes.extend([("late".into(), 1)]),
    ];
    for (number, mistake) in mistakes.into_iter().enumerate() {
        assert_says(&format!("{number}: {}", standing_after(mistake)), &["diverged", "responses"]);
    }
    assert_eq!(standing_after(|receipt| receipt.lines.reverse()), "sound");
}

/// The next release, which has the same version. Its response has another name, a new field, and wider types.
#[derive(Default, Serialize, Deserialize)]
struct NewTill {}

#[derive(Serialize, Deserialize)]
struct Invoice {
    cashier: Option<(String, u8)>,
    total: Option<u128>,
    lines: Vec<(String, u64)>,
    coupon: Option<Coupon>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    notes: BTreeMap<String, u8>,
}

impl App for NewTill {
    type Command = u8;
    type Response = Invoice;

    fn apply(&mut self, _: &Context, number: u8) -> Invoice {
        let Receipt { total, lines, coupon, notes } = receipt(number);
        let lines = lines.into_iter().map(|(item, count)| (item, count.into())).collect();
        let cashier = number.is_multiple_of(2).then(|| ("ada".into(), number));
        Invoice { cashier, total: Some(total.into()), lines, coupon, notes }
    }
}

#[test]
fn a_release_with_a_new_field_in_its_response_agrees_with_the_previous_one() {
    let mut log = Log::founded(Till::default());
    let mut old = [1, 2].map(|id| Node::new(id, Till::default()));
    let mut new = Node::new(3, NewTill {});
    log.begin_heavy_load();
    (1..20).for_each(|number| drop(old[0].call(&mut log, &number)));
    log.compare(&mut old);
    assert!(log.report(&mut new));
    new.follow(&log);
    assert_eq!([old[0].standing(), new.standing()], ["sound", "sound"]);
}

#[test]
fn the_sums_do_not_depend_on_the_skeletons_that_a_replica_keeps() {
    let [usual, few] = [false, true].map(|keeps_few| {
        set_shrunk(false);
        let mut sums = ResponseSums::lean(Rules::newest(1), 0);
        let mut random = Pcg64::seed_from_u64(1);
        set_shrunk(keeps_few);
        for index in 1000..1200 {
            let mut receipt = receipt(random.random_range(0..3));
            receipt.lines.truncate(random.random_range(0..3));
            receipt.notes.extend((0..random.random_range(0..3)).map(|key| (key.to_string(), key)));
            sums.add(index, &receipt, &Hashes::of(&receipt).expect("hashed")).expect("hashed");
        }
        set_shrunk(false);
        sums.completed(&Default::default()).digest
    });
    assert_eq!(usual, few);
}

thread_local! {
    static DECODED: Cell<u32> = const { Cell::new(0) };
    /// The amount by which the levels in the responses of [`Rates`] are wrong.
    static ERROR: Cell<u8> = const { Cell::new(0) };
}

/// A number that is read back clamped, and whose parser panics at 255.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Level {
    #[serde(deserialize_with = "clamped")]
    level: u8,
}

fn clamped<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    DECODED.set(DECODED.get() + 1);
    let level = u8::deserialize(deserializer)?;
    assert_ne!(level, u8::MAX, "a trap");
    Ok(level.min(100))
}

#[derive(Default, Serialize, Deserialize)]
struct Gauge(u64);

impl App for Gauge {
    type Command = u8;
    type Response = Level;

    fn apply(&mut self, _: &Context, level: u8) -> Level {
        self.0 += 1;
        Level { level }
    }
}

fn gauge(is_heavy: bool) -> (Log, Node<Gauge>) {
    let mut log = Log::founded(Gauge(0));
    if is_heavy {
        log.begin_heavy_load()
    } else {
        log.check()
    }
    let mut node = Node::new(1, Gauge(0));
    node.follow(&log);
    (log, node)
}

#[test]
fn only_the_reader_decodes_a_response_under_a_heavy_load() {
    for (is_heavy, decodings) in [(false, 2), (true, 1)] {
        let (mut log, mut node) = gauge(is_heavy);
        DECODED.set(0);
        assert_eq!(node.call(&mut log, &7), Ok(Level { level: 7 }));
        assert_eq!(DECODED.get(), decodings);
    }
}

#[test]
fn a_response_has_the_same_result_and_effect_whoever_checks_it() {
    for is_heavy in [false, true] {
        let (mut log, mut node) = gauge(is_heavy);
        assert_says(&node.call(&mut log, &101).expect_err("clamped"), &["come back changed"]);
        assert_says(&node.call(&mut log, &255).expect_err("a panic"), &["a trap"]);
        assert_eq!(node.state(|gauge| gauge.0), 2);
    }
}

#[test]
fn a_snapshot_has_responses_that_any_process_can_read() {
    for (level, expected) in [(7, Some(Level { level: 7 })), (101, None)] {
        let (mut log, mut node) = gauge(true);
        drop(node.call(&mut log, &level));
        let mut other = Node::new(2, Gauge(0));
        other.restore(&node).expect("restored");
        let Payload::Command(retry) = log.entries.last().expect("a command").payload.clone() else {
            panic!("a command");
        };
        log.push(retry);
        let response = Response::decode::<Gauge>(&other.last_response(&log));
        assert_eq!(response.ok(), expected.map(Response::Executed));
    }
}

/// A float whose parser rounds it, beside a number whose parser clamps it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Rate {
    #[serde(deserialize_with = "rounded")]
    share: f64,
    #[serde(deserialize_with = "clamped")]
    level: u8,
}

fn rounded<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    f64::deserialize(deserializer).map(|share| (share * 1e12).round() / 1e12)
}

#[derive(Default, Serialize, Deserialize)]
struct Rates {
    rate: Option<Rate>,
}

#[derive(Serialize, Deserialize)]
enum Ask {
    Set,
    /// Responds with the rate, at this level.
    Rate(u8),
    Level(u8),
    Trap,
}

impl App for Rates {
    type Command = Ask;
    type Response = Result<Option<Rate>, u8>;

    fn apply(&mut self, _: &Context, ask: Ask) -> Self::Response {
        let with = |level| Some(Rate { level, ..self.rate.clone()? });
        match ask {
            Ask::Set => self.rate = Some(Rate { share: 0.1 + 0.2, level: 0 }),
            Ask::Rate(level) => return Ok(with(level + ERROR.get())),
            Ask::Level(level) => return Err(level + ERROR.get()),
            Ask::Trap => panic!("a trap"),
        }
        Ok(None)
    }
}

/// Returns three nodes with a rate. The last one has restarted, so its rate is rounded, and it knows no response.
fn rates(earlier: &[Ask]) -> (Log, [Node<Rates>; 3]) {
    let mut log = Log::founded(Rates::default());
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, Rates::default()));
    let [first, _, last] = &mut nodes;
    assert_eq!(first.call(&mut log, &Ask::Set), Ok(Ok(None)));
    earlier.iter().for_each(|ask| drop(first.call(&mut log, ask)));
    last.restore(first).expect("restored");
    log.begin_heavy_load();
    (log, nodes)
}

#[test]
fn a_rounded_float_in_a_late_response_causes_no_alarm_and_survives_an_undo() {
    let (mut log, mut nodes) = rates(&[]);
    assert_eq!(nodes[0].call(&mut log, &Ask::Rate(1)), Ok(Ok(Some(Rate { share: 0.3, level: 1 }))));
    log.compare(&mut nodes);
    assert_eq!(nodes.each_ref().map(Node::standing), ["sound"; 3]);
    assert_eq!(nodes[1].call(&mut log, &Ask::Trap), Err("rejected".into()));
}

#[test]
fn an_unstable_field_hides_no_wrong_response() {
    for earlier in [&[][..], &[Ask::Rate(1)]] {
        for wrong in [Ask::Level(1), Ask::Rate(1)] {
            let (mut log, mut nodes) = rates(earlier);
            nodes[0].call(&mut log, &Ask::Rate(1)).expect("executed").expect("a rate");
            nodes[2].follow(&log);
            drop(nodes[0].call(&mut log, &wrong));
            ERROR.set(1);
            nodes[2].follow(&log);
            ERROR.set(0);
            log.compare(&mut nodes);
            assert_says(&nodes[2].standing(), &["diverged", "responses"]);
        }
    }
}

/// A text that its own type writes, so that a response with it is tested.
#[derive(Deserialize)]
struct Label(String);

impl Serialize for Label {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

#[test]
fn a_refused_response_makes_no_field_unstable() {
    #[derive(Serialize, Deserialize)]
    struct Labeller;

    impl App for Labeller {
        type Command = ();
        type Response = (Label, Level);

        fn apply(&mut self, _: &Context, (): ()) -> Self::Response {
            (Label("full".into()), Level { level: 101 })
        }
    }
    let mut log = Log::founded(Labeller);
    let mut node = Node::new(1, Labeller);
    assert!(node.call(&mut log, &()).is_err());
    assert_eq!(node.0.view().look(|replica| replica.uncompared()), [""; 0]);
}
