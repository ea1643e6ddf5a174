//! Software prefetching for the serialization of a large map, whose strings are scattered in
//! memory.
//!
//! Such a pass waits for one cache miss after the other. So a batch of entries is first visited by a
//! serializer that only prefetches their texts. A prefetch still waits for the translation of its address, and the
//! processor overlaps those translations only if few instructions lie between them.

use std::convert::identity;
use std::fmt::{self, Display};
use std::mem::needs_drop;

use prefetch_index::prefetch_index;
use serde::ser::{self, Serialize, SerializeMap, Serializer};

use crate::threshold::Threshold;

/// The number of entries from which a map no longer fits into the caches.
const LARGE: Threshold = Threshold { usual: 16 << 10, shrunk: 4 };
const BATCH_ENTRIES: usize = 64;
/// The deepest part of an entry that is touched.
const DEPTH_MAX: u8 = 8;
/// Three prefetches reach all cache lines of this many bytes. The processor finds the further lines by itself.
const PREFETCHED_BYTES_MAX: usize = 128;

/// Does the work of [`Serializer::collect_map`].
pub(crate) fn collect_map<S: Serializer, K: Serialize, V: Serialize>(
    serializer: S,
    entries: impl IntoIterator<Item = (K, V)>,
) -> Result<S::Ok, S::Error> {
    let mut entries = entries.into_iter();
    let (len_min, len_max) = entries.size_hint();
    let mut map = serializer.serialize_map(len_max.filter(|len| *len == len_min))?;
    let mut write = |(key, value): (K, V)| map.serialize_entry(&key, &value);
    // Entries that own something, such as the guard of a lock, must not exist together.
    if len_min < LARGE.get() || needs_drop::<(K, V)>() {
        entries.try_for_each(write)?;
        return map.end();
    }
    let mut batch = Vec::with_capacity(BATCH_ENTRIES);
    loop {
        batch.extend(entries.by_ref().take(BATCH_ENTRIES));
        let is_last = batch.len() < BATCH_ENTRIES;
        batch.iter().for_each(|entry| _ = Touch { depth: 0 }.part(entry));
        batch.drain(..).try_for_each(&mut write)?;
        if is_last {
            return map.end();
        }
    }
}

/// Prefetches the texts of a value, but no collections. It never fails, because a `Serialize` may unwrap.
struct Touch {
    depth: u8,
}

impl Touch {
    #[inline]
    fn part<T: Serialize + ?Sized>(&self, value: &T) -> Touched {
        if self.depth < DEPTH_MAX {
            // Ignore the error: the pass itself gets it too.
            let _ = value.serialize(Self { depth: self.depth + 1 });
        }
        Ok(())
    }
}

type Touched = Result<(), fmt::Error>;

macro_rules! methods {
    ($result:ty = $of_self:expr; $($method:ident($($parameter:ty),*)),*) => {$(
        #[inline]
        fn $method(self $(, _: $parameter)*) -> Result<$result, fmt::Error> {
            Ok($of_self(self))
        }
    )*};
}

macro_rules! wrappers {
    ($($method:ident($($parameter:ty),*)),*) => {$(
        #[inline]
        fn $method<T: Serialize + ?Sized>(self, $(_: $parameter,)* value: &T) -> Touched {
            self.part(value)
        }
    )*};
}

impl Serializer for Touch {
    type Ok = ();
    type Error = fmt::Error;
    type SerializeSeq = Self;
    type SerializeMap = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    methods!(() = |_| ();
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u128(u128), serialize_i128(i128), serialize_f32(f32), serialize_f64(f64),
        serialize_bool(bool), serialize_char(char), serialize_none(), serialize_unit(),
        serialize_unit_struct(&'static str), serialize_unit_variant(&'static str, u32, &'static str)
    );
    methods!(Self = identity;
        serialize_seq(Option<usize>),
        serialize_map(Option<usize>),
        serialize_tuple(usize),
        serialize_tuple_struct(&'static str, usize),
        serialize_tuple_variant(&'static str, u32, &'static str, usize),
        serialize_struct(&'static str, usize),
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    );
    wrappers!(
        serialize_some(),
        serialize_newtype_struct(&'static str),
        serialize_newtype_variant(&'static str, u32, &'static str)
    );

    #[inline]
    fn serialize_str(self, text: &str) -> Touched {
        self.serialize_bytes(text.as_bytes())
    }

    #[inline]
    fn serialize_bytes(self, bytes: &[u8]) -> Touched {
        let last = bytes.len().min(PREFETCHED_BYTES_MAX).saturating_sub(1);
        for at in [0, last / 2, last] {
            prefetch_index(bytes, at);
        }
        Ok(())
    }

    fn collect_str<T: Display + ?Sized>(self, _: &T) -> Touched {
        Ok(())
    }

    fn collect_seq<I: IntoIterator>(self, _: I) -> Touched {
        Ok(())
    }

    fn collect_map<K, V, I: IntoIterator<Item = (K, V)>>(self, _: I) -> Touched {
        Ok(())
    }
}

impl SerializeMap for Touch {
    type Ok = ();
    type Error = fmt::Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Touched {
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, _: &T) -> Touched {
        Ok(())
    }

    fn end(self) -> Touched {
        Ok(())
    }
}

macro_rules! fields {
    ($($name:ident::$method:ident($($parameter:ty)?)),*) => {$(
        impl ser::$name for Touch {
            type Ok = ();
            type Error = fmt::Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $parameter,)? value: &T) -> Touched {
                self.part(value)
            }

            #[inline]
            fn end(self) -> Touched {
                Ok(())
            }
        }
    )*};
}

fields!(
    SerializeSeq::serialize_element(),
    SerializeTuple::serialize_element(),
    SerializeTupleStruct::serialize_field(),
    SerializeTupleVariant::serialize_field(),
    SerializeStruct::serialize_field(&'static str),
    SerializeStructVariant::serialize_field(&'static str)
);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::codec::{Codec, Encoding};

    #[test]
    fn a_serialize_that_unwraps_meets_no_error() {
        struct Careless;

        impl Serialize for Careless {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut map = serializer.serialize_map(Some(1)).expect("a map");
                map.serialize_entry("a", &1).expect("an entry");
                map.end()
            }
        }

        let map = BTreeMap::from_iter((0..LARGE.usual).map(|number| (number, Careless)));
        let plain =
            BTreeMap::from_iter(map.keys().map(|number| (number, BTreeMap::from([("a", 1)]))));
        assert!(Encoding::MessagePack.encode(&map) == Encoding::MessagePack.encode(&plain));
    }

    #[test]
    fn a_large_map_keeps_all_entries() {
        for len in [0, 1, BATCH_ENTRIES - 1, BATCH_ENTRIES].map(|more| LARGE.usual + more) {
            let entry = |number: usize| (number, (number.to_string(), vec![number]));
            let map = BTreeMap::from_iter((0..len).map(entry));
            let bytes = Encoding::MessagePack.encode(&map).expect("encodes");
            assert!(Encoding::MessagePack.decode(&bytes) == Ok(map), "{len}");
        }
    }
}
