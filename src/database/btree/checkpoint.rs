//! The write path of a checkpoint: decides which rows go directly to the base, and which are
//! buffered in a new sorted run. The *base* is the main B-tree. A *sorted run* is a small table in
//! front of it, which the *sweep* later merges into the base in key order.
//!
//! Buffering helps only for rows that would each rewrite a page of their own. These rows go
//! directly to the base:
//! - large rows;
//! - rows that lie close together in the base, as with a small table, ascending keys, or the ends
//!   of a queue;
//! - rows that replace large rows, whose space would otherwise stay in use until the sweep arrives.

use std::ops::Bound;

use kontiki_driver::protocol::Change;
use redb::ReadableTable;

use super::edit::Edit;
use super::runs::{self, RunId};
use super::view::View;
use super::{Result, Row, is_large, key_in};

/// The number of neighbouring rows that one sample decides. A smaller checkpoint is not worth a
/// run.
const STRETCH_ROWS: usize = 64;
/// A stretch is dense if the base has at most `SAMPLE_BYTES` between this many of its keys.
const SAMPLE_ROWS: usize = 5;
const SAMPLE_BYTES: usize = 8 << 10;

pub(super) fn write(
    edit: &mut Edit,
    view: &View,
    changes: &mut dyn Iterator<Item = Change<'_>>,
) -> Result<()> {
    let mut changes: Vec<_> =
        changes.map(|(space, key, row)| (key_in(space, key), row.unwrap_or_default())).collect();
    changes.sort_by(|one, other| one.0.cmp(&other.0));
    // Each write has looked up its old row, so the view knows whether any old row was large.
    let may_replace_large = view.take_large_row();
    let mut direct = Vec::new();
    let mut small = Vec::new();
    for row in changes.iter().map(|(key, row)| (&key[..], *row)) {
        match is_large(row) || (may_replace_large && has_large_row(view, row.0)?) {
            true => direct.push(row),
            false => small.push(row),
        }
    }

    let mut buffered = Vec::new();
    for stretch in small.chunks(STRETCH_ROWS) {
        if small.len() < STRETCH_ROWS || is_dense(view, stretch)? {
            direct.extend(stretch);
        } else {
            buffered.extend(stretch);
        }
    }
    direct.sort_by_key(|(key, _)| *key);
    edit.write_to_base(&direct)?;
    edit.remove_keys_from_runs(&direct)?;
    edit.append_to_run(
        RunId { first: runs::next_checkpoint(view.runs()), checkpoints: 1 },
        &buffered,
    )
}

fn has_large_row(view: &View, key: &[u8]) -> Result<bool> {
    Ok(view.base.get(key)?.is_some_and(|row| is_large((key, row.value()))))
}

fn is_dense(view: &View, stretch: &[Row<'_>]) -> Result<bool> {
    let middle = &stretch[stretch.len().saturating_sub(SAMPLE_ROWS) / 2..];
    let [(first, _), .., (last, _)] = middle[..SAMPLE_ROWS.min(middle.len())] else {
        return Ok(true);
    };
    let mut bytes = 0;
    for between in view.base.range((Bound::Excluded(first), Bound::Excluded(last)))? {
        let (key, row) = between?;
        bytes += key.value().len() + row.value().len();
        if bytes > SAMPLE_BYTES {
            return Ok(false);
        }
    }
    Ok(true)
}
