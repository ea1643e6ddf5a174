//! A snapshot store under test, with the steps that the checks are built from.

use std::sync::Arc;

use kontiki_core::{
    Index, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, SnapshotStore, SnapshotStoreError,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{Figures, Harness, Nonconformance, Rule};
use crate::conformance::writes::{at, founders, node};

pub(super) struct Fixture<'a, H: Harness> {
    pub(super) harness: &'a H,
    pub(super) figures: &'a mut Figures,
    pub(super) medium: H::Medium,
    /// `None` only during a restart.
    handle: Option<H::Handle>,
    rule: Rule,
}

/// A snapshot with random contents.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) snapshot: Snapshot,
    pub(super) bytes: Vec<u8>,
    check: u32,
}

impl Sample {
    pub(super) fn new(index: u64, len: usize) -> Self {
        let mut random = Pcg64Mcg::seed_from_u64(index ^ len as u64);
        let membership = Arc::new(founders());
        let snapshot = Snapshot { last: at(index, 2), membership, membership_index: Index::ZERO };
        let bytes: Vec<u8> = (0..len).map(|_| random.random()).collect();
        Self { snapshot, check: crc32c(&bytes), bytes }
    }

    pub(super) fn offer(&self, transfer: u64) -> SnapshotOffer {
        SnapshotOffer {
            from: node(2),
            term: self.snapshot.last.term,
            transfer,
            snapshot: self.snapshot.clone(),
            len_bytes: self.bytes.len() as u64,
            check: self.check,
        }
    }

    /// Reads a snapshot in pieces and describes the first difference.
    pub(super) fn compare(&self, source: &dyn SnapshotSource, piece: usize) -> Result<(), String> {
        if *source.snapshot() != self.snapshot {
            return Err(format!("{:?} instead of {:?}", source.snapshot(), self.snapshot));
        }
        let found = (source.len_bytes(), source.check());
        let wanted = (self.bytes.len() as u64, self.check);
        if found != wanted {
            return Err(format!("length and checksum are {found:x?} instead of {wanted:x?}"));
        }
        let (mut offset, mut buffer) = (0, vec![0; piece]);
        loop {
            let read = source.read_at(offset as u64, &mut buffer);
            let read = read.map_err(|error| format!("{UNREADABLE}{offset}: {error}"))?;
            let due = &self.bytes[offset..self.bytes.len().min(offset + piece)];
            if read > due.len() || buffer[..read] != due[..read] {
                return Err(format!("the {read} bytes from {offset} on are wrong"));
            }
            if read == 0 && !due.is_empty() {
                return Err(format!("the snapshot ends at {offset}"));
            }
            if read == 0 {
                return Ok(());
            }
            offset += read;
        }
    }
}

/// The start of the message for a failed read, which tells it apart from a read that returns wrong
/// data.
pub(super) const UNREADABLE: &str = "cannot read the snapshot at byte ";

impl<'a, H: Harness> Fixture<'a, H> {
    pub(super) fn new(
        harness: &'a H,
        figures: &'a mut Figures,
        rule: Rule,
    ) -> Result<Self, Nonconformance<Rule>> {
        let mut fixture = Self { medium: harness.medium(), harness, figures, handle: None, rule };
        fixture.open()?;
        Ok(fixture)
    }

    pub(super) fn violation(&self, found: impl Into<String>) -> Nonconformance<Rule> {
        Nonconformance { rule: self.rule, seed: None, found: found.into() }
    }

    fn failed(&self, what: &str, error: &SnapshotStoreError) -> Nonconformance<Rule> {
        self.violation(format!("{what} failed: {error}"))
    }

    pub(super) fn store(&self) -> Arc<dyn SnapshotStore> {
        self.harness.snapshots(self.handle.as_ref().expect("the store is open"))
    }

    fn open(&mut self) -> Result<(), Nonconformance<Rule>> {
        let opened = self.harness.open(&self.medium);
        self.handle = Some(
            opened
                .map_err(|error| self.violation(format!("the store cannot be opened: {error}")))?,
        );
        Ok(())
    }

    /// Replaces the store by an empty one.
    pub(super) fn reset(&mut self) -> Result<(), Nonconformance<Rule>> {
        self.handle = None;
        self.medium = self.harness.medium();
        self.open()
    }

