//! A type that is put together at run time, from layers whose serde code is derived.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::mem::take;

use bytes::Bytes;
use rand::RngExt;
use rand_pcg::Pcg64;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

thread_local! {
    /// The layers of [`Any`], from the outside in. The last one is a leaf.
    pub(super) static TYPE: RefCell<Vec<Layer>> = const { RefCell::new(Vec::new()) };
    /// The layer that is being decoded.
    static DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// The decisions from which a value is made. A small change of them is a small change of the value.
struct Choices<'a> {
    left: std::iter::Cycle<std::slice::Iter<'a, u8>>,
    depth: usize,
}

impl Choices<'_> {
    fn below(&mut self, count: u8) -> u8 {
        self.left.next().expect("not empty") % count
    }

    fn one_of<T: Clone, const N: usize>(&mut self, values: [T; N]) -> T {
        values[usize::from(self.below(N as u8))].clone()
    }

    fn inner(&mut self) -> Inner {
        self.depth += 1;
        let value = Any::choose(self);
        self.depth -= 1;
        Box::new(value)
    }

    fn option(&mut self) -> Option<Inner> {
        (self.below(3) > 0).then(|| self.inner())
    }

    /// Returns up to three elements, each with its number.
    fn several<T, C: FromIterator<T>>(&mut self, element: impl Fn(u8, Inner) -> T) -> C {
        (0..self.below(4)).map(|number| element(number, self.inner())).collect()
    }
}

type Inner = Box<Any>;

macro_rules! layers {
    ($choices:ident; $($name:ident($type:ty) = $make:expr,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
        pub(super) enum Layer { $($name),* }

        const LAYERS: &[Layer] = &[$(Layer::$name),*];

        /// A value of the current [`TYPE`].
        #[derive(Clone, Debug, PartialEq)]
        pub(super) enum Any { $($name($type)),* }

        impl Any {
            fn choose($choices: &mut Choices<'_>) -> Self {
                match TYPE.with_borrow(|layers| layers[$choices.depth]) {
                    $(Layer::$name => Self::$name($make)),*
                }
            }
        }

        impl Serialize for Any {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                match self {
                    // The newtype tells the serializer the type of the layer.
                    $(Self::$name(it) => serializer.serialize_newtype_struct("Any", it)),*
                }
            }
        }

        impl<'de> Deserialize<'de> for Any {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let depth = DEPTH.replace(DEPTH.get() + 1);
                let value = match TYPE.with_borrow(|layers| layers[depth]) {
                    $(Layer::$name => <$type>::deserialize(deserializer).map(Self::$name)),*
                };
                DEPTH.set(depth);
                value
            }
        }
    };
}

layers! { choices;
    Unit(()) = (),
    Marker(Marker) = Marker,
    Bool(bool) = choices.one_of([false, true]),
    Unsigned(u64) = choices.one_of([0, 1, 200, 1 << 20, u64::MAX]),
    Signed(i64) = choices.one_of([0, 1, -1, -200, i64::MIN]),
    Float(f32) = choices.one_of([0.0, 1.0, -0.1, f32::INFINITY]),
    Char(char) = choices.one_of(['\0', 'a', 'ß']),
    Text(String) = choices.one_of(["", "a", "b", "Unit"]).into(),
    Bytes(Bytes) = Bytes::from_static(choices.one_of([&b""[..], b"\0", b"a"])),
    Json(Value) = choices.one_of([
        json!(null), json!(0), json!(false), json!(""), json!([]), json!({}), json!(1.5),
        json!([1, 2]), json!([2, 1]), json!({"a": null}), json!({"a": [null]}), json!("a"),
    ]),
    Wide(u128) = choices.one_of([0, 1, u128::MAX]),

    Option(Option<Inner>) = choices.option(),
    List(Vec<Inner>) = choices.several(|_, inner| inner),
    Deque(VecDeque<Inner>) = choices.several(|_, inner| inner),
    Transparent(Transparent) = Transparent(choices.several(|_, inner| inner)),
    Set(HashSet<Pair>) = choices.several(Pair),
    Converted(Converted) = Converted(choices.several(Pair)),
    Map(HashMap<u8, Inner>) = choices.several(|number, inner| (number, inner)),
    Keys(HashMap<Pair, ()>) = choices.several(|number, inner| (Pair(number, inner), ())),
    Tuple((Inner, Inner)) = (choices.inner(), choices.inner()),
    Newtype(Newtype) = Newtype(choices.inner()),
    Struct(Struct) = Struct {
        flag: choices.one_of([false, true]),
        optional: choices.option(),
        last: choices.inner(),
    },
    Enum(Enum) = match choices.below(4) {
        0 => Enum::Unit,
        1 => Enum::Newtype(choices.inner()),
        2 => Enum::Tuple(choices.inner(), choices.below(2)),
        _ => Enum::Struct { inner: choices.inner() },
    },
    Adjacent(Adjacent) = choices.option().map_or(Adjacent::Unit, Adjacent::Newtype),
    Internal(Internal) = choices.option().map_or(Internal::Unit, |inner| Internal::Struct { inner }),
    FlatMap(FlatMap) = FlatMap {
        count: choices.below(2),
        rest: choices.several(|number, inner| (number.to_string(), inner)),
    },
    FlatStruct(FlatStruct) = FlatStruct {
        count: choices.below(2),
        rest: Struct { flag: choices.one_of([false, true]), optional: None, last: choices.inner() },
    },
    Untagged(Untagged) = match choices.below(4) {
        0 => Untagged::Number(choices.below(2)),
        1 => Untagged::Short { inner: choices.inner() },
        2 => Untagged::Long { inner: choices.inner(), more: choices.below(2) },
        _ => Untagged::Other(choices.inner()),
    },
    WrongDefault(WrongDefault) = WrongDefault { limit: choices.below(3), inner: choices.inner() },
    Clashing(FlatMap) = FlatMap {
        count: choices.below(2),
        rest: [(choices.one_of(["count", "other"]).into(), choices.inner())].into(),
    },
}

