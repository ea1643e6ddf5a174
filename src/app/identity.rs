//! A type fingerprint of an `App`. It detects a remote caller that uses another `App` than its
//! group, even if the two run different releases.
//!
//! Within one version, the full Rust type must match. Across versions, only the serde name must
//! match, so that a later release can move the type. `is_named_like` always compares only that
//! name, for callers that are other programs.

use std::any::type_name;

use kontiki_driver::App;
use serde::de::{self, Visitor};
use serde::{Deserialize, Serialize, forward_to_deserialize_any};

/// The version of an `App`, and hashes of its names.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct AppId {
    version: u32,
    /// The name of the type in Rust, with its module and its generic arguments.
    path: u64,
    /// The name that serde gives the type, which a later version can keep.
    name: u64,
}

impl AppId {
    pub(crate) fn of<A: App>() -> Self {
        Self { version: A::VERSION, path: hash(type_name::<A>()), name: serde_name::<A>() }
    }

    /// A state machine has no name for serde, so it goes by that of its type, without the module.
    pub(crate) fn of_machine<M>(version: u32) -> Self {
        let path = type_name::<M>();
        let name = path.split('<').next().and_then(|it| it.rsplit("::").next()).unwrap_or(path);
        Self { version, path: !hash(path), name: !hash(name) }
    }

    /// Returns whether both have the same name, in whichever module or crate.
    pub(crate) fn is_named_like(self, other: Self) -> bool {
        self.name == other.name
    }

    /// Returns whether both are the same type, or versions of it.
    pub(crate) fn is_like(self, other: Self) -> bool {
        if self.version == other.version {
            self.path == other.path
        } else {
            self.name == other.name
        }
    }
}

/// FNV-1a. The function is part of the peer protocol.
fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}

fn serde_name<A: App>() -> u64 {
    let mut name = "";
    drop(A::deserialize(NameOf(&mut name)));
    hash(name)
}

/// A deserializer that notes the name of the requested type, and fails.
struct NameOf<'a>(&'a mut &'static str);

macro_rules! note_name {
    ($($method:ident($($argument:ty),*)),*) => {$(
        fn $method<V: Visitor<'de>>(
            self,
            name: &'static str,
            $(_: $argument,)*
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = name;
            self.deserialize_any(visitor)
        }
    )*};
}

impl<'de> de::Deserializer<'de> for NameOf<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom(""))
    }

    note_name! {
        deserialize_unit_struct(),
        deserialize_newtype_struct(),
        deserialize_tuple_struct(usize),
        deserialize_struct(&'static [&'static str]),
        deserialize_enum(&'static [&'static str])
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit seq tuple map identifier ignored_any
    }
}