    pub(super) fn restart(&mut self) -> Result<(), Nonconformance<Rule>> {
        self.handle = None;
        self.open()
    }

    /// Cuts the power and opens the remaining contents. If the harness cannot cut the power, the
    /// store is only reopened.
    pub(super) fn crash(&mut self, seed: u64) -> Result<(), Nonconformance<Rule>> {
        self.handle = None;
        let moment = self.harness.moments(&self.medium);
        match self.harness.power_cut(&self.medium, moment, seed) {
            Some(left) => {
                self.figures.power_cuts += 1;
                self.medium = left;
            }
            None => drop(self.figures.skipped.insert(Rule::Durable)),
        }
        self.open()
    }

    pub(super) fn receive(
        &self,
        offer: &SnapshotOffer,
    ) -> Result<Box<dyn SnapshotSink>, Nonconformance<Rule>> {
        let sink = self.store().receive(offer);
        sink.map_err(|error| self.failed("starting a transfer", &error))
    }

    pub(super) fn write(
        &self,
        sink: &mut dyn SnapshotSink,
        bytes: &[u8],
    ) -> Result<(), Nonconformance<Rule>> {
        sink.write(bytes).map_err(|error| self.failed("a write", &error))
    }

    pub(super) fn publish(
        &mut self,
        sink: Box<dyn SnapshotSink>,
    ) -> Result<(), Nonconformance<Rule>> {
        self.figures.published += 1;
        sink.publish().map_err(|error| self.failed("publishing the snapshot", &error))
    }

    /// Builds and publishes a snapshot.
    pub(super) fn build(&mut self, sample: &Sample) -> Result<(), Nonconformance<Rule>> {
        let sink = self.store().build(&sample.snapshot);
        let mut sink = sink.map_err(|error| self.failed("starting a snapshot", &error))?;
        for piece in sample.bytes.chunks(9000) {
            let offset = piece.as_ptr() as usize - sample.bytes.as_ptr() as usize;
            if sink.offset() != offset as u64 {
                return Err(self.violation(format!("offset {} instead of {offset}", sink.offset())));
            }
            self.write(&mut *sink, piece)?;
        }
        self.publish(sink)
    }

    /// Builds, publishes and marks a snapshot.
    pub(super) fn build_marked(&mut self, sample: &Sample) -> Result<(), Nonconformance<Rule>> {
        self.build(sample)?;
        self.mark(&sample.snapshot);
        Ok(())
    }

    pub(super) fn mark(&mut self, snapshot: &Snapshot) {
        self.harness.mark(self.handle.as_mut().expect("the store is open"), snapshot);
    }

    /// Returns the newest snapshot.
    pub(super) fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, Nonconformance<Rule>> {
        self.store().newest().map_err(|error| self.failed("finding the newest snapshot", &error))
    }

    /// Checks that the store returns this snapshot as the newest one.
    pub(super) fn check_newest(&self, sample: &Sample) -> Result<(), Nonconformance<Rule>> {
        let newest = self.newest()?.ok_or_else(|| {
            self.violation(format!(
                "the store has no snapshot, but {:?} was published",
                sample.snapshot.last
            ))
        })?;
        sample.compare(&*newest, 5000).map_err(|error| self.violation(error))
    }

    /// Checks that the store has no snapshot.
    pub(super) fn check_empty(&self) -> Result<(), Nonconformance<Rule>> {
        match self.newest()? {
            None => Ok(()),
            Some(source) => {
                let last = source.snapshot().last;
                Err(self
                    .violation(format!("the store returns {last:?}, which was never published")))
            }
        }
    }
}

/// Returns the CRC-32C of `bytes`, as required for [`SnapshotOffer::check`]. This implementation is
/// independent of the tested code.
pub fn crc32c(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0, |crc: u32, byte| (crc >> 8) ^ TABLE[(crc as u8 ^ byte) as usize])
}

/// The CRC of each byte value.
const TABLE: [u32; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let (mut crc, mut bit) = (byte as u32, 0);
        while bit < 8 {
            crc = (crc >> 1) ^ (0x82f6_3b78 & (crc & 1).wrapping_neg());
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    #[test]
    fn crc32c_matches_the_reference_values() {
        // RFC 3720, appendix B.4.
        assert_eq!(super::crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(super::crc32c(&[0; 32]), 0x8a91_36aa);
    }
}
