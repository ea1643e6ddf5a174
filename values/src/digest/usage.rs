//! The *usage* of a command: its paths, its variants, and which of its parts are empty.
//!
//! Finding it takes a pass over marked bytes. The typed walk has a [hash](Hashes::structure) that determines it, so
//! each thread remembers the usages of recent commands.

use std::cell::RefCell;
use std::sync::Arc;

use rustc_hash::FxHashSet;

use super::Options;
use super::reader::{Observer, Reader, Spot};
use crate::codec::markers::Marks;
use crate::codec::{CodecError, Hashes, Walk, mix};
use crate::threshold::Threshold;
use crate::tokens::{Head, Token, take_value};

/// The most usages that a thread remembers, and the most facts of each. Together they take up to 1 MiB.
const RECENT_MAX: Threshold = Threshold { usual: 1024, shrunk: 2 };
const FACTS_MAX: usize = 120;

/// Usages with the hashes of their structures, each in the slot of its hash.
type Recent = Vec<Option<(u64, Arc<Usage>)>>;

thread_local! {
    static RECENT: RefCell<Recent> = const { RefCell::new(Vec::new()) };
}

/// The structure of a command.
#[derive(Debug, Default)]
pub struct Usage {
    /// One id for each *fact*, such as "`lines.*.note` is an empty text". A release that has read commands with all
    /// of these facts reads this command too.
    pub facts: Box<[u64]>,
    /// The hash of the fields with data, and of the variants. A new field leaves it as it is while it is empty.
    pub hash: u32,
}

/// Returns whether a fact depends on a text that looks like the tag of an enum. A hand-written `Serialize` may pass
/// any data in that form, so there may be no end of such facts.
pub fn is_tagged(fact: u64) -> bool {
    fact & 1 == 1
}

#[derive(Default)]
struct Facts {
    all: FxHashSet<u64>,
    with_data: FxHashSet<u64>,
}

impl Usage {
    /// Returns the usage of a command with these hashes.
    #[inline]
    pub fn of(command: &dyn Walk, hashes: &Hashes) -> Result<Arc<Self>, CodecError> {
        let structure = hashes.structure();
        let recall = |recent: &RefCell<Recent>| {
            let recent = recent.borrow();
            let (known, usage) = recent.get(slot(structure))?.as_ref()?;
            (*known == structure).then(|| Arc::clone(usage))
        };
        RECENT
            .try_with(recall)
            .ok()
            .flatten()
            .map_or_else(|| Self::remember(command, structure), Ok)
    }

    /// Works like [`of`](Self::of), without the recent usages.
    pub fn find(command: &dyn Walk) -> Result<Self, CodecError> {
        let options = Options { has_types: true, has_order: true, ..Options::default() };
        let mut reader = Reader::new(options, Facts::default());
        reader.feed(&command.marked()?.1)?;
        let Facts { all, with_data } = reader.observer;
        let hash = with_data.into_iter().fold(0, |hash, id| hash ^ id as u32);
        Ok(Self { facts: all.into_iter().collect(), hash })
    }

    fn remember(command: &dyn Walk, structure: u64) -> Result<Arc<Self>, CodecError> {
        let usage = Arc::new(Self::find(command)?);
        if usage.facts.len() <= FACTS_MAX {
            // Ignore the error: the thread is ending.
            let _ = RECENT.try_with(|recent| {
                let mut recent = recent.borrow_mut();
                recent.resize(RECENT_MAX.get(), None);
                recent[slot(structure)] = Some((structure, Arc::clone(&usage)));
            });
        }
        Ok(usage)
    }
}

impl Observer for Facts {
    fn on_value(&mut self, spot: &Spot, Head { marks, token }: Head<'_>, own: u64, order: u64) {
        let kind = match token {
            _ if marks.has(Marks::VARIANT) => order,
            _ if marks.has(Marks::NUMBER) => 1,
            Token::Nil(_) => 2,
            Token::Skipped => 3,
            Token::Bool(_) => 4,
            Token::Integer(_) => 5,
            Token::Float(_) | Token::NarrowFloat(_) => 6,
            Token::Text(_) | Token::Bytes(_) | Token::Extension(_) => 7,
            Token::Array(_) => 8,
            _ => 9,
        };
        let has_data = own != 0 || marks.has(Marks::SOME);
        let fact = mix(spot.place, kind << 2 | u64::from(own != 0) << 1 | u64::from(has_data));
        self.all.insert(fact & !1);
        let tag = if marks.has(Marks::LITERAL) { order } else { 0 };
        if spot.tags != 0 || tag != 0 {
            self.all.insert(mix(fact, spot.tags ^ tag) | 1);
        }
        if has_data {
            self.with_data.insert(mix(mix(spot.place, kind), tag));
        }
    }
}

/// Returns the name of a command's variant, or else those of its fields, and whether it is a variant.
pub fn outermost_names(command: &dyn Walk) -> Result<(Vec<String>, bool), CodecError> {
    let bytes = &mut &command.marked()?.1[..];
    let Head { marks, token } = Head::take(bytes)?;
    let is_variant = marks.has(Marks::VARIANT);
    let mut names = Vec::new();
    match token {
        Token::Text(name) if is_variant => names.push(name),
        Token::Map(_) if !is_variant => {}
        Token::Map(_) | Token::Struct => {
            while let Ok(Head { token: Token::Text(name), .. }) = Head::take(bytes) {
                names.push(name);
                take_value(bytes)?;
            }
        }
        _ => {}
    }
    Ok((names.iter().map(|name| String::from_utf8_lossy(name).into()).collect(), is_variant))
}

#[inline]
fn slot(structure: u64) -> usize {
    structure as usize % RECENT_MAX.get()
}
