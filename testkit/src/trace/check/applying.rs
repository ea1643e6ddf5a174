//! Rules for applying entries (Raft §5.3).
//!
//! - **applied-in-order**: entries are applied in order, after they are committed and durable on
//!   the node. A node does not report more entries as applied than the state machine was given.
//! - **committed-once**: a snapshot ends with the entry that was committed at that index. Entries
//!   are compared when they are committed.
//! - **snapshot-forward**: a snapshot never replaces a newer state.

use super::node::Node;
use super::{Ledger, Verdict, ensure};
use crate::trace::Position;

const ORDER: &str = "applied-in-order";

pub(super) fn on_apply(node: &Node, first: u64, last: u64) -> Verdict {
    if !node.is_known {
        return Ok(());
    }
    let id = node.id;
    ensure(first == node.applying + 1 && first <= last, ORDER, || {
        format!("N{id} applies {first} to {last} after {}", node.applying)
    })?;
    ensure(last <= node.commit, ORDER, || {
        format!("N{id} applies up to {last}, but has committed only up to {}", node.commit)
    })?;
    ensure(node.log.is_durable(last), ORDER, || {
        format!("N{id} applies up to {last} before its log is durable up to there")
    })
}

/// The reports may arrive out of order.
pub(super) fn on_applied(node: &Node, index: u64) -> Verdict {
    ensure(!node.is_known || index <= node.applying, ORDER, || {
        format!("N{} reports {index} as applied, but was given only {}", node.id, node.applying)
    })
}

pub(super) fn on_install(ledger: &Ledger, node: &Node, last: Position) -> Verdict {
    if !node.is_known {
        return Ok(());
    }
    ensure(last.1 > node.applying, "snapshot-forward", || {
        format!(
            "N{} installs a snapshot up to {}, but had applied {}",
            node.id, last.1, node.applying
        )
    })?;
    let known = ledger.committed_term(last.1);
    ensure(known.is_none_or(|known| known == last.0), "committed-once", || {
        format!("N{} installs a snapshot that ends with a different entry at {}", node.id, last.1)
    })
}
