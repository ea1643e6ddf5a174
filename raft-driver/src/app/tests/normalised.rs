//! A value that its parser normalises passes. A value that loses data beside it is still refused.

use std::collections::BTreeMap;

use rust_decimal::Decimal;
use serde::{Deserializer, Serializer};

use super::group::{Log, Node, assert_says};
use super::releases::{Data, Last, node};
use super::*;
use crate::protocol::{Prepared, decode_command};
use crate::tables::Table;

const NUMBER_NAME: &str = "$serde_json::private::Number";

pub(super) fn negative_zero() -> Decimal {
    -Decimal::new(0, 2)
}

/// Returns the verdicts on a value as a command and as a row, which must agree.
fn verdict<T: Data>(value: T) -> Result<(), String> {
    let command = Prepared::new::<Last<T>>(&value).flatten().map(drop);
    let insert = || Tables::default().insert(Table::new("t"), 0_u8, &value);
    let row = std::panic::catch_unwind(std::panic::AssertUnwindSafe(insert));
    let state = Runner::new(Last::<T> { commands: vec![value.clone()] });
    assert_eq!([row.is_ok(), state.is_ok()], [command.is_ok(); 2], "{value:?}");
    command.map_err(|error| error.to_string())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged<T> {
    Only { value: T },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Host(#[serde(deserialize_with = "lower_case")] String);

fn lower_case<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map(|text| text.to_lowercase())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Rounded(#[serde(deserialize_with = "rounded")] f64);

fn rounded<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    f64::deserialize(deserializer).map(|float| (float * 1e12).round() / 1e12)
}

#[test]
fn a_normalised_value_passes() {
    let value = (negative_zero(), Rounded(0.1 + 0.2), BTreeMap::from([(negative_zero(), 1)]));
    assert_eq!(verdict(value.clone()), Ok(()));
    assert_eq!(verdict(Tagged::Only { value }), Ok(()));
}

#[test]
fn a_hash_map_in_a_text_excuses_no_swap_beside_it() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(into = "String", from = "String")]
    struct Payment<const SWAPS: bool>([char; 2], std::collections::HashSet<char>);

    impl<const SWAPS: bool> From<Payment<SWAPS>> for String {
        fn from(Payment(names, notes): Payment<SWAPS>) -> Self {
            names.into_iter().chain(notes).collect()
        }
    }

    impl<const SWAPS: bool> From<String> for Payment<SWAPS> {
        fn from(text: String) -> Self {
            let letters = Vec::from_iter(text.chars());
            let names = [letters[usize::from(SWAPS)], letters[usize::from(!SWAPS)]];
            Self(names, letters[2..].iter().copied().collect())
        }
    }

    for notes in ["xy", "xyz", "stuvwxyz"].repeat(10) {
        assert_eq!(verdict(Payment::<false>(['A', 'B'], notes.chars().collect())), Ok(()));
        let swapped = verdict(Payment::<true>(['A', 'B'], notes.chars().collect()));
        assert_says(&swapped.expect_err("refused"), &["it would come back changed"]);
    }
}

#[test]
fn a_field_that_is_not_read_is_refused_whatever_its_type_and_its_default() {
    macro_rules! assert_refused {
        ($($type:ty = $value:expr, $default:expr;)*) => {$({
            #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
            struct Unread {
                fee: Decimal,
                #[serde(skip_deserializing, default = "default")]
                trace: $type,
            }
            fn default() -> $type {
                $default
            }
            let value = Unread { fee: negative_zero(), trace: $value };
            assert_says(&verdict(value.clone()).expect_err("it is lost"), &["`trace"]);
            assert!(verdict(Tagged::Only { value }).is_err());
            assert_eq!(verdict(Unread { fee: negative_zero(), trace: $default }), Ok(()));
        })*};
    }
    assert_refused! {
        u8 = 1, 2;
        f64 = 1.5, 1.25;
        f64 = 1e-12, 0.0;
        String = "one".into(), "two".into();
        Decimal = Decimal::new(15, 1), Decimal::ZERO;
        Bytes = Bytes::from_static(b"ab"), Bytes::from_static(b"cd");
        Vec<String> = vec!["one".into()], vec!["two".into()];
    }
}

#[test]
fn a_parser_may_not_change_an_amount_or_drop_a_part() {
    macro_rules! assert_refused {
        ($($type:ty = $value:expr, $change:expr;)*) => {$({
            #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
            struct Changed(#[serde(deserialize_with = "change")] $type);
            fn change<'de, D: Deserializer<'de>>(deserializer: D) -> Result<$type, D::Error> {
                <$type as Deserialize>::deserialize(deserializer).map($change)
            }
            assert!(verdict(Changed($value)).is_err(), "{:?}", $value);
        })*};
    }
    assert_refused! {
        u8 = 150, |percent| percent.min(100);
        Decimal = Decimal::new(1005, 3), |amount| amount.round_dp(2);
        String = String::from("secret"), |_| String::new();
        String = String::from("a long text"), |text| text[..6].into();
        String = String::from("Refunded"), |_| "Open".into();
        String = String::from("Example.org"), |text| text.to_lowercase();
        String = String::from("007"), |_| "7".into();
        String = String::from("12.49"), |_| "12.94".into();
        String = String::from("-0.01"), |_| "0.01".into();
        Bytes = Bytes::from_static(b"abcd"), |bytes| bytes.slice(..2);
        f64 = 5000.0_f64, |amount| amount.min(100.0);
        f64 = 0.1_f64, f64::next_up;
        [f64; 2] = [59.9, 10.7], |[latitude, longitude]| [longitude, latitude];
        (String, String) = (String::from("anna"), String::from("ben")), |(from, to)| (to, from);
        [String; 2] = ["ben", "anna"].map(String::from), |mut pair| { pair.sort(); pair };
        Vec<String> = ["anna", "ben"].map(String::from).to_vec(), |list| Vec::from_iter(list.into_iter().rev());
        Bytes = Bytes::from_static(&[0, 0, 0, 7]), |bytes| Bytes::from_iter(bytes.iter().rev().copied());
        Vec<u8> = vec![1, 1], |list| list[1..].to_vec();
        Result<u8, u8> = Ok::<u8, u8>(1), |result| Err(result.unwrap_or_default());
    }
    let merged = BTreeMap::from([("A", 1), ("a", 1)].map(|(key, it)| (Key(Host(key.into())), it)));
    assert!(verdict(merged).is_err(), "two keys become one");

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Key(Host);
    impl Eq for Key {}
    impl PartialOrd for Key {
        fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
            Some(self.cmp(other))
        }
    }
    impl Ord for Key {
        fn cmp(&self, other: &Self) -> std::cmp::Ordering {
            self.0.0.cmp(&other.0.0)
        }
    }
}

/// Does not copy its text.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct Borrowing(String);

impl<'de> Deserialize<'de> for Borrowing {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&str>::deserialize(deserializer).map(|text| Self(text.into()))
    }
}

