//! Request batching: the wire format of a *run* (consecutive commands of one session) that is sent
//! to a replica on another host. The entries share one buffer, with a list of their lengths.
//!
//! A run is refused if its lengths do not add up, or if it has more entries than a session can
//! send. A reply always has the first result, and the further ones in order as far as they fit into
//! 4 MiB.

use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::sessions::{Answer, Outcome, RESPONSES_MAX};
use kontiki_driver::threshold::Threshold;
use serde::{Deserialize, Serialize};

use crate::app::relay::Attempt;

/// The size of the responses in one reply, apart from its first one.
const REPLY_BYTES_MAX: Threshold = Threshold { usual: 4 << 20, shrunk: 2 << 10 };

/// The entries of a run in one buffer. It is encoded in bincode, so never change it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::host) struct PackedRun {
    /// The time for which the entries may still wait for a group commit.
    linger_micros: u32,
    lengths: Vec<u32>,
    bytes: Bytes,
}

impl PackedRun {
    pub(in crate::host) fn new(entries: &[Bytes], linger: Duration) -> Self {
        Self {
            linger_micros: linger.as_micros() as u32,
            lengths: entries.iter().map(|entry| entry.len() as u32).collect(),
            bytes: match entries {
                [only] => only.clone(),
                _ => entries.concat().into(),
            },
        }
    }

    pub(in crate::host) fn len(&self) -> usize {
        self.lengths.len()
    }

    pub(in crate::host) fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the entries and their linger. `None` if no session can have sent them.
    pub(in crate::host) fn unpack(self) -> Option<(Vec<Bytes>, Duration)> {
        let Self { linger_micros, lengths, mut bytes } = self;
        let total: u64 = lengths.iter().copied().map(u64::from).sum();
        if lengths.len() as u64 > RESPONSES_MAX || total != bytes.len() as u64 {
            return None;
        }
        let entries = lengths.into_iter().map(|length| bytes.split_to(length as usize)).collect();
        Some((entries, Duration::from_micros(linger_micros.into())))
    }
}

/// Returns as many leading results as fit into one reply.
pub(in crate::host) fn fitting(mut attempts: Vec<Attempt>) -> Vec<Attempt> {
    let mut bytes = 0;
    let fits = attempts.iter().skip(1).take_while(|attempt| {
        if let Attempt::Answered(Answer { outcome: Outcome::Executed(response), .. }) = attempt {
            bytes += response.len();
        }
        bytes <= REPLY_BYTES_MAX.get()
    });
    let count = 1 + fits.count();
    attempts.truncate(count);
    attempts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_unpacked_only_if_its_lengths_fit_its_bytes_and_a_session() {
        let entries = ["one", "", "three"].map(Bytes::from).to_vec();
        let linger = Duration::from_micros(70);
        let run = PackedRun::new(&entries, linger);
        assert_eq!(run.clone().unpack(), Some((entries, linger)));
        for lengths in
            [vec![3, 4], vec![3, 6], vec![u32::MAX, 9], [vec![8], vec![0; 1024]].concat()]
        {
            assert_eq!(PackedRun { lengths, ..run.clone() }.unpack(), None);
        }
    }
}
