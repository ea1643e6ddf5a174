//! A log of the user's under the built-in transport.

use std::convert::Infallible;
use std::io;

use kontiki::machine::Entry;
use kontiki::storage::{Knowledge, LogReader, LogStore, RecoverableLog, Saved, Snapshot, Write};
use kontiki::{App, Caller, CallerLimits, Context, Index, StartErrorKind as Kind, Table, Tables};
use kontiki_grpc::internal::operator::{self, InspectRequest};
use kontiki_storage::Disk;
use kontiki_storage::internal::list_or_empty;
use kontiki_testkit::conformance::writes::{at, founders};
use serde::{Deserialize, Serialize};

use super::{MemoryLog, assert_fails, compacting, on_log};
use crate::kit::journals::{Journal, note};
use crate::kit::site::{Running, Site, stop};
use crate::kit::{List, eventually, propose_many, simulate};

/// Starts three founders, and waits until they have `a` and know each other's disks.
async fn establish(site: &Site) -> (Vec<Running>, [MemoryLog; 3]) {
    let logs: [MemoryLog; 3] = Default::default();
    let mut nodes = Vec::new();
    for (number, log) in (1..).zip(&logs) {
        nodes.push(Running::start(on_log(compacting(site.founder(number)), log).rejoin()).await);
    }
    nodes[0].add("a").await;
    for running in &nodes {
        running.settle(3).await;
    }
    (nodes, logs)
}

#[test]
fn a_member_that_loses_its_log_and_keeps_its_directory_is_refused_or_rejoins() {
    simulate(async {
        let site = Site::new(3);
        let (mut nodes, logs) = establish(&site).await;
        propose_many(&nodes[0].node, 30).await;
        stop(nodes.split_off(2)).await;
        let three = Running::start(on_log(site.founder(3), &logs[2])).await;
        assert_eq!((three.read().await.len(), three.node.status().given.generation), (31, 0));
        stop(vec![three]).await;

        let empty = MemoryLog::default();
        assert_fails(on_log(site.founder(3), &empty).open().await, Kind::DiskLost, "another disk");
        let three = Running::start(on_log(site.founder(3), &empty).rejoin()).await;
        three.settle(3).await;
        assert_eq!((three.read().await.len(), three.node.status().given.generation), (31, 1));
    });
}

#[test]
fn a_log_that_was_founded_in_vain_is_replaced() {
    simulate(async {
        let site = Site::new(3);
        let (nodes, [first, second, _]) = establish(&site).await;
        stop(nodes).await;
        site.lose_disk(3);
        let third = MemoryLog::default();
        drop(on_log(site.founder(3), &third).open().await.expect("no member answers"));
        let mut nodes = Vec::new();
        for (number, log) in (1..).zip([first, second, third]) {
            nodes.push(Running::start(on_log(site.founder(number), &log).rejoin()).await);
        }
        assert_eq!(nodes[2].read().await, ["a"]);
        assert_eq!(nodes[2].node.status().given.generation, 1);
    });
}

#[test]
fn a_node_never_starts_empty_beside_the_traces_of_its_log() {
    simulate(async {
        let site = Site::new(2);
        let log = MemoryLog::default();
        let one = Running::start(on_log(site.node(1), &log)).await;
        one.add("a").await;
        stop(vec![one, Running::start(site.node(2)).await]).await;

        let empty = MemoryLog::default();
        assert_fails(on_log(site.node(1), &empty).open().await, Kind::NoLog, "of an earlier one");
        assert_fails(site.node(1).open().await, Kind::Settings, "has a log of its own");
        assert_fails(on_log(site.node(2), &empty).open().await, Kind::Settings, "a built-in log");
        assert_eq!(Running::start(on_log(site.node(1), &log)).await.read().await, ["a"]);
    });
}

#[test]
fn a_foreign_or_unlabelled_log_is_refused() {
    simulate(async {
        let site = Site::new(2);
        let mut log = MemoryLog::default();
        drop(on_log(site.node(1).cluster_id(7), &log).open().await.expect("founds"));
        let owner = "belongs to node 1 of cluster 7";
        assert_fails(on_log(site.node(2), &log).open().await, Kind::WrongOwner, owner);
        assert_fails(
            on_log(site.node(1).cluster_id(8), &log).open().await,
            Kind::WrongOwner,
            owner,
        );

        let Ok(Some((label, saved))) = log.recover() else { panic!("the log exists") };
        for label in [&[], &label[..label.len() - 1]] {
            let Ok(()) = log.create(label, &saved);
            assert_fails(on_log(site.node(1), &log).open().await, Kind::VoteLost, "label");
        }
    });
}

