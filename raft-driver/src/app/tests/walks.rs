//! The walk that hashes a value writes the bytes of a plain encoding, and changes no hash.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serializer;
use serde::ser::{SerializeSeq, SerializeTuple};

use super::*;
use crate::codec::packer::Packer;
use crate::values::digest::{Digester, Rules};
use crate::values::lean::Hashes;
use crate::values::responses::ResponseSums;
use crate::values::stability::RowStability;

const RULES: [Rules; 3] = [Rules::Format2, Rules::Fields, Rules::newest(2)];

#[derive(Serialize)]
#[serde(rename = "_ExtStruct")]
struct Extension((i8, Bytes));

#[derive(Serialize)]
struct Unit;

#[derive(Serialize)]
enum Variant {
    Unit,
    Newtype(Unit),
    Tuple(u8, char),
    Struct {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<bool>,
    },
}

#[derive(Serialize)]
struct Flat {
    name: String,
    #[serde(flatten)]
    rest: BTreeMap<String, u8>,
}

/// Returns a value with all parts of serde's data model, and more fields than a digest keeps.
fn everything() -> impl Serialize {
    let notes = [None, Some(true)].map(|note| Variant::Struct { note });
    let rest = (0..600).map(|key| (format!("key {key}"), key as u8)).collect();
    (
        (1_u8, 2_u16, 3_u32, -1_i8, 2_i16, -3_i32, i64::MIN, 1.5_f32, -2.5_f64),
        (7_u128, u128::MAX, -7_i128, i128::MIN, Bytes::from_static(b"abc")),
        Vec::from_iter((0..64).flat_map(|bits| [1_u64 << bits, (1 << bits) - 1])),
        [0, 31, 32, 2000].map(|len| "x".repeat(len)),
        [15, 16].map(|len| {
            BTreeMap::from_iter((0..len).map(|key| ((key, 'k'), BTreeSet::from([key]))))
        }),
        (Variant::Unit, Variant::Newtype(Unit), Variant::Tuple(1, 'é'), notes),
        (Flat { name: "flat".into(), rest }, Extension((7, Bytes::from_static(b"abc"))), 9),
    )
}

pub(super) fn assert_same_in_one_walk(value: &impl Serialize) {
    for rules in RULES.into_iter().chain([Rules::Format3]) {
        let mut one = Digester::new(rules);
        let mut bytes = vec![7];
        let packed = one.add_and_pack(1, value, Some(Packer::new(&mut bytes)));
        assert_eq!(
            packed.clone().map(|_| bytes[1..].to_vec()),
            Encoding::MessagePack.encode(value)
        );
        assert_eq!(bytes[0], 7);
        let Ok(summary) = packed else { continue };
        let mut two = Digester::new(rules);
        let mut total = Digester::for_total(rules);
        for other in [two.add(1, value), two.summarize(value), total.add(1, value)] {
            assert_eq!(other.expect("hashed").identity, summary.identity);
        }
        assert_eq!(total.total, one.total);
        assert_eq!(one.completed().digest, two.completed().digest);
    }
}

#[test]
fn all_parts_have_the_bytes_of_another_writer() {
    assert_same_in_one_walk(&everything());
    assert_same_in_one_walk(&[None, Some(None), Some(Some(()))]);
    let expected = rmp_serde::to_vec_named(&everything()).expect("encodable");
    assert_eq!(Encoding::MessagePack.encode(&everything()), Ok(expected));
}

#[test]
fn the_digests_are_the_recorded_ones() {
    let hashes = RULES.map(|rules| {
        let mut digester = Digester::new(rules);
        for number in 0..3 {
            digester
                .add_and_pack(number, &everything(), Some(Packer::new(&mut Vec::new())))
                .expect("encodable");
        }
        let facts =
            (digester.total, digester.whole, digester.structure, digester.bytes, &digester.digest);
        xxhash_rust::xxh3::xxh3_64(&encode(&facts).expect("encodable"))
    });
    assert_eq!(hashes, [14539768179493677386, 2934889382872875181, 15619621485502918399]);
}

#[test]
fn the_lean_sums_are_the_recorded_ones() {
    let mut sums = ResponseSums::lean(Rules::newest(2), 0);
    let value = everything();
    for index in [1, 1000, 1001] {
        let mut hashes = Hashes::of(&value).expect("hashed");
        // The value has floats, but its hash as a whole must be recorded too.
        hashes.may_change = index == 1000;
        sums.add(index, &value, &hashes).expect("hashed");
    }
    let digester = sums.completed(&Default::default());
    let facts = encode(&digester.digest).expect("encodable");
    assert_eq!(xxhash_rust::xxh3::xxh3_64(&facts), 5651388446507477607);
}

#[test]
fn a_collection_with_a_false_length_is_refused() {
    enum Liar {
        Sequence,
        Tuple,
    }
    impl Serialize for Liar {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            match self {
                Self::Sequence => SerializeSeq::end(serializer.serialize_seq(Some(1))?),
                Self::Tuple => SerializeTuple::end(serializer.serialize_tuple(1)?),
            }
        }
    }
    for liar in [Liar::Sequence, Liar::Tuple] {
        assert!(Encoding::MessagePack.encode(&liar).is_err());
        assert_same_in_one_walk(&liar);
    }
}

#[test]
fn a_value_and_its_decoded_copy_are_each_walked_once() {
    static WALKS: AtomicU32 = AtomicU32::new(0);
    #[derive(Deserialize)]
    struct Counted;
    impl Serialize for Counted {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            WALKS.fetch_add(1, Ordering::Relaxed);
            serializer.serialize_unit()
        }
    }
    impl App for Counted {
        type Command = Self;
        type Response = Self;
        fn apply(&mut self, _: &Context, command: Self) -> Self {
            command
        }
    }
    let walks = || WALKS.swap(0, Ordering::Relaxed);
    let mut log = group::Log::founded(Counted);
    let mut node = group::Node::new(1, Counted);
    log.begin_heavy_load();
    node.execute(&mut log, Counted);
    walks();
    log.command::<Counted>(Counted);
    assert_eq!(walks(), 2, "a command");
    node.follow(&log);
    assert_eq!(walks(), 2, "a response");
    log.command_of(&node, &Counted);
    walks();
    node.follow(&log);
    assert_eq!(walks(), 1, "a response that its reader checks");
    node.execute(&mut log, Counted);
    walks();
    RowStability::default().encode("t", &Counted, 0).expect("encodable");
    assert_eq!(walks(), 2, "a row");
    node.snapshot().expect("encodable");
    assert_eq!(walks(), 2, "a state");
}