impl Layer {
    pub(super) fn random_type(random: &mut Pcg64) -> Vec<Self> {
        let (leaves, wrappers) = LAYERS.split_at(Self::Option as usize);
        let mut layers = Vec::new();
        for _ in 0..random.random_range(0..4) {
            // Directly nested options are the hardest case, so they are frequent.
            let at = random.random_range(0..wrappers.len() + 4);
            let layer = wrappers.get(at).copied().unwrap_or(Self::Option);
            // With two of these, two values would write the same, which serde cannot tell apart.
            if layer != Self::Untagged || !layers.contains(&layer) {
                layers.push(layer);
            }
        }
        layers.push(leaves[random.random_range(0..leaves.len())]);
        layers
    }

    /// Returns whether serde may change or refuse a value with this layer. It cannot buffer a
    /// 128-bit number or a unit struct for `tag` and `flatten`.
    pub(super) fn may_lose(&self) -> bool {
        *self >= Self::Untagged || matches!(self, Self::Wide | Self::Marker)
    }

    /// Returns whether a value may lack a field without a trace, like that of an earlier release.
    pub(super) fn may_hide(&self) -> bool {
        matches!(self, Self::FlatStruct | Self::Untagged)
    }
}

impl Any {
    pub(super) fn from_choices(choices: &[u8]) -> Self {
        Self::choose(&mut Choices { left: choices.iter().cycle(), depth: 0 })
    }

    /// Returns the debug text, with the parts in each pair of brackets sorted.
    pub(super) fn sorted(&self) -> String {
        Self::sort(&format!("{self:?}"))
    }

    /// Works like [`sorted`](Self::sorted), with `Null` for each empty JSON value.
    pub(super) fn sorted_with_nulls(&self) -> String {
        let mut text = format!("{self:?}");
        for empty in [json!(0), json!(false), json!(""), json!([]), json!({})] {
            text = text.replace(&format!("Json({empty:?})"), "Json(Null)");
        }
        Self::sort(&text)
    }

    fn sort(text: &str) -> String {
        let mut outer = Vec::new();
        let mut parts = Vec::new();
        let mut part = String::new();
        for symbol in text.chars() {
            match symbol {
                '(' | '[' | '{' => outer.push((take(&mut parts), take(&mut part))),
                ',' => parts.push(take(&mut part)),
                ')' | ']' | '}' => {
                    parts.push(part);
                    parts.sort();
                    let inner = parts.join(",");
                    (parts, part) = outer.pop().expect("a bracket is open");
                    part.extend(["(", &inner, ")"]);
                }
                ' ' => {}
                _ => part.push(symbol),
            }
        }
        part
    }
}

macro_rules! derived {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        $item
    )*};
}

derived! {
    pub(super) struct Marker;

    pub(super) struct Newtype(Inner);

    pub(super) struct Pair(u8, Inner);

    #[serde(transparent)]
    pub(super) struct Transparent(Vec<Inner>);

    #[serde(from = "Vec<Pair>", into = "Vec<Pair>")]
    pub(super) struct Converted(HashSet<Pair>);

    #[serde(rename_all = "camelCase")]
    pub(super) struct Struct {
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        flag: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        optional: Option<Inner>,
        last: Inner,
    }

    pub(super) enum Enum { Unit, Newtype(Inner), Tuple(Inner, u8), Struct { inner: Inner } }

    #[serde(tag = "kind", content = "value")]
    pub(super) enum Adjacent { Unit, Newtype(Inner) }

    #[serde(tag = "kind")]
    pub(super) enum Internal { Unit, Struct { inner: Inner } }

    pub(super) struct FlatMap { count: u8, #[serde(flatten)] rest: BTreeMap<String, Inner> }

    pub(super) struct FlatStruct { count: u8, #[serde(flatten)] rest: Struct }

    #[serde(untagged)]
    pub(super) enum Untagged {
        Number(u8),
        Short { inner: Inner },
        Long { inner: Inner, more: u8 },
        Other(Inner),
    }

    pub(super) struct WrongDefault {
        #[serde(default = "one", skip_serializing_if = "is_zero")]
        limit: u8,
        inner: Inner,
    }
}

fn one() -> u8 {
    1
}

fn is_zero(number: &u8) -> bool {
    *number == 0
}

impl Eq for Pair {}

impl Hash for Pair {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
    }
}

impl From<Vec<Pair>> for Converted {
    fn from(pairs: Vec<Pair>) -> Self {
        Self(pairs.into_iter().collect())
    }
}

impl From<Converted> for Vec<Pair> {
    fn from(set: Converted) -> Self {
        set.0.into_iter().collect()
    }
}
