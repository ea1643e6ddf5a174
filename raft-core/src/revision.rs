//! Feature negotiation for rolling upgrades: the revision of the peer protocol says what the
//! release of a peer can do.
//!
//! A custom transport has no handshake, and so no revision. The RPCs that it also carries (for the
//! time, the format of an `App` and the state for a repair) therefore show in their replies what
//! the peer can do.

/// The revision that a node states in its handshake. Release 0.2.0 has revision 7, and connects to no
/// earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u32);

/// An ability that earlier releases lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// The leader takes membership changes and leadership transfers from followers.
    ForwardedAdmin,
    /// The node serves RPCs outside the log.
    Questions,
    /// RPCs share a stream, instead of one gRPC request each.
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
    /// The node begins a stream of RPCs with their size limit.
    CallLimit,
    /// The node also takes replies to appends on the control lane.
    Detour,
}

impl Revision {
    /// The revision of this release.
    pub const CURRENT: Self = Self(7);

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
