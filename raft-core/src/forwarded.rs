//! At-most-once forwarding: deduplicates the requests that followers forward to the leader of a
//! term, with a high-water mark for each sender.
//!
//! A request is new only if this node led its term, and has received neither it nor a later one
//! from the same *session*: one run of a peer's process. So an overtaken request counts as a
//! duplicate.
//!
//! The record outlives the leadership. A former leader never appends anything in that term again,
//! so it can refuse the proposals which it has not seen: they are certainly not executed.

use alloc::collections::BTreeMap;

use crate::{NodeId, RequestId, Requests, Term};

/// The forwarded proposals that this node accepted or refused as leader of `term`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Forwarded {
    term: Term,
    /// The request id after the newest request, for each peer and session. A peer gets a new
    /// session at each restart.
    newest: BTreeMap<(NodeId, u64), RequestId>,
}

impl Forwarded {
    /// Starts a new record, for this node as leader of `term`.
    pub(crate) fn begin(&mut self, term: Term) {
        self.term = term;
        self.newest.clear();
    }

    /// Records these requests, which were sent to the leader of `term`. Returns whether they are
    /// new: this node led that term, and received neither them nor later ones from the same
    /// session.
    pub(crate) fn is_new(
        &mut self,
        term: Term,
        peer: NodeId,
        session: u64,
        requests: Requests,
    ) -> bool {
        if term != self.term {
            return false;
        }
        let newest = self.newest.entry((peer, session)).or_insert(RequestId::ZERO);
        let is_new = requests.first >= *newest;
        *newest = requests.end().max(*newest);
        is_new
    }
}