#[test]
fn a_node_that_has_lost_its_snapshot_does_not_start() {
    simulate(async {
        let site = Site::new(1);
        let log = MemoryLog::default();
        let builder = || on_log(compacting(site.node(1)), &log);
        let one = Running::start(builder()).await;
        propose_many(&one.node, 50).await;
        eventually("the log is compacted", || one.node.status().base.0 > 0).await;
        stop(vec![one]).await;
        let one = Running::start(builder()).await;
        assert_eq!(one.read().await.len(), 50);
        stop(vec![one]).await;

        site.lose_disk(1);
        assert_fails(builder().start_machine(List::default()).await, Kind::StateLost, "snapshot");
    });
}

#[test]
fn a_snapshot_that_the_log_never_marked_is_not_used() {
    simulate(async {
        let site = Site::new(1);
        let builder = on_log(site.node(1), &MemoryLog::default());
        let snapshots = builder.clone().open().await.expect("founds").snapshots();
        let snapshot = Snapshot {
            last: at(9, 1),
            membership: founders().into(),
            membership_index: Index::ZERO,
        };
        snapshots.build(&snapshot).and_then(|sink| sink.publish()).expect("written");
        assert!(snapshots.newest().expect("readable").is_some());

        let snapshots = builder.open().await.expect("opens").snapshots();
        assert!(snapshots.newest().expect("readable").is_none());
    });
}

#[test]
fn a_log_that_forgets_its_knowledge_is_refused() {
    struct Forgetful;

    impl LogStore for Forgetful {
        type Error = Infallible;
        type Reader = MemoryLog;

        fn persist(&mut self, _: &[Write]) -> Result<(), Infallible> {
            panic!("the log is written")
        }

        fn reader(&self) -> MemoryLog {
            MemoryLog::default()
        }
    }

    impl RecoverableLog for Forgetful {
        fn recover(&mut self) -> Result<Option<(Vec<u8>, Saved)>, Infallible> {
            Ok(None)
        }

        fn create(&mut self, _: &[u8], _: &Saved) -> Result<(), Infallible> {
            panic!("the log is created")
        }
    }

    simulate(async {
        let site = Site::new(1);
        let opened = site.node(1).log(|| Ok(Forgetful)).open().await;
        assert_fails(opened, Kind::Settings, "implement LogStore::remember");
        assert!(!site.has_directory(1));
    });
}

#[test]
fn tables_are_saved_beside_the_log() {
    const ROWS: Table<u8, u8> = Table::new("rows");

    #[derive(Default, Serialize, Deserialize)]
    struct Rows(Tables);

    impl App for Rows {
        type Command = u8;
        type Response = ();

        fn apply(&mut self, _: &Context, key: u8) {
            self.0.insert(ROWS, key, &key);
        }

        fn disk_tables(&mut self) -> Option<&mut Tables> {
            Some(&mut self.0)
        }
    }

    simulate(async {
        let site = Site::new(1);
        let builder = on_log(site.node(1), &MemoryLog::default());
        let node = builder.clone().start(Rows::default()).await.expect("starts");
        node.execute(7).await.expect("executed");
        node.shutdown().await;
        let node = builder.start(Rows::default()).await.expect("starts");
        assert!(node.status().applied.0 > 0, "the node continues from its tables");
        assert_eq!(node.read(|rows| rows.0.get(ROWS, 7)).await, Ok(Some(7)));
    });
}

#[tokio::test]
async fn callers_and_the_command_line_reach_the_node() {
    let site = Site::new(1);
    let builder = site.founder(1).admin_without_tls().serve_callers(CallerLimits::default());
    let node =
        on_log(builder, &MemoryLog::default()).start(Journal::default()).await.expect("starts");
    let caller = Caller::connect(site.addresses.clone()).await.expect("connects");
    caller.root::<Journal>().execute(note("a")).await.expect("executed");
    assert_eq!(node.read(|journal| journal.notes.clone()).await.expect("a leader"), ["a"]);

    let address = tonic::transport::Endpoint::new(format!("http://{}", site.addresses[0]));
    let channel = address.expect("valid").connect().await.expect("connects");
    let state = operator::client(channel).inspect(InspectRequest::default()).await;
    assert_eq!(state.expect("answers").into_inner().role, "leader");
    node.shutdown().await;
}

