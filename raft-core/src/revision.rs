//! The revision of the peer protocol, which says what the release of a peer can do.
//!
//! A transport of the user's own has no handshake. So the questions that it also carries, about the time,
//! the format of an `App` and the state for a repair, show in their answers what the peer can do.

/// The revision that a node states in its handshake. Nodes of all revisions work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u32);

/// An ability that earlier releases lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// The leader takes membership changes and leadership transfers from followers.
    ForwardedAdmin,
    /// The node answers questions.
    Questions,
    /// Questions share a stream, instead of one request each.
    CallStreams,
    /// A rejected handshake shows whether the node has the disk that the caller has named.
    DiskProof,
    /// A host takes several chunks of a snapshot at a time.
    PipelinedTransfers,
    /// The node reads runs of commands, in a message and in a log.
    Runs,
    /// The node takes a snapshot as a stream.
    SnapshotStreams,
    /// One request admits a new node, a new disk or a new address, and its refusal has a type.
    Admission,
    /// The node begins a stream of questions with their size limit.
    CallLimit,
    /// The node also takes replies to appends on the control lane.
    Detour,
}

impl Revision {
    /// The revision of this release.
    pub const CURRENT: Self = Self(6);

    /// Returns whether a node of this revision has the feature.
    pub const fn has(self, feature: Feature) -> bool {
        let first = match feature {
            Feature::ForwardedAdmin => 1,
            Feature::Questions => 2,
            Feature::CallStreams | Feature::DiskProof | Feature::PipelinedTransfers => 3,
            Feature::Runs | Feature::SnapshotStreams => 4,
            Feature::Admission | Feature::CallLimit => 5,
            Feature::Detour => 6,
        };
        self.0 >= first
    }
}
