//! A tree with all parts of serde's data model, and the changes that can be made in it.

use std::hash::{Hash, Hasher};

use indexmap::IndexSet;
use serde::ser::{Serialize, SerializeMap, SerializeStruct, SerializeTuple, Serializer};

use crate::fuzz::Input;

const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Debug)]
pub(super) enum Tree {
    Nil,
    Bool(bool),
    Integer(i64),
    Float(f64),
    Text(String),
    Bytes(Vec<u8>),
    Unit(&'static str),
    Some(Box<Tree>),
    Variant(&'static str, Box<Tree>),
    List(Vec<Tree>),
    Tuple(Vec<Tree>),
    Set(Vec<Tree>),
    /// Each key is a pair of a number, which makes it unique, and of any tree.
    Map(Vec<(Tree, Tree)>),
    Struct(Vec<(&'static str, Tree)>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Value,
    Rounding,
    /// A permutation of a collection or a text, and one of a tuple.
    Order,
    Positions,
    NewField,
    NewEmptyField,
}

/// A tree with one change.
pub(super) struct Edit {
    pub(super) tree: Tree,
    pub(super) change: Change,
    pub(super) path: String,
}

impl Tree {
    pub(super) fn choose(input: &mut Input<'_>, depth: u8) -> Self {
        let inner = |input: &mut Input<'_>| Self::choose(input, depth - 1);
        let several =
            |input: &mut Input<'_>| Vec::from_iter((0..input.below(4)).map(|_| inner(input)));
        let key = |number: i64, input: &mut Input<'_>| {
            Self::Tuple(vec![Self::Integer(100 * number), Self::choose(input, 0)])
        };
        // The root is mostly a collection.
        match input.below(if depth == 0 { 7 } else { 21 }) {
            0 => Self::Nil,
            1 => Self::Bool(input.flag()),
            2 => Self::Integer(input.pick(&[0, 1, 2, -1, 300, i64::MIN])),
            3 => Self::Float(input.pick(&[0.0, 0.1, -2.5, 1e300])),
            4 => Self::Text(input.pick(&["", "x", "xy", "yx", "xyz"]).into()),
            5 => Self::Bytes(input.pick(&[&b"p"[..], b"pq", b"\0q"]).into()),
            6 => Self::Unit(input.pick(&["One", "Two"])),
            7 => Self::Some(inner(input).into()),
            8 => Self::Variant(input.pick(&["Left", "Right"]), inner(input).into()),
            9..12 => Self::List(several(input)),
            12..14 => Self::Tuple(several(input)),
            14..16 => Self::Set(several(input)),
            16..18 => Self::Map(
                (1..).zip(several(input)).map(|(at, value)| (key(at, input), value)).collect(),
            ),
            _ => Self::Struct(NAMES.into_iter().zip(several(input)).collect()),
        }
    }

    /// Returns a text that two trees share exactly if they have the same data, or also the same order.
    pub(super) fn text(&self, has_order: bool) -> String {
        let joined = |mut parts: Vec<String>, is_ordered: bool| {
            if !is_ordered {
                parts.sort();
            }
            parts.join(",")
        };
        let all = |parts: &[Self]| Vec::from_iter(parts.iter().map(|part| part.text(has_order)));
        let bytes = |bytes: &[u8]| joined(bytes.iter().map(u8::to_string).collect(), has_order);
        match self {
            Self::Text(text) => format!("text({})", bytes(text.as_bytes())),
            Self::Bytes(data) => format!("bytes({})", bytes(data)),
            Self::Some(inner) => format!("some({})", inner.text(has_order)),
            Self::Variant(name, inner) => format!("{name}({})", inner.text(has_order)),
            Self::List(parts) | Self::Tuple(parts) => {
                format!("[{}]", joined(all(parts), has_order))
            }
            Self::Set(parts) => format!("[{}]", joined(all(parts), false)),
            Self::Map(entries) => {
                let entry = |(key, value): &(Self, Self)| {
                    format!("{}:{}", key.text(has_order), value.text(has_order))
                };
                format!("map({})", joined(entries.iter().map(entry).collect(), false))
            }
            Self::Struct(fields) => {
                let field =
                    |(name, value): &(&str, Self)| format!("{name}:{}", value.text(has_order));
                format!("struct({})", joined(fields.iter().map(field).collect(), false))
            }
            scalar => format!("{scalar:?}"),
        }
    }

    /// Returns each change at each place.
    pub(super) fn edits(&self) -> Vec<Edit> {
        let mut edits = self.own_edits();
        for (at, (name, part)) in self.clone().parts().into_iter().enumerate() {
            edits.extend(part.edits().into_iter().map(|edit| {
                let mut tree = self.clone();
                *tree.parts()[at].1 = edit.tree;
                let dot = if name.is_empty() || edit.path.is_empty() { "" } else { "." };
                Edit { tree, change: edit.change, path: format!("{name}{dot}{}", edit.path) }
            }));
        }
        edits
    }

    fn own_edits(&self) -> Vec<Edit> {
        let other = || Self::Integer(77);
        let shorter = |parts: &[Self]| parts[..parts.len().saturating_sub(1)].to_vec();
        let longer = |parts: &[Self]| [parts, &[Self::Nil]].concat();
        let (values, order) = match self {
            Self::Nil => (vec![], None),
            Self::Bool(is_true) => (vec![Self::Bool(!is_true)], None),
            Self::Integer(number) => {
                (vec![Self::Integer(number ^ 16), Self::Text("w".into())], None)
            }
            Self::Float(number) => (vec![Self::Float(number * 3.0 + 1.0)], None),
            Self::Text(text) => (
                vec![Self::Text(format!("{text}w"))],
                Some(Self::Text(text.chars().rev().collect())),
            ),
            Self::Bytes(bytes) => {
                (vec![Self::Bytes([bytes, &[0][..]].concat())], Some(Self::Bytes(rotated(bytes))))
            }
            Self::Unit(_) => {
                (vec![Self::Unit("Three"), Self::Variant("Three", Self::Nil.into())], None)
            }
            Self::Some(_) => (vec![Self::Nil], None),
            Self::Variant(_, inner) => (vec![Self::Variant("Middle", inner.clone())], None),
            Self::List(parts) => (
                vec![Self::List(shorter(parts)), Self::List(longer(parts))],
                Some(Self::List(rotated(parts))),
            ),
            Self::Tuple(parts) => (vec![], Some(Self::Tuple(rotated(parts)))),
            Self::Set(parts) => (
                vec![Self::Set(shorter(parts)), Self::Set(longer(parts))],
                Some(Self::Set(rotated(parts))),
            ),
            Self::Map(entries) => {
                let more = [&entries[..], &[(other(), Self::Nil)]].concat();
                (vec![Self::Map(more)], Some(Self::Map(rotated(entries))))
            }
            Self::Struct(_) => (vec![], None),
        };
        let edit = |tree, change, path: &str| Edit { tree, change, path: path.into() };
        let values = values.into_iter().chain([other()]);
        let mut edits = Vec::from_iter(values.map(|tree| edit(tree, Change::Value, "")));
        let permutation =
            if matches!(self, Self::Tuple(_)) { Change::Positions } else { Change::Order };
        edits.extend(order.map(|tree| edit(tree, permutation, "")));
        match self {
            Self::Float(number) if *number != 0.0 => {
                edits.push(edit(Self::Float(number.next_up()), Change::Rounding, ""));
            }
            Self::Struct(fields) => {
                for (value, change) in
                    [(other(), Change::NewField), (Self::Integer(0), Change::NewEmptyField)]
                {
                    edits.push(edit(
                        Self::Struct([&fields[..], &[("new", value)]].concat()),
                        change,
                        "new",
                    ));
                }
            }
            _ => {}
        }
        edits
    }

    /// Returns the parts, each with its step in a path.
    fn parts(&mut self) -> Vec<(&'static str, &mut Self)> {
        match self {
            Self::Some(inner) => vec![("", inner)],
            Self::Variant(name, inner) => vec![(name, inner)],
            Self::List(parts) | Self::Tuple(parts) | Self::Set(parts) => {
                parts.iter_mut().map(|part| ("*", part)).collect()
            }
            Self::Map(entries) => {
                entries.iter_mut().flat_map(|(key, value)| [("", key), ("*", value)]).collect()
            }
            Self::Struct(fields) => fields.iter_mut().map(|(name, value)| (*name, value)).collect(),
            _ => Vec::new(),
        }
    }
}

fn rotated<T: Clone>(parts: &[T]) -> Vec<T> {
    let mut parts = parts.to_vec();
    let count = parts.len().min(1);
    parts.rotate_left(count);
    parts
}

/// An element of a set, which is unique by its position.
struct Member<'a>(usize, &'a Tree);

impl PartialEq for Member<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Member<'_> {}

impl Hash for Member<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
    }
}

