//! The *usage* of a command: the fields and variants in which it has data.
//!
//! Finding them takes a walk with sums. The [layout](crate::values::lean) of a command determines them, whatever its
//! type is, so each thread remembers the usages of recent layouts.

use std::cell::RefCell;
use std::sync::Arc;

use serde::Serialize;

use crate::codec::CodecError;
use crate::threshold::Threshold;
use crate::values::digest::{Digester, Rules};
use crate::values::lean::Hashes;

/// The most layouts that a thread remembers, and the most fields of each. Together they take up to 1 MiB.
const LAYOUTS_MAX: Threshold = Threshold { usual: 1024, shrunk: 2 };
const FIELDS_MAX: usize = 120;

/// Layouts with their usages, each in the slot of its layout.
type Recent = Vec<Option<(u64, Arc<Usage>)>>;

thread_local! {
    static RECENT: RefCell<Recent> = const { RefCell::new(Vec::new()) };
}

#[derive(Debug, Default)]
pub(super) struct Usage {
    /// The ids of all fields and variants, also of those that are empty or skipped. A release that needs another field
    /// cannot decode the command even if it has no data.
    pub(super) fields: Box<[u64]>,
    /// The hash of the fields with data, which a label has.
    pub(super) hash: u32,
}

impl Usage {
    #[inline(never)]
    fn of(command: &impl Serialize) -> Result<Self, CodecError> {
        let mut digester = Digester::without_paths(Rules::Fields);
        digester.add(0, command)?;
        let hash = digester.digest.used().fold(0, |hash, id| hash ^ id as u32);
        Ok(Self { fields: digester.digest.ids().collect(), hash })
    }

    /// Returns the usage of a command with these hashes.
    #[inline]
    pub(super) fn remembered(
        command: &impl Serialize,
        hashes: &Hashes,
    ) -> Result<Arc<Self>, CodecError> {
        if let Some(usage) = hashes.layout().and_then(recall) {
            return Ok(usage);
        }
        let usage = Arc::new(Self::of(command)?);
        if let Some(layout) = hashes.layout().filter(|_| usage.fields.len() <= FIELDS_MAX) {
            remember(layout, &usage);
        }
        Ok(usage)
    }
}

#[inline]
fn recall(layout: u64) -> Option<Arc<Usage>> {
    let find = |recent: &RefCell<Recent>| {
        let recent = recent.borrow();
        let (known, usage) = recent.get(slot(layout))?.as_ref()?;
        (*known == layout).then(|| Arc::clone(usage))
    };
    RECENT.try_with(find).ok().flatten()
}

fn remember(layout: u64, usage: &Arc<Usage>) {
    // Ignore the error: the thread is ending.
    let _ = RECENT.try_with(|recent| {
        let mut recent = recent.borrow_mut();
        recent.resize(LAYOUTS_MAX.get(), None);
        recent[slot(layout)] = Some((layout, Arc::clone(usage)));
    });
}

#[inline]
fn slot(layout: u64) -> usize {
    layout as usize % LAYOUTS_MAX.get()
}
