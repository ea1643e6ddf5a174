//! The typed walk writes the bytes of other writers, and its hashes do not depend on what it writes.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serializer;
use serde::ser::{SerializeSeq, SerializeTuple};

use super::*;
use kontiki_values::codec::{Hashes, Packer, Walk};
use kontiki_values::digest::{CommandSums, of_row};
use kontiki_values::survey::{Findings, Survey};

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

/// Returns a value with all parts of serde's data model.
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
    let mut bytes = vec![7];
    let packed = Hashes::pack(value, Some(Packer::new(&mut bytes)));
    assert_eq!(packed.clone().map(|_| bytes[1..].to_vec()), Encoding::MessagePack.encode(value));
    assert_eq!(bytes[0], 7);
    let Ok(hashes) = packed else { return };
    let (marked_hashes, marked) = value.marked().expect("encoded");
    assert_eq!([Hashes::of(value).expect("hashed"), marked_hashes], [hashes; 2]);
    assert_eq!(kontiki_values::diff::diff(&bytes[1..], &marked), Ok(Default::default()));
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
    let value = everything();
    let survey = Survey::of(&value, 2, &Findings::default()).expect("encodable");
    let report = xxhash_rust::xxh3::xxh3_64(&encode(&survey.digest).expect("encodable"));
    let row = of_row(1, &Encoding::MessagePack.encode(&value).expect("encodable")).expect("read");
    let CommandSums { data, order, whole, names, .. } =
        CommandSums::of(&value.marked().expect("encodable").1).expect("read");
    assert_eq!(
        [report, row, data ^ order.rotate_left(1) ^ whole.rotate_left(2) ^ names],
        [15864342606157723829, 3774816428608455544, 9380076645691557147]
    );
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
    Tables::default().insert(crate::tables::Table::new("t"), 0_u8, &Counted);
    assert_eq!(walks(), 2, "a row");
    node.snapshot().expect("encodable");
    assert_eq!(walks(), 2, "a state");
}
