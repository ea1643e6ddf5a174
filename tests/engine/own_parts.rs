//! Nodes on the log and the transport of the example `parts`, which the builder starts.

#[path = "../../examples/parts/conformance.rs"]
mod conformance;
#[path = "../../examples/parts/log.rs"]
mod log;
mod logs;
#[path = "../../examples/parts/network.rs"]
mod network;
mod reads;
#[path = "../../examples/parts/snapshots.rs"]
mod snapshots;
mod suite;
mod transports;

use std::time::Duration;

use kontiki::{Builder, CallerLimits, JoinAs, PeerPort, Secret, StartError, StartErrorKind};

use self::log::MemoryLog;
use self::network::{Link, Network};
use crate::kit::simulate;
use crate::kit::site::Site;

fn on_log(builder: Builder, log: &MemoryLog) -> Builder {
    let log = log.clone();
    builder.log(move || Ok(log.clone()))
}

fn on_network(builder: Builder, network: &Network) -> Builder {
    let network = network.clone();
    builder.transport(move |endpoint| Ok(network.connect(endpoint)))
}

/// Lets a node that was down need a snapshot.
fn compacting(builder: Builder) -> Builder {
    builder.snapshot_entries(10).log_retention(Duration::ZERO)
}

#[track_caller]
fn assert_fails<T>(result: Result<T, StartError>, kind: StartErrorKind, text: &str) {
    let Err(error) = result else { panic!("the node has started, expected `{text}`") };
    assert_eq!(error.kind(), kind, "{error}");
    assert!(error.to_string().contains(text), "{error}");
}

#[test]
fn a_setting_that_needs_the_built_in_part_is_refused_before_anything_is_opened() {
    simulate(async {
        let site = Site::new(3);
        let log = || site.founder(1).log::<MemoryLog>(|| panic!("the log is opened"));
        let transport = || site.founder(1).transport::<Link>(|_| panic!("the transport starts"));
        let secret =
            Secret::new("0123456789abcdeffedcba98765432100f1e2d3c4b5a69788796a5b4c3d2e1f0");
        let cases = [
            (log().recover(1, 0), "log supports recover;"),
            (
                log().auto_join(JoinAs::Voter).return_after_removal(),
                "log supports return_after_removal;",
            ),
            (log().segment_bytes(1 << 20), "log supports segment_bytes;"),
            (transport().join(["a:1"]), "transport supports join;"),
            (
                transport().rejoin().auto_join(JoinAs::Voter),
                "transport supports rejoin, auto_join;",
            ),
            (transport().address("a:1").listen("a:1"), "transport supports address, listen;"),
            (transport().mount(&PeerPort::new()), "transport supports mount;"),
            (transport().secret(&secret.expect("strong")), "transport supports secret or tls;"),
            (transport().admin_without_tls(), "transport supports admin_without_tls;"),
            (
                transport().serve_callers(CallerLimits::default()),
                "transport supports serve_callers;",
            ),
            (transport().snapshot_bytes_per_second(1 << 20), "supports snapshot_bytes_per_second;"),
        ];
        for (builder, text) in cases {
            assert_fails(builder.start(()).await, StartErrorKind::Settings, text);
        }
        for builder in [log(), transport()] {
            let started = builder.start_host((), |_| panic!("a group starts")).await;
            assert_fails(started, StartErrorKind::Settings, "supports start_host;");
        }
        assert!(!site.has_directory(1));
    });
}
