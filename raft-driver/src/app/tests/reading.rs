//! A release reads all of a command, a caller's command or a snapshot, or refuses it.

use std::collections::BTreeSet;

use serde::Deserializer;

use super::group::{Log, assert_says};
use super::releases::{Data, Last, node};
use super::*;
use crate::protocol::{Prepared, Stamp, decode_command};
use crate::sessions::{Head, Order};

fn prepared<T: Data>(command: &T) -> Prepared {
    Prepared::new::<Last<T, 2>>(command).flatten().expect("accepted")
}

/// Returns why a release with the type `Old` refuses a value of the next release, as a member's command, as that of
/// a `Caller`, and in a snapshot. The three verdicts must agree.
#[track_caller]
fn refusal<Old: Data, New: Data>(value: New) -> Option<String> {
    let command = prepared(&value);
    let of_member = decode_command::<Last<Old>>(&command.labelled()).err();
    let head = Head { clock_ms: 0, session: u64::MAX, number: 1, answered: 0, order: Order::Any };
    let stamp = Stamp { clock_ms: 0, random: || 1 };
    let of_caller = Prepared::default().rewrite::<Last<Old>>(&command.entry(head), stamp).err();
    let mut writer = node::<Last<New, 2>>();
    writer.execute(&mut Log::founded(Last::<Old>::default()), value);
    let of_snapshot = node::<Last<Old>>().restore(&writer).err();
    assert_eq!(of_caller, of_member);
    assert_eq!(of_snapshot.is_some(), of_member.is_some(), "{of_snapshot:?}, {of_member:?}");
    of_member.map(|error| error.to_string())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Old<T = u64> {
    amount: T,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct New<F, T = u64> {
    amount: T,
    added: F,
}

#[test]
fn a_new_field_is_accepted_only_while_it_is_empty_and_is_then_tested_again() {
    fn check<F: Data + Default>(data: F) {
        let [empty, full] = [F::default(), data].map(|added| New { amount: 1, added });
        let tested = BTreeSet::from_iter(prepared(&empty).facts().iter().copied());
        assert!(!prepared(&full).facts().iter().all(|fact| tested.contains(fact)), "{full:?}");
        assert_eq!(refusal::<Old, _>(empty), None);
        assert_says(&refusal::<Old, _>(full).expect("refused"), &["the field `added` is unknown"]);
    }
    check(5_u64);
    check(true);
    check(String::from("note"));
    check(Some(0_u8));
    check(vec![0_u8]);
}

#[test]
fn fixed_arrays_switch_off_no_guard() {
    let amount = [[7_u8; 32]; 32];
    assert_eq!(refusal::<Old<[[u8; 32]; 32]>, _>(New { amount, added: 0 }), None);
    assert!(refusal::<Old<[[u8; 32]; 32]>, _>(New { amount, added: 1 }).is_some());
}

#[test]
fn a_new_variant_is_not_read_as_the_fallback() {
    macro_rules! check {
        ($(#[$attribute:meta])?) => {{
            #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
            $(#[$attribute])?
            enum Before { Open, #[serde(other)] Unknown }
            #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
            $(#[$attribute])?
            enum After { Open, Frozen }

            let [open, frozen] = [After::Open, After::Frozen].map(|amount| Old { amount });
            assert_ne!(prepared(&open).facts(), prepared(&frozen).facts());
            assert_eq!(refusal::<Old<Before>, _>(open), None);
            assert_says(&refusal::<Old<Before>, _>(frozen).expect("refused"), &["`amount", "another variant"]);
        }};
    }
    check!();
    check!(#[serde(tag = "kind")]);
}

#[test]
fn a_field_of_one_tagged_variant_is_no_test_for_another() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Booking {
        Pay { fee: u8 },
        Refund { fee: u8 },
    }
    let facts = |booking| prepared(&booking).facts().to_vec();
    let tested = [facts(Booking::Pay { fee: 1 }), facts(Booking::Refund { fee: 0 })].concat();
    assert!(!facts(Booking::Refund { fee: 1 }).iter().all(|fact| tested.contains(fact)));
}

#[test]
fn a_lenient_parser_passes_no_element_on_to_the_next_field() {
    #[derive(Debug, Deserialize)]
    struct Lenient(#[serde(deserialize_with = "or_default")] Vec<u8>, u32);

    fn or_default<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        Ok(Vec::deserialize(deserializer).unwrap_or_default())
    }
    let read = |list: [u32; 2]| {
        let bytes = Encoding::MessagePack.encode(&(list, 9)).expect("encodable");
        Encoding::MessagePack.decode(&bytes).map(|Lenient(list, next)| (list, next))
    };
    assert_eq!(read([1, 2]), Ok((vec![1, 2], 9)));
    assert_says(&read([300, 2]).expect_err("it would take the 2").to_string(), &["unread"]);
}

#[test]
fn a_negative_number_is_no_wide_natural() {
    let bytes = Encoding::MessagePack.encode(&-1).expect("encodable");
    assert!(Encoding::MessagePack.decode::<u128>(&bytes).is_err());
    assert_eq!(Encoding::MessagePack.decode::<i128>(&bytes), Ok(-1));
}
