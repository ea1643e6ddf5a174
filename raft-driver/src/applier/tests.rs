use std::error::Error;
use std::io::Cursor;

use bytes::Bytes;
use kontiki_core::{
    Membership, NodeId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource, Term,
};

use super::*;

type StoreFailure = Box<dyn Error + Send + Sync>;

/// A state machine that adds up bytes.
struct Sum(u64, Index);

impl StateMachine for Sum {
    type Response = u64;
    type Error = String;

    fn applied(&self) -> Index {
        self.1
    }

    fn apply(&mut self, entries: &[Entry], sums: &mut Vec<u64>) -> Result<(), String> {
        for entry in entries {
            assert_eq!(entry.index, self.1.next(), "every entry is applied once, in order");
            self.1 = entry.index;
            if let Payload::Command(bytes) = &entry.payload {
                self.0 += u64::from(bytes[0]);
                sums.push(self.0);
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        Ok(Box::new(Cursor::new([self.0 as u8])))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        *self = Self(bytes.iter().map(|byte| u64::from(*byte)).sum(), applied);
        Ok(())
    }
}

/// A log that begins after index 4. Every entry is a command with the byte 1.
#[derive(Clone)]
struct Ones;

impl LogReader for Ones {
    type Error = String;

    fn read(
        &self,
        first: Index,
        last: Index,
        _: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), String> {
        if first > Index(4) {
            entries.extend((first.0..=last.0).map(entry));
        }
        Ok(())
    }
}

fn entry(index: u64) -> Entry {
    let payload = Payload::Command(Bytes::from_static(&[1]));
    Entry { index: Index(index), term: Term(1), payload }
}

/// A store with one snapshot: its last index, and its size. Every byte is 1.
struct OneFile(u64, usize);

impl SnapshotStore for OneFile {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, StoreFailure> {
        let id = NodeId::new(1).ok_or("zero")?;
        let membership = Arc::new(Membership::new([id]).ok_or("empty")?);
        let last = LogPosition { term: Term(1), index: Index(self.0) };
        let snapshot = Snapshot { last, membership, membership_index: Index::ZERO };
        Ok(Some(Arc::new(File(snapshot, self.1))))
    }

    fn build(&self, _: &Snapshot) -> Result<Box<dyn SnapshotSink>, StoreFailure> {
        Err("not supported".into())
    }

    fn receive(&self, _: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, StoreFailure> {
        Err("not supported".into())
    }

    fn retain(&self, _: LogPosition) -> Result<(), StoreFailure> {
        Ok(())
    }
}

struct File(Snapshot, usize);

impl SnapshotSource for File {
    fn snapshot(&self) -> &Snapshot {
        &self.0
    }

    fn len_bytes(&self) -> u64 {
        self.1 as u64
    }

    fn check(&self) -> u32 {
        0
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, StoreFailure> {
        let count = into.len().min(self.1 - offset as usize);
        into[..count].fill(1);
        Ok(count)
    }
}

fn applier(snapshot: OneFile) -> Applier<Sum, Ones> {
    Applier::new(Sum(0, Index::ZERO), Ones, Arc::new(snapshot))
}

fn install(last: u64) -> Task<u64> {
    Task::Install(LogPosition { term: Term(1), index: Index(last) })
}

fn batch(first: u64, last: u64) -> Task<u64> {
    let waiters = (first..=last).map(|index| (Index(index), index)).collect();
    Task::Apply(Batch { first: Index(first), last: Index(last), entries: None, waiters })
}

/// Returns the response to each caller, and the applied index.
fn answers(
    done: Result<TaskOutput<Answer<u64, Sum>>, TaskError>,
) -> (Vec<(u64, Option<u64>)>, Index) {
    let Ok(TaskOutput::Applied { progress, answers }) = done else { panic!("not applied") };
    let answer = |(who, applied): Answer<u64, Sum>| (who, applied.map(|it| it.response));
    (answers.into_iter().map(answer).collect(), progress.applied)
}

#[test]
fn restores_a_state_that_is_read_in_many_chunks() {
    let applier = applier(OneFile(9, 1_000_000));
    assert!(matches!(applier.perform(install(9)), Ok(TaskOutput::Installed(Index(9)))));
    let (answers, applied) = answers(applier.perform(batch(10, 11)));
    assert_eq!(answers, [(10, Some(1_000_001)), (11, Some(1_000_002))]);
    assert_eq!(applied, Index(11));
}

#[test]
fn entries_covered_by_a_newer_snapshot_are_skipped() {
    let applier = applier(OneFile(12, 12));
    assert!(matches!(applier.perform(install(9)), Ok(TaskOutput::Installed(Index(9)))));
    let (answered, applied) = answers(applier.perform(batch(10, 13)));
    assert_eq!(answered, [(10, None), (11, None), (12, None), (13, Some(13))]);
    assert_eq!(applied, Index(13));
    // An older snapshot does not replace the newer state.
    assert!(matches!(applier.perform(install(12)), Ok(TaskOutput::Installed(Index(12)))));
    assert_eq!(answers(applier.perform(batch(14, 14))).0, [(14, Some(14))]);
}

#[test]
fn entries_replaced_by_a_snapshot_have_no_response() {
    let applier = applier(OneFile(9, 9));
    let (answered, applied) = answers(applier.perform(batch(1, 3)));
    assert_eq!(answered, [(1, None), (2, None), (3, None)], "the outcome is unknown");
    assert_eq!(applied, Index::ZERO, "nothing was applied");
}

/// Two batches were queued before the snapshot arrived that replaces their entries.
#[test]
fn no_batch_is_applied_after_a_gap() {
    let applier = applier(OneFile(9, 9));
    let (_, applied) = answers(applier.perform(batch(1, 4)));
    assert_eq!(applied, Index::ZERO, "the log no longer has the entries");
    let (answered, applied) = answers(applier.perform(batch(5, 6)));
    assert_eq!(answered, [(5, None), (6, None)], "the outcome is unknown");
    assert_eq!(applied, Index::ZERO, "nothing was applied");
    assert!(matches!(applier.perform(install(9)), Ok(TaskOutput::Installed(Index(9)))));
    assert_eq!(answers(applier.perform(batch(10, 10))).0, [(10, Some(10))]);
}

#[test]
fn a_missing_snapshot_is_an_error() {
    let Err(TaskError::Storage(reason)) = applier(OneFile(5, 5)).perform(install(9)) else {
        panic!("the task succeeded")
    };
    assert!(
        reason.starts_with("the snapshot at index 9 is missing, and the newest ends at index 5")
    );
}

#[test]
fn the_state_is_not_captured_after_a_change_has_failed() {
    let applier = applier(OneFile(5, 5));
    let capture = || applier.perform(Task::<u64>::Capture);
    assert!(matches!(capture(), Ok(TaskOutput::Captured(Ok(_)))));
    assert!(applier.perform(install(9)).is_err());
    assert!(matches!(capture(), Ok(TaskOutput::Captured(Err(_)))));
}
