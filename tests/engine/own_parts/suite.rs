//! The conformance suite fails transports whose snapshots do not arrive.

use std::sync::Arc;

use kontiki::NodeId;
use kontiki::storage::SnapshotStore;
use kontiki::transport::{Notice, OutgoingSnapshot, Peers, Transport};
use kontiki_core::Envelope;
use kontiki_testkit::conformance::peers::{self, Rule};
use kontiki_testkit::conformance::transport::{Harness, Who};

use super::Network;
use super::conformance::{self, End};
use super::transports::MessagesOnly;

enum Fault {
    DefaultMethod,
    ClaimsSuccess,
}

struct Faulty(Network, Fault);

struct ClaimsSuccess;

impl Transport for ClaimsSuccess {
    fn send(&self, _: &mut Vec<Envelope>) {}
}

impl Peers for ClaimsSuccess {
    fn send_snapshot(&self, outgoing: OutgoingSnapshot) {
        let last = outgoing.source.snapshot().last;
        outgoing.end(Some(last));
    }
}

impl peers::Harness for Faulty {
    fn peers(&self, end: &End) -> Arc<dyn Peers> {
        match self.1 {
            Fault::DefaultMethod => Arc::new(MessagesOnly(self.transport(end))),
            Fault::ClaimsSuccess => Arc::new(ClaimsSuccess),
        }
    }

    fn snapshots(&self, end: &End) -> Arc<dyn SnapshotStore> {
        self.0.snapshots(end)
    }

    fn take_notices(&self, _: &mut End) -> Vec<Notice> {
        Vec::new()
    }
}

impl Harness for Faulty {
    type End = End;

    fn start(&self, place: NodeId, who: Who) -> Option<End> {
        self.0.start(place, who)
    }

    fn stop(&self, _: End) {}

    fn transport(&self, end: &End) -> Arc<dyn Transport> {
        self.0.transport(end)
    }

    fn take(&self, end: &mut End, count: usize) -> Vec<Envelope> {
        self.0.take(end, count)
    }

    fn until(&self, done: &mut dyn FnMut() -> bool) -> bool {
        self.0.until(done)
    }

    fn bytes_max(&self) -> usize {
        0
    }
}

#[test]
fn the_example_passes_and_a_transport_without_snapshots_fails() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let _entered = runtime.enter();
    conformance::check().expect("the parts of the example conform");
    for (fault, text) in [
        (Fault::DefaultMethod, "implement Peers::send_snapshot"),
        (Fault::ClaimsSuccess, "the receiver has no snapshot"),
    ] {
        let violation = peers::check(&Faulty(Network::default(), fault)).expect_err(text);
        assert_eq!(violation.rule, Rule::Snapshots);
        assert!(violation.to_string().contains(text), "{violation}");
    }
}
