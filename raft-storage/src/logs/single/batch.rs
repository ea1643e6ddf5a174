//! Group commit: encodes the writes that are persisted together as one batch of whole sectors,
//! ready for a single write and sync.
//!
//! A *commit* frame ends the batch, and replay ignores a batch without one, so the writes are
//! atomic. Only the last hard state is written. A write that does not fit the log panics before
//! anything reaches the disk.

use std::sync::Arc;

use kontiki_core::{Entry, HardState, LogPosition, NodeId, Payload, SnapshotMark, Write, run};

use crate::format::checksum::link;
use crate::format::frame::{Commit, Frame, Kind, TermAndVote, encode_mark, is_within_limit};
use crate::format::sector::{Salt, Sectors};
use crate::format::state::{LogChange, State};

/// An encoded batch. The buffers are reused, so writing normally allocates no memory.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    sectors: Sectors,
    steps: Vec<LogChange>,
    frames: u32,
    chain: u32,
    /// The payload of the last run.
    run: Vec<u8>,
}

impl Batch {
    /// Encodes `writes` and applies them to `state`. If there is nothing to write, the batch stays
    /// empty and the state unchanged.
    ///
    /// # Panics
    /// Panics if a write does not fit the end of the log, or if its term or index exceeds the
    /// on-disk limit. Such a bug in the caller must not reach the disk.
    pub(crate) fn encode(&mut self, writes: &[Write], state: &mut State) {
        self.clear(state.chain);
        // Only the last hard state is written, because all of them become durable together.
        let newest = writes.iter().rposition(|write| write.hard_state.is_some());
        for (number, write) in writes.iter().enumerate() {
            if let Some(last) = write.truncate.filter(|&last| last < state.log.last_index()) {
                let term = state.log.term_at(last).expect("a truncation is within the log");
                self.truncate(LogPosition { term, index: last }, state);
            }
            let mut entries = &*write.entries;
            while !entries.is_empty() {
                entries = &entries[self.entries(entries, state)..];
            }
            if let Some(hard_state) = write.hard_state {
                state.apply_new(&LogChange::HardState(hard_state));
                if newest == Some(number) {
                    self.hard_state(hard_state);
                }
            }
            if let Some(mark) = &write.snapshot {
                self.mark(mark, state);
            }
        }
        if self.frames > 0 {
            self.commit(state);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.frames == 0
    }

    /// Returns the length of the batch in sectors.
    pub(crate) fn sectors(&self) -> u64 {
        self.sectors.count()
    }

    /// Returns the steps of the batch. Their stream offsets are relative to the start of the batch.
    pub(crate) fn steps(&self) -> &[LogChange] {
        &self.steps
    }

    /// Completes the sector headers for this position.
    pub(crate) fn seal(&mut self, salt: Salt, first_sector: u64, batch: u64) {
        self.sectors.seal(salt, first_sector, batch);
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.sectors.bytes()
    }

    fn clear(&mut self, chain: u32) {
        self.sectors.clear();
        self.steps.clear();
        (self.frames, self.chain) = (0, chain);
    }

    fn truncate(&mut self, last: LogPosition, state: &mut State) {
        let step = LogChange::Truncate(last);
        state.apply_new(&step);
        self.steps.push(step);
        self.frame(Kind::Truncate, last, &[]);
    }

    /// Writes one frame with the first entries, and returns their number.
    fn entries(&mut self, entries: &[Entry], state: &mut State) -> usize {
        let count = if entries.len() > 1 {
            run::encode(commands_of_run(entries), &mut self.run)
        } else {
            0
        };
        if count < 2 {
            self.entry(&entries[0], state);
            return 1;
        }
        let (first, last) = (entries[0].position(), entries[count - 1].position());
        assert!(is_within_limit(last), "{last:?} exceeds the on-disk limit");
        let stream_offset = self.sectors.stream_offset();
        let step = LogChange::Entries { first, last: last.index, stream_offset };
        state.apply_new(&step);
        self.steps.push(step);
        let payload = std::mem::take(&mut self.run);
        self.frame(Kind::Run, first, &payload);
        self.run = payload;
        count
    }

    fn entry(&mut self, entry: &Entry, state: &mut State) {
        let step = LogChange::entry(entry.position(), self.sectors.stream_offset());
        state.apply_new(&step);
        self.steps.push(step);
        match &entry.payload {
            Payload::Empty => self.frame(Kind::EmptyEntry, entry.position(), &[]),
            Payload::Command(bytes) => self.frame(Kind::CommandEntry, entry.position(), bytes),
            Payload::Membership(membership) => {
                let step = LogChange::Members(Arc::clone(membership));
                state.apply_new(&step);
                self.steps.push(step);
                self.frame(Kind::MembershipEntry, entry.position(), &membership.encode());
            }
        }
    }

    fn hard_state(&mut self, hard_state: HardState) {
        self.steps.push(LogChange::HardState(hard_state));
        let vote = hard_state.vote.map_or(0, NodeId::get).to_le_bytes();
        let position = LogPosition { term: hard_state.term, index: hard_state.commit };
        self.frame(Kind::HardState, position, &vote);
    }

    fn mark(&mut self, mark: &SnapshotMark, state: &mut State) {
        let step = LogChange::Mark(mark.clone());
        state.apply_new(&step);
        self.steps.push(step);
        self.frame(Kind::Mark, mark.base, &encode_mark(&mark.snapshot));
    }

    /// Ends the batch with a commit frame. Without this frame, replay ignores the whole batch.
    fn commit(&mut self, state: &mut State) {
        let term_and_vote = TermAndVote::of(&state.hard_state);
        let commit = Commit::linked(state.batch + 1, term_and_vote, self.frames, self.chain);
        self.frame(Kind::Commit, state.log.last(), &commit.encode());
        self.sectors.pad();
        (state.batch, state.chain) = (commit.batch, commit.chain);
    }

    fn frame(&mut self, kind: Kind, position: LogPosition, payload: &[u8]) {
        assert!(is_within_limit(position), "{position:?} exceeds the on-disk limit");
        let (header, check) = Frame::new(kind, position, payload).encode();
        self.chain = link(self.chain, check);
        self.frames += 1;
        self.sectors.put(&header);
        self.sectors.put(payload);
    }
}

/// Returns the consecutive commands of one term with which `entries` begin.
fn commands_of_run(entries: &[Entry]) -> impl Iterator<Item = &[u8]> {
    let LogPosition { term, index } = entries[0].position();
    entries.iter().zip(index.0..).map_while(move |(entry, index)| match &entry.payload {
        Payload::Command(command) if entry.term == term && entry.index.0 == index => {
            Some(&**command)
        }
        Payload::Command(_) | Payload::Empty | Payload::Membership(_) => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_core::{Index, Membership, Term, Ticket};

    use crate::format::frame::HEADER_BYTES;
    use crate::format::sector::DATA_BYTES;

    fn state() -> State {
        State::initial(Arc::new(Membership::unknown()))
    }

    fn write(truncate: Option<u64>, lengths: &[usize], first: u64) -> Write {
        let entries = (first..).zip(lengths).map(|(index, length)| Entry {
            index: Index(index),
            term: Term(1),
            payload: Payload::Command(vec![7; *length].into()),
        });
        Write {
            ticket: Ticket(0),
            truncate: truncate.map(Index),
            entries: entries.collect::<Vec<_>>().into(),
            hard_state: None,
            snapshot: None,
            knowledge: None,
        }
    }

    #[test]
    fn stream_offsets_count_the_preceding_frames() {
        let (mut batch, lengths) = (Batch::default(), [10, DATA_BYTES, 1000, 3, 2000, 5]);
        let writes = (1..).zip(lengths).map(|(index, length)| write(None, &[length], index));
        batch.encode(&Vec::from_iter(writes), &mut state());
        let mut stream_offset = 0;
        for (step, length) in batch.steps().iter().zip(lengths) {
            let LogChange::Entries { stream_offset: found, .. } = step else { panic!("{step:?}") };
            assert_eq!(*found, stream_offset);
            stream_offset += (HEADER_BYTES + length) as u64;
        }
        assert_eq!(batch.steps().len(), lengths.len());
    }

    #[test]
    fn a_run_ends_at_another_term_a_gap_and_another_kind() {
        let changes: [fn(&mut Entry); 3] = [
            |entry| entry.term = Term(2),
            |entry| entry.index = Index(9),
            |entry| entry.payload = Payload::Empty,
        ];
        for change in changes {
            let mut entries = write(None, &[1, 2, 3, 4], 5).entries.to_vec();
            change(&mut entries[2]);
            assert!(commands_of_run(&entries).map(<[u8]>::len).eq([1, 2]));
        }
    }

    #[test]
    #[should_panic(expected = "exceeds the on-disk limit")]
    fn panics_on_a_term_above_the_on_disk_limit() {
        let term = Term(crate::format::frame::NUMBER_MAX + 1);
        let hard_state = Some(HardState { term, vote: None, commit: Index(0) });
        let write = Write { hard_state, ..write(None, &[], 1) };
        Batch::default().encode(&[write], &mut state());
    }

    #[test]
    fn ignores_a_truncation_that_removes_nothing() {
        let (mut batch, mut state) = (Batch::default(), state());
        batch.encode(&[write(None, &[1, 1], 1)], &mut state);
        for last in [2, 3] {
            batch.encode(&[write(Some(last), &[], 3)], &mut state);
            assert!(batch.is_empty(), "{last}");
        }
        batch.encode(&[write(Some(1), &[], 3)], &mut state);
        assert!(!batch.is_empty());
    }
}