#[test]
fn a_backup_founds_a_group_on_own_logs_and_a_built_in_one() {
    simulate(async {
        let site = Site::new(3);
        let (nodes, old_logs) = establish(&site).await;
        let backup = site.path("backup");
        nodes[0].node.backup(&backup).await.expect("written");
        site.share(1, &backup);
        nodes[0].add("lost").await;
        let old_term = nodes[0].node.status().leadership.term;
        stop(nodes).await;
        (1..=3).for_each(|number| site.lose_disk(number));
        let founder = |number| site.founder(number).found_from_backup(&backup);
        assert_fails(
            on_log(founder(1), &old_logs[0]).open().await,
            Kind::Settings,
            "pass an empty log",
        );

        let mut logs: [MemoryLog; 2] = Default::default();
        let missing = on_log(site.founder(1).found_from_backup("/missing"), &logs[0]);
        assert!(missing.open().await.is_err());
        for expected in [&["a", "b"][..], &["a", "b", "b"]] {
            let mut nodes = Vec::new();
            for builder in [on_log(founder(1), &logs[0]), on_log(founder(2), &logs[1]), founder(3)]
            {
                nodes.push(Running::start(builder).await);
            }
            nodes[0].add("b").await;
            for running in &nodes {
                assert_eq!(running.read().await, expected);
                assert!(running.node.status().leadership.term.0 > old_term.0 + 1_000_000);
            }
            stop(nodes).await;
        }

        // A log whose `create` stores only the members looks like this.
        let (label, saved) = logs[0].recover().expect("read").expect("created");
        let empty = Saved::first_start((*saved.memberships[0].1).clone());
        logs[0].create(&label, &empty).expect("written");
        let error = on_log(founder(1), &logs[0]).open().await.expect_err("refused").to_string();
        assert!(error.contains("RecoverableLog::create"), "{error}");
    });
}

/// An empty log whose `create` fails. If `is_stored`, it fails after the log was created.
#[derive(Clone)]
struct FailingLog {
    log: MemoryLog,
    is_stored: bool,
}

impl LogStore for FailingLog {
    type Error = io::Error;
    type Reader = Self;

    fn persist(&mut self, _: &[Write]) -> io::Result<()> {
        panic!("the log is written")
    }

    fn remember(&mut self, knowledge: &Knowledge) -> io::Result<()> {
        self.log.remember(knowledge).map_err(io::Error::other)
    }

    fn knowledge(&self) -> Knowledge {
        self.log.knowledge()
    }

    fn reader(&self) -> Self {
        self.clone()
    }
}

impl LogReader for FailingLog {
    type Error = io::Error;

    fn read(&self, _: Index, _: Index, _: usize, _: &mut Vec<Entry>) -> io::Result<()> {
        panic!("the log is read")
    }
}

impl RecoverableLog for FailingLog {
    fn recover(&mut self) -> io::Result<Option<(Vec<u8>, Saved)>> {
        self.log.recover().map_err(io::Error::other)
    }

    fn create(&mut self, label: &[u8], saved: &Saved) -> io::Result<()> {
        if self.is_stored {
            let Ok(()) = self.log.create(label, saved);
        }
        Err(io::Error::other("the database is down"))
    }
}

#[test]
fn an_interrupted_restore_can_be_repeated() {
    for is_stored in [false, true] {
        simulate(async move {
            let site = Site::new(1);
            let backup = site.path("backup");
            let old_log = MemoryLog::default();
            let one = Running::start(on_log(site.node(1), &old_log)).await;
            one.add("a").await;
            one.node.backup(&backup).await.expect("written");
            stop(vec![one]).await;
            site.lose_disk(1);
            let founder = || site.node(1).found_from_backup(&backup);
            let count = |prefix: &str| {
                let disk = site.machine(1).expect("simulated").disk();
                let names = list_or_empty(&disk as &dyn Disk, &site.path(1)).expect("listed");
                names.iter().filter(|name| name.starts_with(prefix)).count()
            };

            let log = MemoryLog::default();
            let missing = on_log(site.node(1).found_from_backup("/missing"), &log);
            assert_fails(missing.open().await, Kind::Backup, "/missing");
            assert!(!site.has_directory(1), "the backup is verified first");

            for is_stored in [false, is_stored] {
                let failing = FailingLog { log: log.clone(), is_stored };
                let opened = founder().log(move || Ok(failing.clone())).open().await;
                assert_fails(opened, Kind::Storage, "the database is down");
                assert_eq!(count("kontiki-log-"), 1, "an attempt removes the earlier folder");
            }
            let opened = on_log(founder(), &old_log).open().await;
            assert_fails(opened, Kind::Settings, "pass an empty log");

            let one = Running::start(on_log(founder(), &log)).await;
            assert_eq!(one.read().await, ["a"]);
            assert_eq!((count("kontiki-log-"), count("kontiki-unused-")), (1, 0));
            stop(vec![one]).await;

            let opened = on_log(founder(), &MemoryLog::default()).open().await;
            assert_fails(opened, Kind::NoLog, "of an earlier one");
        });
    }
}