impl Serialize for Member<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.1.serialize(serializer)
    }
}

impl Serialize for Tree {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Nil => serializer.serialize_none(),
            Self::Bool(is_true) => serializer.serialize_bool(*is_true),
            Self::Integer(number) => serializer.serialize_i64(*number),
            Self::Float(number) => serializer.serialize_f64(*number),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Bytes(bytes) => serializer.serialize_bytes(bytes),
            Self::Unit(name) => serializer.serialize_unit_variant("Tree", 0, name),
            Self::Some(inner) => serializer.serialize_some(inner),
            Self::Variant(name, inner) => {
                serializer.serialize_newtype_variant("Tree", 0, name, inner)
            }
            Self::List(parts) => parts.serialize(serializer),
            Self::Set(parts) => {
                let members = parts.iter().enumerate().map(|(at, part)| Member(at, part));
                IndexSet::<_>::from_iter(members).serialize(serializer)
            }
            Self::Tuple(parts) => {
                let mut tuple = serializer.serialize_tuple(parts.len())?;
                parts.iter().try_for_each(|part| tuple.serialize_element(part))?;
                tuple.end()
            }
            Self::Map(entries) => {
                let mut map = serializer.serialize_map(Some(entries.len()))?;
                entries.iter().try_for_each(|(key, value)| map.serialize_entry(key, value))?;
                map.end()
            }
            Self::Struct(fields) => {
                let mut all = serializer.serialize_struct("Tree", fields.len())?;
                fields.iter().try_for_each(|(name, value)| all.serialize_field(name, value))?;
                all.end()
            }
        }
    }
}
