//! An interval tree of watched key ranges. It finds all ranges that contain a key.
//!
//! ```text
//!             [d, f)  reach z          Balanced as a treap: each node has a random weight, which
//!            ╱      ╲                  is at most that of its parent. Equal ranges share a node.
//!   [b, z)  reach z   [e, g)  reach g
//! ```
//! Each node stores the highest end in its subtree (`reach`), so that a search can skip subtrees
//! that end before the key.

use std::cmp::Ordering;
use std::sync::Arc;

use slab::Slab;

use super::index::{Slot, Watchers};

/// A shared key.
pub(super) type Key = Arc<[u8]>;

/// The end of a range.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Before(Key),
    Unbounded,
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < &end[..],
            Self::Unbounded => true,
        }
    }
}

struct Node {
    start: Key,
    end: End,
    /// The highest end in this subtree.
    reach: End,
    weight: u64,
    children: [Option<usize>; 2],
    watchers: Watchers,
}

/// The tree of ranges.
pub(super) struct Ranges {
    nodes: Slab<Node>,
    root: Option<usize>,
    counter: u64,
}

impl Ranges {
    pub fn new() -> Self {
        Self { nodes: Slab::new(), root: None, counter: 0 }
    }

    /// Returns the watches of exactly this range, if there are any.
    pub fn watchers(&mut self, start: &[u8], end: &End) -> Option<&mut Watchers> {
        let mut at = self.root;
        while let Some(node) = at {
            at = match self.compare(start, end, node) {
                Ordering::Less => self.nodes[node].children[0],
                Ordering::Greater => self.nodes[node].children[1],
                Ordering::Equal => return Some(&mut self.nodes[node].watchers),
            };
        }
        None
    }

    /// Adds a range, which must not be in the tree yet.
    pub fn add(&mut self, start: Key, end: End, watchers: Watchers) {
        self.counter += 1;
        let (reach, weight) = (end.clone(), mix(self.counter));
        let new = Node { start, end, reach, weight, children: [None; 2], watchers };
        let new = self.nodes.insert(new);
        self.root = Some(self.add_in(self.root, new));
    }

    /// Removes a range, which must be in the tree.
    pub fn remove(&mut self, start: &[u8], end: &End) {
        self.root = self.remove_in(self.root, start, end);
    }

    /// Calls `found` for each watch of a range that contains this key.
    pub fn containing(&self, key: &[u8], found: &mut impl FnMut(Slot)) {
        self.containing_in(self.root, key, found);
    }

    fn containing_in(&self, at: Option<usize>, key: &[u8], found: &mut impl FnMut(Slot)) {
        let Some(node) = at.map(|at| &self.nodes[at]).filter(|node| node.reach.is_after(key))
        else {
            return;
        };
        self.containing_in(node.children[0], key, found);
        if &node.start[..] <= key {
            if node.end.is_after(key) {
                node.watchers.iter().for_each(&mut *found);
            }
            self.containing_in(node.children[1], key, found);
        }
    }

    fn add_in(&mut self, at: Option<usize>, new: usize) -> usize {
        let Some(at) = at else { return new };
        let side = self.side(new, at);
        if self.nodes[new].weight > self.nodes[at].weight {
            self.nodes[new].children = self.split(Some(at), new);
            return self.update_reach(new);
        }
        self.nodes[at].children[side] = Some(self.add_in(self.nodes[at].children[side], new));
        self.update_reach(at)
    }

    /// Splits a subtree into the nodes before and after `new`.
    fn split(&mut self, at: Option<usize>, new: usize) -> [Option<usize>; 2] {
        let Some(at) = at else { return [None; 2] };
        let side = self.side(new, at);
        let mut parts = self.split(self.nodes[at].children[side], new);
        self.nodes[at].children[side] = parts[1 - side];
        parts[1 - side] = Some(self.update_reach(at));
        parts
    }

    fn remove_in(&mut self, at: Option<usize>, start: &[u8], end: &End) -> Option<usize> {
        let at = at?;
        let side = match self.compare(start, end, at) {
            Ordering::Less => 0,
            Ordering::Greater => 1,
            Ordering::Equal => {
                let [before, after] = self.nodes.remove(at).children;
                return self.join(before, after);
            }
        };
        self.nodes[at].children[side] = self.remove_in(self.nodes[at].children[side], start, end);
        Some(self.update_reach(at))
    }

    /// Joins two subtrees. All nodes of the first one are before those of the second one.
    fn join(&mut self, before: Option<usize>, after: Option<usize>) -> Option<usize> {
        let (Some(first), Some(second)) = (before, after) else { return before.or(after) };
        let top = if self.nodes[first].weight > self.nodes[second].weight {
            self.nodes[first].children[1] = self.join(self.nodes[first].children[1], after);
            first
        } else {
            self.nodes[second].children[0] = self.join(before, self.nodes[second].children[0]);
            second
        };
        Some(self.update_reach(top))
    }

    /// Updates `reach` from the children.
    fn update_reach(&mut self, at: usize) -> usize {
        let children =
            self.nodes[at].children.iter().flatten().map(|child| &self.nodes[*child].reach);
        let reach = children.chain([&self.nodes[at].end]).max().cloned();
        if let Some(reach) = reach {
            self.nodes[at].reach = reach;
        }
        at
    }

    /// Returns the side of `at` on which `new` belongs: 0 for left, 1 for right.
    fn side(&self, new: usize, at: usize) -> usize {
        let Node { start, end, .. } = &self.nodes[new];
        usize::from(self.compare(start, end, at) == Ordering::Greater)
    }

    fn compare(&self, start: &[u8], end: &End, at: usize) -> Ordering {
        let node = &self.nodes[at];
        start.cmp(&node.start[..]).then_with(|| end.cmp(&node.end))
    }
}

/// Returns a pseudorandom number for a counter value.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 31)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let number = (number ^ (number >> 29)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    number ^ (number >> 32)
}
