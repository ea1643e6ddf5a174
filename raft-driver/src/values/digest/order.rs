//! Tells lists from sets, so that a digest ignores the order of a sequence only if that order is
//! arbitrary.
//!
//! Serde does not tell a list from a set. Even a `Vec` may be a `HashSet` that `#[serde(into)]` has
//! converted, and a wrong guess must not raise an alarm. So the collections of well-known crates are
//! recognised by their names. The order of any other type is ignored, until
//! [round trips](crate::values::stability) have shown that the type keeps it.

use super::Rules;

/// The crates whose collections are recognised by their names.
const CRATES: [&str; 7] = ["alloc", "std", "hashbrown", "im", "imbl", "indexmap", "rpds"];

/// The meaning of the order in a sequence.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    List,
    /// A type that has passed the test for lists. The result depends on the data, so only the hash
    /// of the whole relies on it.
    TestedList,
    Set,
    /// The order is ignored, unless a test shows that it counts.
    Unknown,
}

/// The name of a type, the number of the elements in its sequences, and a hash of their order.
pub(crate) type UnknownSequences = (&'static str, u64, u64);

/// The types in one value that are known to be lists, or still need the test.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    is_ignored: bool,
    /// The names of the types that were tested, and are lists.
    pub(super) lists: Vec<&'static str>,
    /// The types of unknown meaning that have several elements.
    pub(super) unknown: Vec<UnknownSequences>,
}

impl Order {
    #[inline]
    pub(super) fn ignored() -> Self {
        Self { is_ignored: true, ..Self::default() }
    }

    #[inline]
    pub(super) fn meaning(&self, rules: Rules, type_name: &str) -> Meaning {
        if self.is_ignored {
            return Meaning::Set;
        }
        // The compiler decides the most common case.
        if type_name.starts_with("alloc::vec::Vec<") {
            return Meaning::List;
        }
        self.meaning_by_path(rules, type_name)
    }

    fn meaning_by_path(&self, rules: Rules, type_name: &str) -> Meaning {
        let path = collection(type_name);
        let name = path.rsplit(':').next().unwrap_or(path);
        if matches!(name, "[" | "Vec" | "VecDeque" | "LinkedList" | "Vector" | "GenericVector") {
            return Meaning::List;
        }
        if !matches!(rules, Rules::Comparison { .. }) {
            return Meaning::Set;
        }
        match (path.split(':').next().unwrap_or(path), name) {
            ("serde_json", _) | ("rpds", "List" | "Queue" | "Stack") => Meaning::List,
            (owner, _) if CRATES.contains(&owner) && name.ends_with("Set") => Meaning::Set,
            _ if is_heap(path) => Meaning::Set,
            _ if self.lists.contains(&type_name) => Meaning::TestedList,
            _ => Meaning::Unknown,
        }
    }

    /// Notes a sequence whose meaning is unknown, with the hash of its elements in their order.
    pub(super) fn note_unknown(&mut self, type_name: &'static str, len: u64, hash: u64) {
        match self.unknown.iter_mut().find(|(name, ..)| *name == type_name) {
            Some((_, elements, sum)) => {
                *elements += len;
                *sum = sum.wrapping_add(hash);
            }
            None => self.unknown.push((type_name, len, hash)),
        }
    }
}

/// Returns whether the elements come from a hash table or a heap, whatever type has passed them on. Their order may
/// depend on the history, even if it survives each round trip.
#[inline]
pub(super) fn has_arbitrary_order(iterator: &str) -> bool {
    let is_list = ["&alloc::", "&["].iter().any(|start| iterator.starts_with(start));
    let is_hashed = !is_list && (iterator.contains("::hash::") || iterator.contains("hashbrown::"));
    is_hashed || is_heap(collection(iterator))
}

fn is_heap(path: &str) -> bool {
    path.ends_with("Heap") || path.ends_with("PriorityQueue")
}

/// Returns the path of the type inside references and pointers, or `[` for a slice.
#[inline]
fn collection(mut name: &str) -> &str {
    loop {
        name = name.trim_start_matches('&');
        if name.starts_with('[') {
            return "[";
        }
        let Some((outer, inner)) = name.split_once('<') else {
            // Only a generic `Vector` is known to be a list.
            return if name.starts_with("serde_json::") { name } else { "" };
        };
        match outer.rsplit(':').next() {
            Some("Option" | "Box" | "Arc") => name = inner,
            _ => return outer,
        }
    }
}
