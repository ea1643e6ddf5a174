//! The settings that give the state to anyone who connects need a secret, loopback or a trusted network.

use kontiki::{Builder, CallerLimits, JoinAs, Node, PeerPort, Secret, StartErrorKind};
use kontiki_testkit::world::World;

use crate::kit::journals::Journal;
use crate::kit::site::Site;

type Setting = fn(Builder) -> Builder;

const OPEN: [(&str, Setting); 2] = [
    ("auto_join", |builder| builder.auto_join(JoinAs::Voter)),
    ("serve_callers", |builder| builder.serve_callers(CallerLimits::default())),
];

/// Starts a node on a simulated machine, which is beyond loopback. Returns the message of a refusal.
fn refusal(settings: [Setting; 2]) -> Option<String> {
    World::run(0, async |world| {
        let starting = world.machine(1).spawn(async move {
            let builder = Node::builder(1).members([(1, "machine1:7000")]).data_dir("/raft");
            let error = settings[1](settings[0](builder)).start(Journal::default()).await.err()?;
            assert_eq!(error.kind(), StartErrorKind::Settings, "{error}");
            Some(error.to_string())
        });
        starting.await.expect("no panic")
    })
}

#[test]
fn an_open_node_is_refused_beyond_loopback() {
    let places: [Setting; 3] = [
        |builder| builder,
        |builder| builder.listen("0.0.0.0:7000"),
        |builder| builder.mount(&PeerPort::new()),
    ];
    for (name, open) in OPEN {
        for place in places {
            let message = refusal([open, place]).expect("refused");
            assert!(message.contains(name) && message.contains("trusted_network"), "{message}");
        }
    }
}

#[test]
fn a_secret_or_a_trusted_network_lets_it_start() {
    let with_secret: Setting =
        |builder| builder.secret(&Secret::new("0123456789abcdef".repeat(4)).expect("long"));
    for (_, open) in OPEN {
        assert_eq!(refusal([open, with_secret]), None);
        assert_eq!(refusal([open, Builder::trusted_network]), None);
    }
    assert_eq!(refusal([Builder::rejoin, |builder| builder]), None, "it admits only its members");
}

#[tokio::test]
async fn loopback_needs_no_setting() {
    let places: [Setting; 3] = [
        |builder| builder,
        |builder| builder.listen("localhost:0"),
        |builder| builder.mount(&PeerPort::new()),
    ];
    for place in places {
        let site = Site::new(1);
        let builder = OPEN.iter().fold(place(site.founder(1)), |builder, (_, open)| open(builder));
        builder.start(Journal::default()).await.expect("starts").shutdown().await;
    }
}
