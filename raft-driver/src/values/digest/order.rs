//! Tells lists from sets, so that a digest ignores the order of a sequence only if that order is
//! arbitrary.
//!
//! Serde does not tell a list from a set. Even a `Vec` may be a `HashSet` that `#[serde(into)]` has
//! converted, and a wrong guess must not raise an alarm. So the collections of well-known crates are
//! recognised by their names, and any other type is tested: it is a list if it gives back a sequence
//! whose first element was repeated at the end. A set drops that element, and a type that groups or
//! sorts its elements moves it.

use std::panic::{self, AssertUnwindSafe};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Rules;
use super::walk::Walk;
use crate::codec::with_repetitions;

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

/// The types in one value that are known to be lists, or still need the test.
#[derive(Default)]
pub(super) struct Order {
    is_ignored: bool,
    /// The names of the types that were tested, and are lists.
    lists: Vec<&'static str>,
    /// The names of the types that need a test, because they have several elements.
    untested: Vec<&'static str>,
    /// The type whose sequences are hashed as [`with_repetitions`] changes them.
    pub(super) repeating: Option<&'static str>,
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
            _ if self.lists.contains(&type_name) => Meaning::TestedList,
            _ => Meaning::Unknown,
        }
    }

    /// Notes a type whose meaning is unknown.
    pub(super) fn note_untested(&mut self, type_name: &'static str) {
        if !self.untested.contains(&type_name) {
            self.untested.push(type_name);
        }
    }

    /// Tests the types that a walk through `value` has noted. Returns whether any is a list.
    pub(super) fn find_lists<T: Serialize + DeserializeOwned>(&mut self, value: &T) -> bool {
        self.lists = std::mem::take(&mut self.untested);
        self.lists.retain(|type_name| is_list(value, type_name));
        !self.lists.is_empty()
    }
}

fn is_list<T: Serialize + DeserializeOwned>(value: &T, type_name: &'static str) -> bool {
    let whole = |value: &T, repeating| {
        let mut order = Order { lists: vec![type_name], repeating, ..Order::default() };
        let summary = Walk::summarize(value, Rules::Comparison { version: 0 }, &mut order);
        summary.ok().map(|it| it.identity.whole)
    };
    // A type may refuse a repeated element with an error, or with a panic.
    let repeated = panic::catch_unwind(AssertUnwindSafe(|| with_repetitions(value, type_name)));
    let Ok(Ok(repeated)) = repeated else { return false };
    whole(&repeated, None).is_some_and(|found| Some(found) == whole(value, Some(type_name)))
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
