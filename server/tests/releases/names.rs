//! The first release's names at the root of the crate `kontiki`. `cargo semver-checks` does not
//! guard them, because they are hidden from the documentation.

use kontiki::storage::{
    LogPosition, };
#[allow(unused_imports)] // The imports are the test.
use kontiki::{
    After, Builder, Claim, Consistency, Index, Node, NodeId, ReadError, Standing, StartError,
    StopReason, Term, start, trace,
};

#[test]
fn renamed_types_are_the_present_ones() {
    use kontiki::membership::{AfterLeaving, MemberState};
    assert_eq!(Standing::Leaving(After::Learner), MemberState::Leaving(AfterLeaving::Learner));
    let last = LogPosition { term: Term(2), index: Index(3) };
    assert_eq!(Claim { last }, kontiki::storage::RepairTarget { last });
}
