//! A database outside of the group, to which only the leader should write.
//!
//! A node checks that it leads, and writes a moment later. A pause between the two delays the write
//! without limit. The term of the leader serves as its fencing token.

use std::time::Duration;

use kontiki_core::{Instant, NodeId, RoleKind};
use kontiki_testkit::sim::Stepper;

use super::map::Map;
use crate::film::{Stored, Tone, millis};

/// The time between the check and the write.
const DELAY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct Database {
    /// Rejects a write whose token is below one that was accepted.
    pub fencing: bool,
    pub unsent: Vec<Write>,
    /// The accepted writes.
    pub writes: Vec<Stored>,
    pub notes: Vec<(f64, Tone, String)>,
}

pub struct Write {
    pub node: NodeId,
    due: Instant,
    token: u64,
    text: String,
}

impl Database {
    pub fn begin(&mut self, cluster: &Stepper<Map>, node: NodeId, text: String) {
        let raft = cluster.raft(node).filter(|_| cluster.is_up(node));
        let note = match raft.filter(|raft| raft.role() == RoleKind::Leader) {
            Some(raft) => {
                let note = format!("{node:?} checks that it leads, and prepares {text}");
                let due = cluster.now() + DELAY;
                self.unsent.push(Write { node, due, token: raft.term().0, text });
                note
            }
            None => format!("{node:?} does not lead, and drops {text}"),
        };
        self.notes.push((millis(cluster.now().0), Tone::Step, note));
    }

    /// Handles the writes that are due, and returns when the next one is.
    pub fn deliver(&mut self, cluster: &Stepper<Map>) -> Option<Instant> {
        let (now, at) = (cluster.now(), millis(cluster.now().0));
        let is_due = |write: &mut Write| write.due <= now && cluster.is_up(write.node);
        for Write { node, token, text, .. } in self.unsent.extract_if(.., is_due) {
            let newest = self.writes.last().and_then(|write| write.token);
            if let Some(newest) = newest.filter(|newest| token < *newest) {
                let note = format!("the database rejects {text}: token {token} is below {newest}");
                self.notes.push((at, Tone::Bad, note));
            } else {
                self.notes.push((
                    at,
                    Tone::Good,
                    format!("the database takes {text} from {node:?}"),
                ));
                self.writes.push(Stored { at, text, token: self.fencing.then_some(token) });
            }
        }
        self.unsent.iter().map(|write| write.due).filter(|due| *due > now).min()
    }
}
