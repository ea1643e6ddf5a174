//! A database outside of the group, to which only the leader should write.
//!
//! A node checks that it leads, and writes a moment later. A pause between the two delays the write
//! without limit. The term of the leader serves as its fencing token. With `fencing=on`, the
//! database rejects a write whose token is below one that it has accepted.

use std::time::Duration;

use kontiki_core::{Instant, NodeId, RoleKind};

use super::Run;
use crate::film::{Stored, Tone};

/// The time between the check and the write.
const DELAY: Duration = Duration::from_millis(20);

pub struct Write {
    pub node: NodeId,
    due: Instant,
    token: u64,
    text: String,
}

impl Run {
    pub(super) fn store(&mut self, node: NodeId, text: &str) {
        let raft = self.cluster.raft(node).filter(|_| self.cluster.is_up(node));
        let Some(raft) = raft.filter(|raft| raft.role() == RoleKind::Leader) else {
            return self.film.tell(Tone::Step, format!("{node:?} does not lead, and drops {text}"));
        };
        self.film.tell(Tone::Step, format!("{node:?} checks that it leads, and prepares {text}"));
        let due = self.cluster.now() + DELAY;
        self.unsent.push(Write { node, due, token: raft.term().0, text: text.into() });
    }

    /// Handles the writes that are due, and returns when the next one is.
    pub(super) fn deliver(&mut self) -> Option<Instant> {
        let (now, film) = (self.cluster.now(), &mut self.film);
        let is_due = |write: &mut Write| write.due <= now && self.cluster.is_up(write.node);
        for Write { node, token, text, .. } in self.unsent.extract_if(.., is_due) {
            let newest = self.newest_token;
            if token < newest && self.scene.fencing {
                let note = format!("the database rejects {text}: token {token} is below {newest}");
                film.tell(Tone::Good, note);
                continue;
            }
            let taken = format!("the database takes {text} from {node:?}");
            if token < newest {
                film.tell(Tone::Bad, format!("{taken}, over the write of a newer leader"));
            } else {
                film.tell(Tone::Good, taken);
            }
            self.newest_token = newest.max(token);
            let token = self.scene.fencing.then_some(token);
            film.stored.push(Stored { at: film.end, text, token });
        }
        self.unsent.iter().map(|write| write.due).filter(|due| *due > now).min()
    }
}
