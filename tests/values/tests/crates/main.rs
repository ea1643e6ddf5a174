//! The results of random operations on the types of popular crates pass as commands, responses, rows and
//! states, through snapshots and restarts, and no replica diverges.

mod group;

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bigdecimal::BigDecimal;
use bytes::Bytes;
use fastrand::Rng;
use prost::Message;
use rust_decimal::Decimal;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use serde_with::{As, DurationSecondsWithFrac, TimestampSecondsWithFrac};

use group::{Subject, replicate};

/// Makes a test for each type, from its first value and an operation that is repeated up to eight times.
macro_rules! subjects {
    ($($test:ident: $type:ty = $first:expr, |$value:ident, $random:ident| $operation:expr;)*) => {$(
        impl Subject for $type {
            fn compute($random: &mut Rng) -> Self {
                (0..$random.u8(1..=8)).fold($first, |#[allow(unused_mut)] mut $value: Self, _| $operation)
            }
        }

        #[test]
        fn $test() {
            replicate::<$type>();
        }
    )*};
}

subjects! {
    decimal: Decimal = Decimal::ZERO, |amount, random| calculate(amount, random);
    decimal_behind_a_tag: Tagged = Tagged::Fee { amount: Decimal::ZERO }, |fee, random| {
        let Tagged::Fee { amount } = fee;
        Tagged::Fee { amount: calculate(amount, random) }
    };
    decimal_as_a_float: AsFloat = AsFloat(Decimal::ONE), |amount, random| AsFloat(calculate(amount.0, random));
    big_decimal: BigDecimal = BigDecimal::from(0), |amount, random| {
        let other = BigDecimal::new(random.i64(-99..99).into(), random.i64(-3..4));
        match random.u8(..5) {
            0 => amount - other,
            1 => -amount * other,
            2 => amount / random.i64(1..9),
            3 => amount.round(random.i64(-3..3)),
            _ => amount.normalized(),
        }
    };
    big_integer: num_bigint::BigInt = 1.into(), |number, random| number * random.i64(..) - random.i8(..);
    ordered_float: ordered_float::OrderedFloat<f64> = 0.0.into(), |number, random| {
        -number / f64::from(random.i8(-2..3)) * f64::from(random.u8(..2)) + random.f64().floor()
    };
    chrono_time: chrono::DateTime<chrono::FixedOffset> = Default::default(), |time, random| {
        let offset = chrono::FixedOffset::east_opt(random.i32(-48..48) * 900).expect("valid");
        (time + chrono::TimeDelta::nanoseconds(random.i64(..) / 100)).with_timezone(&offset)
    };
    time_with_an_offset: time::OffsetDateTime = time::OffsetDateTime::UNIX_EPOCH, |moment, random| {
        let offset = time::UtcOffset::from_whole_seconds(random.i32(-50_000..50_000)).expect("valid");
        (moment + time::Duration::nanoseconds(random.i64(..) / 100)).to_offset(offset)
    };
    jiff_time: (jiff::Timestamp, jiff::SignedDuration) = Default::default(), |pair, random| {
        let step = jiff::SignedDuration::from_nanos(random.i64(..) / 100);
        (pair.0 + step, pair.1 / 3 - step)
    };
    times_as_floats: Floating = Floating(UNIX_EPOCH + Duration::from_secs(1 << 31), Duration::ZERO), |times, random| {
        let step = Duration::from_nanos(random.u64(1..1 << 40));
        Floating(times.0 + step, times.1 / 3 + step)
    };
    uuid: uuid::Uuid = uuid::Uuid::nil(), |id, random| uuid::Uuid::from_u128(id.as_u128() ^ random.u128(..));
    version: semver::Version = semver::Version::new(0, 0, 0), |version, random| {
        version.minor += random.u64(..9);
        version.pre = semver::Prerelease::new(["", "rc.1", "alpha"][random.usize(..3)]).expect("valid");
        version
    };
    network: ipnet::Ipv4Net = Default::default(), |network, random| match random.u8(..3) {
        0 => network.trunc(),
        1 => network.supernet().unwrap_or(network),
        _ => ipnet::Ipv4Net::new_assert(Ipv4Addr::from(random.u32(..)), random.u8(..=32)),
    };
    flags: Rights = Rights::empty(), |rights, random| rights ^ Rights::from_bits_retain(random.u8(..16));
    bytes: Bytes = Bytes::new(), |bytes, random| [&bytes[bytes.len() / 2..], &random.u64(..).to_le_bytes()].concat().into();
    small_vec: smallvec::SmallVec<u8, 4> = Default::default(), |list, random| {
        list.insert(random.usize(..=list.len()), random.u8(..4));
        list
    };
    array_vec: arrayvec::ArrayVec<u8, 8> = Default::default(), |list, random| {
        list.push(random.u8(..));
        list.reverse();
        list
    };
    index_map: indexmap::IndexMap<u8, Decimal> = Default::default(), |map, random| {
        map.swap_remove(&random.u8(..8));
        let amount = map.entry(random.u8(..8)).or_default();
        *amount = calculate(*amount, random);
        map
    };
    bitmap: roaring::RoaringBitmap = Default::default(), |set, random| {
        let start = random.u32(..70_000);
        match random.u8(..4) {
            0 => _ = set.remove_range(start..start + random.u32(..9000)),
            1 => _ = set.optimize(),
            _ => _ = set.insert_range(start..start + random.u32(..300)),
        }
        set
    };
    protobuf: Labels = Labels::default(), |message, random| {
        message.labels.insert(word(random), word(random));
        message.labels.remove(&word(random));
        message
    };
    map_in_a_json_text: Embedded = Embedded::default(), |embedded, random| {
        embedded.0.insert(word(random), random.u8(..));
        embedded
    };
    json: Value = json!(null), |document, random| match random.u8(..5) {
        0 => json!([document, random.i64(..)]),
        1 => json!({ word(random): document, "ratio": (random.f64() - 0.5) * 10_f64.powi(random.i32(-20..20)) }),
        2 => json!([word(random), document, random.u64(..)]),
        3 => serde_json::from_str(["-0.0", "1.50", "1e3", "12345678901234567890123"][random.usize(..4)]).expect("valid"),
        _ => json!({ "count": random.u8(..), "rest": document }),
    };
}

fn calculate(amount: Decimal, random: &mut Rng) -> Decimal {
    let other = Decimal::new(random.i64(-99..99), 2);
    match random.u8(..7) {
        0 => amount + other,
        1 => amount * other,
        2 => amount.checked_div(other).unwrap_or(other),
        3 => -amount,
        4 => amount.trunc(),
        5 => amount.ceil(),
        _ => other - amount.round_dp(2),
    }
}

fn word(random: &mut Rng) -> String {
    (0..random.u8(1..3)).map(|_| random.char('a'..='e')).collect()
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Fee { amount: Decimal },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct AsFloat(#[serde(with = "rust_decimal::serde::float")] Decimal);

impl PartialEq for AsFloat {
    fn eq(&self, other: &Self) -> bool {
        (self.0 - other.0).abs() <= self.0.abs() * Decimal::new(1, 13)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Floating(
    #[serde(with = "As::<TimestampSecondsWithFrac<f64>>")] SystemTime,
    #[serde(with = "As::<DurationSecondsWithFrac<f64>>")] Duration,
);

impl PartialEq for Floating {
    fn eq(&self, other: &Self) -> bool {
        let apart = self.0.duration_since(other.0).unwrap_or_else(|early| early.duration());
        apart.max(self.1.abs_diff(other.1)) < Duration::from_micros(5)
    }
}

bitflags::bitflags! {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Rights: u8 {
        const READ = 1;
        const WRITE = 2;
    }
}

/// A message with a map, which serde sees as its bytes.
#[derive(Clone, PartialEq, Message)]
struct Labels {
    #[prost(map = "string, string", tag = "1")]
    labels: HashMap<String, String>,
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Bytes::from(self.encode_to_vec()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = <&[u8]>::deserialize(deserializer)?;
        Message::decode(bytes).map_err(serde::de::Error::custom)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Embedded(HashMap<String, u8>);

impl TryFrom<String> for Embedded {
    type Error = serde_json::Error;

    fn try_from(text: String) -> serde_json::Result<Self> {
        serde_json::from_str(&text).map(Self)
    }
}

impl From<Embedded> for String {
    fn from(embedded: Embedded) -> Self {
        serde_json::to_string(&embedded.0).expect("its keys are texts")
    }
}

#[test]
fn raw_json_is_refused_with_the_remedy() {
    let raw = serde_json::value::to_raw_value(&[1]).expect("valid");
    let error = kontiki_driver::protocol::encode_value(&raw).expect_err("it cannot be read");
    assert!(error.to_string().contains("keep the JSON in a `String`"), "{error}");
}
