//! **A promise is durable before it is sent** (Raft figure 2: update persistent state before
//! responding; thesis §3.8). Votes, candidacies and acknowledgements must match the durable log at
//! the time they are sent.

use kontiki_core::{AppendReply, Effect, Envelope, Message, NodeId, RoleKind};

use super::{Ledger, NodeView, Step};

#[derive(Clone, Debug, Default)]
pub struct Oracle;

impl Oracle {
    pub(super) fn observe(&mut self, ledger: &Ledger, step: &Step<'_, impl NodeView>) {
        let (raft, id) = (step.raft, step.id);
        for effect in step.effects {
            let Effect::Send(Envelope { to, term, message, .. }) = effect else { continue };
            match message {
                Message::VoteReply { granted: true } => self.voted(step, *to, "grants a vote"),
                Message::Vote { last, .. } => {
                    self.voted(step, id, "campaigns");
                    let durable = step.member().durable().term_at(last.index);
                    assert_eq!(
                        durable,
                        Some(last.term),
                        "{id:?} campaigns with a log that is not durable"
                    );
                }
                Message::AppendReply(AppendReply::Accept { matched }) => {
                    let image = step.member().durable();
                    if *matched < image.base().index {
                        continue; // A snapshot covers it.
                    }
                    let durable = image.term_at(*matched);
                    assert!(
                        durable.is_some(),
                        "{id:?} acknowledges {matched:?}, which is not durable"
                    );
                    // Entries below an installed snapshot were committed.
                    let covered = ledger.committed_term(*matched);
                    let held = raft.term_at(*matched).or(covered);
                    assert_eq!(durable, held, "{id:?} acknowledges {matched:?} of a truncated log");
                    assert_eq!(
                        *term,
                        raft.term(),
                        "{id:?} acknowledges to a leader of an old term"
                    );
                }
                _ => {}
            }
        }
        if raft.role() == RoleKind::Leader {
            self.voted(step, id, "leads");
        }
    }

    fn voted(&self, step: &Step<'_, impl NodeView>, candidate: NodeId, verb: &str) {
        let durable = step.member().durable().hard_state;
        let (term, id) = (step.raft.term(), step.id);
        assert_eq!(
            (durable.term, durable.vote),
            (term, Some(candidate)),
            "{id:?} {verb} in {term:?} before its vote is durable"
        );
    }
}