#[test]
fn a_parser_may_borrow_its_text_from_a_snapshot() {
    releases::assert_survives(Borrowing("text".into()));
}

#[test]
fn a_parser_gets_only_what_its_type_has_written() {
    static FORGERIES: AtomicU32 = AtomicU32::new(0);
    #[derive(Serialize)]
    #[serde(transparent)]
    struct PublicKey(Vec<u8>);
    impl<'de> Deserialize<'de> for PublicKey {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let bytes = Vec::deserialize(deserializer)?;
            FORGERIES.fetch_add(u32::from(!bytes.iter().copied().eq(0..48)), Ordering::Relaxed);
            Ok(Self(bytes))
        }
    }
    let key = PublicKey((0..48).collect());
    assert_eq!(kontiki_values::survey::keeps_order(&key, Encoding::MessagePack), Ok(true));
    assert_eq!(FORGERIES.load(Ordering::Relaxed), 0);
}

/// Writes a number like serde_json with the feature `arbitrary_precision`.
#[derive(Clone, Debug, PartialEq)]
struct Precise(String);

impl Serialize for Precise {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct;
        let mut number = serializer.serialize_struct(NUMBER_NAME, 1)?;
        number.serialize_field(NUMBER_NAME, &self.0)?;
        number.end()
    }
}

impl<'de> Deserialize<'de> for Precise {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        Ok(Self(value[NUMBER_NAME].as_str().map_or_else(|| value.to_string(), str::to_owned)))
    }
}

#[test]
fn builds_with_and_without_arbitrary_precision_execute_and_compare_alike() {
    let mut log = Log::founded(Last::<serde_json::Value>::default());
    let mut plain = [1, 2].map(|id| Node::new(id, Last::<serde_json::Value>::default()));
    let mut precise = Node::new(3, Last::<Precise>::default());
    log.check();
    for text in ["4", "-4", "0.25"] {
        walks::assert_same_in_one_walk(&Precise(text.into()));
        log.command::<Last<Precise>>(Precise(text.into()));
    }
    log.compare(&mut plain);
    log.report(&mut precise);
    plain[0]
        .state(|it| assert_eq!(serde_json::json!(it.commands), serde_json::json!([4, -4, 0.25])));
    assert_eq!(precise.standing(), "sound");
    node::<Last<Precise>>().restore(&plain[0]).expect("restored");
    node::<Last<serde_json::Value>>().restore(&precise).expect("restored");
}

#[test]
fn a_number_that_needs_arbitrary_precision_is_refused_by_a_build_without_it() {
    let number = Precise("1.50".into());
    walks::assert_same_in_one_walk(&number);
    releases::assert_survives(number.clone());
    let command = Prepared::new::<Last<Precise>>(&number).flatten().expect("encoded");
    let error =
        decode_command::<Last<serde_json::Value, 2>>(&command.labelled()).expect_err("a map");
    assert_says(&error.to_string(), &["`arbitrary_precision`"]);
}

#[test]
fn a_precise_negative_zero_keeps_its_text() {
    releases::assert_survives(Precise("-0".into()));
}

#[test]
fn a_raw_value_and_a_parser_that_refuses_its_own_text_are_named() {
    struct Raw;
    impl<'de> Deserialize<'de> for Raw {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let name = "$serde_json::private::RawValue";
            deserializer.deserialize_newtype_struct(name, serde::de::IgnoredAny).map(|_| Self)
        }
    }
    let error = Encoding::MessagePack.decode::<Raw>(&[0x80]).err().expect("refused");
    assert_says(&error.to_string(), &["`RawValue`", "`String`"]);

    let (mut log, mut writer) = (Log::founded(Last::<String>::default()), node::<Last<String>>());
    writer.execute(&mut log, "no longer valid".into());
    let advice = ["if this release has written the value", "time zones"];
    assert_says(&node::<Last<Decimal>>().restore(&writer).expect_err("refused"), &advice);
    assert_says(&node::<Last<Decimal>>().try_follow(&log).expect_err("refused"), &advice);
}
