//! Properties of generated types, which combine serde's data model and its attributes.
//!
//! `KONTIKI_TEST_SEED` is the first seed, and `KONTIKI_TEST_ROUNDS` the number of seeds.

mod types;

use std::io::Read;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

use super::group::{Log, Node};
use super::*;
use crate::app::command::response::{Addressee, Responder};
use crate::protocol::{Fingerprint, Format, Prepared, Response};
use kontiki_values::codec::named::Named;
use kontiki_values::codec::shapes::{Shapes, Table};
use kontiki_values::codec::{Hashes, Packer};
use kontiki_values::digest::Usage;
use types::{Any, Layer, TYPE};

/// Keeps one value, and responds with it.
#[derive(Default, Serialize, Deserialize)]
struct Keeper<const IS_BINCODE: bool>(Vec<Any>);

impl<const IS_BINCODE: bool> App for Keeper<IS_BINCODE> {
    const ENCODING: Encoding = if IS_BINCODE { Encoding::Bincode } else { Encoding::MessagePack };
    /// The choices from which the value is made, so that it need not pass as a command.
    type Command = Bytes;
    type Response = Any;

    fn apply(&mut self, _: &Context, choices: Bytes) -> Any {
        self.0 = vec![Any::from_choices(&choices)];
        self.0[0].clone()
    }
}

/// Takes a value as its command.
#[derive(Serialize, Deserialize)]
struct Taker<const IS_BINCODE: bool>;

impl<const IS_BINCODE: bool> App for Taker<IS_BINCODE> {
    const ENCODING: Encoding = Keeper::<IS_BINCODE>::ENCODING;
    type Command = Any;
    type Response = ();

    fn apply(&mut self, _: &Context, _: Any) {}
}

/// Calls `check` for each seed with a new type, and with the choices for a value of it.
fn for_each_type(mut check: impl FnMut(&[Layer], &[u8], &mut Pcg64)) {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect(name));
    let first: u64 = setting("KONTIKI_TEST_SEED", 0);
    for seed in first..first + setting("KONTIKI_TEST_ROUNDS", 1500) {
        let mut random = Pcg64::seed_from_u64(seed);
        let layers = Layer::random_type(&mut random);
        let choices: Vec<u8> = (0..32).map(|_| random.random_range(0..12)).collect();
        TYPE.set(layers.clone());
        let run = std::panic::AssertUnwindSafe(|| check(&layers, &choices, &mut random));
        let failed = std::panic::catch_unwind(run).is_err();
        assert!(!failed, "{layers:?} fails; repeat it with KONTIKI_TEST_SEED={seed}");
    }
}

/// Sends the value as a command, a response and a state. Returns for each whether it was accepted.
fn send<const IS_BINCODE: bool>(choices: &[u8]) -> [bool; 3] {
    let value = Any::from_choices(choices);
    let command = Prepared::new::<Taker<IS_BINCODE>>(&value).ok().and_then(Result::ok);
    if let Some(it) = &command {
        let labelled = it.labelled();
        assert_eq!(protocol::decode_command::<Taker<IS_BINCODE>>(&labelled).as_ref(), Ok(&value));
    }

    let mut log = Log::founded(Keeper::<IS_BINCODE>::default());
    let mut writer = Node::new(1, Keeper::<IS_BINCODE>::default());
    log.command::<Keeper<IS_BINCODE>>(Bytes::copy_from_slice(choices));
    let Ok(Some(Outcome::Executed(response))) = writer.try_follow(&log) else { panic!("stopped") };
    let response = match Response::decode::<Keeper<IS_BINCODE>>(&response) {
        Ok(Response::Executed(response)) => Some(response),
        // A value that serde cannot serialize at all rejects its command.
        _ => None,
    };
    assert!(response.as_ref().is_none_or(|it| *it == value), "the response is {response:?}");

    let snapshot = writer.snapshot().ok().filter(|_| writer.state(|it| !it.0.is_empty()));
    if let Some((index, bytes)) = &snapshot {
        let mut reader = Node::new(2, Keeper::<IS_BINCODE>::default());
        reader.0.restore(*index, &mut &bytes[..]).expect("a snapshot can be read");
        reader.state(|it| assert_eq!(it.0, [value]));
    }
    [command.is_some(), response.is_some(), snapshot.is_some()]
}

#[test]
fn a_value_comes_back_equal_or_is_refused() {
    for_each_type(|layers, choices, _| {
        let accepted = send::<false>(choices);
        assert!(accepted == [true; 3] || layers.iter().any(Layer::may_lose), "{accepted:?}");
        send::<true>(choices);
    });
}

#[test]
fn the_bytes_are_those_of_format_2_unless_an_option_holds_nothing() {
    for_each_type(|_, choices, _| {
        let value = Any::from_choices(choices);
        let has_nested_nil = |bytes: Vec<u8>| bytes.windows(2).any(|pair| pair == [0xd4, 0xb5]);
        if Encoding::MessagePack.encode(&value).is_ok_and(|bytes| !has_nested_nil(bytes)) {
            let mut bytes = Vec::new();
            let writer = rmp_serde::Serializer::new(&mut bytes).with_struct_map();
            value.serialize(&mut writer.with_human_readable()).expect("serializable");
            assert_eq!(Encoding::MessagePack.encode(&value).as_ref(), Ok(&bytes));
            let reader = rmp_serde::Deserializer::from_read_ref(&bytes);
            let earlier = Any::deserialize(&mut reader.with_human_readable()).ok();
            assert_eq!(Encoding::MessagePack.decode(&bytes).ok(), earlier);
        }
    });
}

