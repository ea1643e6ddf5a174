//! A simulated disk for the state machine. It makes any state machine durable, like a database (see
//! [`StateMachine::durable`](kontiki_driver::StateMachine::durable)).
//!
//! ```text
//!   applied: in memory ──now and then──▶ written ──later──▶ synced
//!     lost when the process ends      lost, perhaps, when the power is cut
//! ```

use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::Index;
use parking_lot::{Mutex, MutexGuard};

use crate::cluster::Dice;

/// The medium on which the state machines of a cluster keep their state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateMedium {
    /// Memory. The engine writes snapshots, and truncates the log up to them.
    #[default]
    Memory,
    /// A disk of their own. The engine truncates the log up to the durable state there.
    Disk,
    /// A disk that reports states as durable before it has synced them. For tests of the harness.
    LyingDisk,
}

const WORDS: [(StateMedium, &str); 3] = [
    (StateMedium::Memory, "memory"),
    (StateMedium::Disk, "disk"),
    (StateMedium::LyingDisk, "lying-disk"),
];

impl fmt::Display for StateMedium {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = WORDS.iter().find(|(medium, _)| medium == self);
        f.write_str(known.map_or("", |(_, word)| word))
    }
}

impl FromStr for StateMedium {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = WORDS.iter().find(|(_, word)| *word == text);
        known
            .map(|(medium, _)| *medium)
            .ok_or(format!("unknown state medium `{text}`, expected memory or disk"))
    }
}

/// A complete state.
#[derive(Clone, Debug, Default)]
pub(super) struct State {
    /// The last entry that the state includes, or zero if none was written.
    pub(super) applied: Index,
    pub(super) bytes: Bytes,
}

/// The disk of one state machine. It outlives the process. Clones share the contents.
#[derive(Clone, Debug)]
pub(super) struct StateDisk(Arc<Mutex<Contents>>);

#[derive(Debug)]
struct Contents {
    synced: State,
    /// States that were written but not synced, oldest first.
    written: VecDeque<State>,
    lies: bool,
    dice: Dice,
}

/// The most states that are written but not synced.
const WRITTEN_MAX: usize = 3;

impl StateDisk {
    /// Creates an empty disk, or none for [`StateMedium::Memory`].
    pub(super) fn new(medium: StateMedium, seed: u64) -> Option<Self> {
        let (synced, written, dice) = (State::default(), VecDeque::new(), Dice::new(seed));
        let lies = medium == StateMedium::LyingDisk;
        let contents = Contents { synced, written, lies, dice };
        (medium != StateMedium::Memory).then(|| Self(Arc::new(Mutex::new(contents))))
    }

    /// Returns the last entry of the state that the disk reports as durable.
    pub(super) fn durable(&self) -> Index {
        let contents = self.lock();
        let reported = contents.written.back().filter(|_| contents.lies);
        reported.unwrap_or(&contents.synced).applied
    }

    /// Returns the newest state, with which the next process starts.
    pub(super) fn newest(&self) -> State {
        let contents = self.lock();
        contents.written.back().unwrap_or(&contents.synced).clone()
    }

    /// Handles applied entries: by chance, syncs written states and writes the current one.
    pub(super) fn on_applied<E>(
        &self,
        applied: Index,
        state: impl FnOnce() -> Result<Bytes, E>,
    ) -> Result<(), E> {
        let mut contents = self.lock();
        let syncs_all = contents.dice.chance(300) && !contents.lies;
        let kept = if syncs_all { 0 } else { WRITTEN_MAX - 1 };
        while contents.written.len() > kept {
            contents.sync_oldest();
        }
        if contents.dice.chance(400) {
            contents.written.push_back(State { applied, bytes: state()? });
        }
        Ok(())
    }

    /// Cuts the power. Some written states may survive although they were not reported as durable.
    pub(super) fn cut_power(&self) {
        let mut contents = self.lock();
        let most = if contents.lies { 0 } else { contents.written.len() as u64 };
        for _ in 0..contents.dice.below(most + 1) {
            contents.sync_oldest();
        }
        contents.written.clear();
    }

    /// Replaces the disk by one with this state.
    pub(super) fn replace(&self, state: State) {
        let mut contents = self.lock();
        contents.written.clear();
        contents.synced = state;
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock()
    }
}

impl Contents {
    fn sync_oldest(&mut self) {
        if let Some(state) = self.written.pop_front() {
            self.synced = state;
        }
    }
}
