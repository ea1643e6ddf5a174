//! The *source* of a backup: the cluster from which it was taken.
//!
//! Ids follow from the settings, so an empty cluster with the same settings has the same ids. Only the
//! disks, whose incarnations are random, tell the two apart. A backup has its source as JSON after the
//! snapshot, and a restore copies it to a file in the data directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use kontiki::kontiki_core::Membership;
use kontiki::kontiki_grpc::internal::{Found, mark};
use serde::{Deserialize, Serialize};

pub(crate) const FILE: &str = "former-cluster.json";

/// The identity of the cluster from which a backup was taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    cluster_id: u64,
    /// The id of each member, and the mark of its disk.
    disks: BTreeSet<(u64, u32)>,
}

impl Source {
    /// Returns the identity of a cluster, or `None` if it has not recorded any disk.
    pub(crate) fn of(cluster_id: u64, membership: &Membership) -> Option<Self> {
        let members = membership.members().iter();
        let disks = members.filter_map(|member| Some((member.id.get(), mark(member.incarnation?))));
        let disks = BTreeSet::from_iter(disks);
        (!disks.is_empty()).then_some(Self { cluster_id, disks })
    }

    /// Returns whether a member of this cluster has given the answer.
    pub(crate) fn has_given(&self, answer: &Found) -> bool {
        answer.group.cluster.0 == self.cluster_id
            && answer.marks.iter().any(|(member, disk)| self.disks.contains(&(member.get(), *disk)))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers can be encoded")
    }

    /// Decodes the bytes between the snapshot and the trailer of a backup.
    pub(super) fn decode(padded: &[u8]) -> Option<Self> {
        serde_json::from_slice(padded.split(|byte| *byte == 0).next()?).ok()
    }

    /// Writes the file. The caller syncs the directory.
    pub(super) fn write(&self, dir: &Path) -> io::Result<()> {
        let mut file = File::create(dir.join(FILE))?;
        file.write_all(&self.encode())?;
        file.sync_all()
    }

    /// Reads the file, if the directory has one.
    pub(crate) fn read(dir: &Path) -> io::Result<Option<Self>> {
        match fs::read(dir.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
        }
    }
}