#[test]
fn one_walk_gives_the_bytes_and_the_hashes_of_two() {
    for_each_type(|_, choices, _| walks::assert_same_in_one_walk(&Any::from_choices(choices)));
}

#[test]
fn values_have_equal_digests_exactly_if_they_are_equal() {
    for_each_type(|layers, choices, random| {
        let fingerprint = |choices: &[u8]| {
            let value = Any::from_choices(choices);
            Prepared::new::<Taker<false>>(&value).ok()?.ok()?;
            Some((Fingerprint::of_state(&value, 1).expect("serializable"), value))
        };
        let Some((own, value)) = fingerprint(choices) else { return };
        for round in 0..8 {
            let mut changed = choices.to_vec();
            let [at, other] = [(); 2].map(|()| random.random_range(0..4 + 2 * round));
            match round {
                0 => {}
                1..4 => changed[at] = random.random_range(0..12),
                _ => changed.swap(at, other),
            }
            let Some((theirs, changed)) = fingerprint(&changed) else { continue };
            let is_found = own.difference(&theirs).is_some();
            // No order counts in a field that writes a hash set as a list.
            let has_only_other_order =
                layers.contains(&Layer::Converted) && value.sorted() == changed.sorted();
            // An empty field does not count in the key of a map, so that a release may add one.
            let has_only_other_empties = layers.contains(&Layer::Keys)
                && value.sorted() != changed.sorted()
                && value.sorted_with_nulls() == changed.sorted_with_nulls();
            let may_hide = has_only_other_order
                || has_only_other_empties
                || layers.iter().any(Layer::may_hide);
            assert!(
                is_found == (value != changed) || !is_found && may_hide,
                "{value:?} and {changed:?}"
            );
        }
    });
}

#[test]
fn shapes_only_abbreviate_the_names() {
    for_each_type(|_, choices, random| {
        crate::threshold::set_shrunk(random.random());
        let value = Any::from_choices(choices);
        let Ok(named) = Encoding::MessagePack.encode(&value) else { return };
        let mut list = Shapes::default();
        for is_first in [true, false] {
            let mut bytes = Vec::new();
            let mut table = Table::default();
            Hashes::pack(&value, Some(Packer::with_shapes(&mut bytes, &mut table)))
                .expect("encoded");
            table.insert_into(&mut bytes, 0, &list).expect("encoded");
            if is_first {
                let mut streamed = Vec::new();
                Named::new(&bytes[..])
                    .expect("a table")
                    .read_to_end(&mut streamed)
                    .expect("a value");
                assert_eq!(streamed, named);
            }
            assert_eq!(list.named(&bytes).as_deref(), Ok(&named[..]));
            let decoded = list.decode::<Any>(Encoding::MessagePack, &bytes).ok();
            assert_eq!(decoded, Encoding::MessagePack.decode(&named).ok());
            list.learn(&bytes);
        }
    });
}

#[test]
fn the_reader_of_a_response_accepts_the_same_values_as_a_replica() {
    for_each_type(|_, choices, _| {
        let value = Any::from_choices(choices);
        let format = Format::NEWEST;
        let [checked, unchecked] = [false, true].map(|may_check| {
            let mut responder = Responder::default();
            let mut bytes = Vec::new();
            let to = Addressee { format, may_check };
            responder.encode::<Keeper<false>>(&value, to, &mut bytes).ok()?;
            let read = responder.lists.response::<Keeper<false>>(&bytes).ok();
            let exported = responder.lists.export::<Keeper<false>>(&bytes).unwrap_or(bytes.into());
            assert_eq!(Response::decode::<Keeper<false>>(&exported).ok(), read);
            read
        });
        assert_eq!(unchecked, checked);
    });
}

/// Returns a few values of the present type. Some are equal, and some differ in one choice.
fn similar_values(choices: &[u8], random: &mut Pcg64) -> Vec<Any> {
    let similar = |_| {
        let mut changed = choices.to_vec();
        changed[random.random_range(0..8)] = random.random_range(0..12);
        Any::from_choices(&changed)
    };
    (0..6).map(similar).filter(|value| Encoding::MessagePack.encode(value).is_ok()).collect()
}

#[test]
fn the_hash_of_the_structure_determines_the_usage() {
    let usage = |value: &Any| {
        let usage = Usage::find(value).expect("encoded");
        (usage.hash, std::collections::BTreeSet::from_iter(usage.facts.iter().copied()))
    };
    for_each_type(|_, choices, random| {
        for pair in similar_values(choices, random).windows(2) {
            let [one, other] = [0, 1].map(|at| Hashes::of(&pair[at]).expect("hashed").structure());
            if one == other {
                assert_eq!(usage(&pair[0]), usage(&pair[1]), "{pair:?}");
            }
        }
    });
}
