//! Logs that must not be given up, and settings that must work or be refused.

use std::sync::Arc;

use kontiki::membership::{Change, NewMember};
use kontiki::{JoinAs, StartErrorKind as Kind};
use kontiki_core::{Entries, HardState, LogStore, Term, Ticket, Write};
use kontiki_storage::{Options, Owner, TERM_JUMP_MIN, Wal};
use tokio::time::sleep;

use crate::kit::site::{Running, Site, stop};
use crate::kit::{ELECTION, eventually, id, simulate};

#[test]
fn a_log_with_acknowledged_writes_stays_however_far_its_term_is_ahead() {
    simulate(async {
        let site = Site::new(3);
        let file = site.path("backup");
        let old = site.establish("a", |builder| builder).await;
        old[0].node.backup(&file).await.expect("written");
        stop(old).await;
        site.share(1, &file);
        (1..=3).for_each(|number| site.lose_disk(number));
        let mut nodes = site.establish("b", |builder| builder.found_from_backup(&file)).await;
        stop(nodes.split_off(2)).await;
        nodes[0].read().await;
        nodes[0].node.replace_member(id(3)).await.expect("announced");

        // A founder that restores 30 hours late brings such a term.
        let disk = Arc::new(site.machine(3).expect("simulated").disk());
        let options = Options { disk, segment_bytes: 1 << 16, ..Options::default() };
        let identity = Wal::identity_in(&site.path(3), &options).expect("read").expect("a log");
        let (mut log, before) =
            Wal::open(&site.path(3), identity.owner(), &options).expect("opens");
        let term = Term(before.hard_state.term.0 + TERM_JUMP_MIN);
        let hard_state = Some(HardState { term, vote: None, ..before.hard_state });
        let entries = Entries::default();
        let write = Write {
            ticket: Ticket(1),
            truncate: None,
            entries,
            hard_state,
            snapshot: None,
            knowledge: None,
        };
        log.persist(&[write]).expect("written");
        log.close().expect("closed");

        let opened = site.founder(3).found_from_backup(&file).open().await.expect("opens");
        assert_eq!(opened.recovered().log, before.log);
    });
}

#[test]
fn settings_that_cannot_work_are_refused_before_the_disk_changes() {
    simulate(async {
        let site = Site::new(1);
        let one = Running::start(site.founder(1).auto_join(JoinAs::Voter)).await;
        one.add("a").await;
        let founder = |number, other: &str| {
            site.node(number).members([(number, site.new_address(number)), (9, other.to_owned())])
        };
        let joining = |number| site.founder(number).auto_join(JoinAs::Learner);
        let cases = [
            founder(2, "no-port"),
            founder(3, "https://node-9:7000"),
            joining(4).address("0.0.0.0:7000"),
            joining(5).address("http://[::]:7000").listen(site.new_address(5)),
            site.node(6).metadata(6, "x".repeat(1025)),
            site.node(7).return_after_removal(),
            site.node(8).auto_join(JoinAs::Voter).replace_silent_voters(ELECTION),
        ];
        let mut outcomes = Vec::new();
        for (number, builder) in (2..).zip(cases) {
            let kind = builder.open().await.err().map(|error| error.kind());
            outcomes.push((kind, site.has_directory(number)));
        }
        assert_eq!(outcomes, [(Some(Kind::Settings), false); 7]);
        assert_eq!(one.node.status().members.membership.members().len(), 1);
    });
}

/// Waits until a node knows a member with this address and metadata.
async fn knows(running: &Running, number: u64, address: &str, metadata: &str) {
    eventually("the membership has the settings", || {
        let group = running.node.status().members.membership;
        group
            .member(id(number))
            .is_some_and(|own| own.address == address && own.metadata == metadata)
    })
    .await;
}

async fn announce(running: &Running, number: u64, address: String) {
    let change = Change::AddLearner(NewMember { id: id(number), address });
    running.node.change_membership(change.into()).await.expect("added");
}

#[test]
fn metadata_needs_no_list_of_members() {
    simulate(async {
        let site = Site::new(2);
        let [first, second] = [1, 2].map(|number| site.new_address(number));
        let one = Running::start(site.node(1).address(&first).metadata(1, "east")).await;
        knows(&one, 1, &first, "east").await;
        announce(&one, 2, second.clone()).await;
        let _two = Running::start(site.node(2).join([first]).metadata(2, "west")).await;
        knows(&one, 2, &second, "west").await;
    });
}

#[test]
fn the_address_of_a_new_member_replaces_one_that_it_could_bind_too() {
    simulate(async {
        let site = Site::new(1);
        let one = Running::start(site.founder(1)).await;
        let new = site.new_address(2);
        let (host, port) = new.rsplit_once(':').expect("a port");
        let start = || Running::start(site.node(2).join(&site.addresses).address(&new));
        announce(&one, 2, format!("{host}:1234")).await;
        let two = start().await;
        knows(&one, 2, &new, "").await;

        // Earlier releases let a node join with this address.
        let wildcard = format!("0.0.0.0:{port}");
        sleep(ELECTION * 2).await;
        let change = Change::SetAddress(id(2), wildcard.clone());
        one.node.change_membership(change.into()).await.expect("changed");
        knows(&two, 2, &wildcard, "").await;
        stop(vec![two]).await;
        let _two = start().await;
        knows(&one, 2, &new, "").await;
    });
}

#[test]
fn a_member_that_returns_after_its_removal_keeps_its_last_log_aside() {
    simulate(async {
        let site = Site::new(3);
        let returning =
            |builder: kontiki::Builder| builder.auto_join(JoinAs::Voter).return_after_removal();
        let mut nodes = site.establish("a", returning).await;
        let disk = Arc::new(site.machine(3).expect("simulated").disk());
        let options = Options { disk, segment_bytes: 1 << 16, ..Options::default() };
        let aside = |member: u64| site.path(3).join(format!("kontiki-removed-{member}"));
        for _ in 0..2 {
            let before = nodes[2].node.status();
            stop(nodes.split_off(2)).await;
            nodes[0].read().await;
            nodes[0].node.change_membership(Change::Remove(id(3)).into()).await.expect("removed");
            nodes.push(Running::start(returning(site.founder(3))).await);
            assert_eq!(nodes[2].read().await, ["a"]);
            nodes[2].settle(3).await;
            let owner = Owner { cluster_id: 0, node_id: before.id };
            let (_, kept) = Wal::open(&aside(before.id.get()), owner, &options).expect("opens");
            assert!(kept.log.last_index() >= before.durable);
        }
        assert!(!Wal::exists(&aside(3), &options).expect("read"));
    });
}

#[test]
fn a_node_that_leaves_under_load_knows_the_outcome_of_each_call() {
    use kontiki::{NotExecuted, Retry};

    use crate::kit::journals::{Journal, note};

    for is_leader in [true, false] {
        kontiki_testkit::world::World::run(0, async |world| {
            let nodes = world.start(3, |builder| builder.start(Journal::default())).await;
            let leader = nodes.get(1).await.leader().await.expect("running").get();
            let node = nodes.get(if is_leader { leader } else { leader % 3 + 1 }).await;
            let callers = (0..20).map(|_| {
                let node = node.clone();
                world.spawn(async move {
                    loop {
                        if let Err(error) = node.execute(note("x")).await {
                            return error;
                        }
                    }
                })
            });
            let callers: Vec<_> = callers.collect();
            sleep(ELECTION / 3).await;
            node.leave().await.expect("removed");
            for caller in callers {
                let error = caller.await.expect("ends");
                assert_eq!(error, NotExecuted::Stopped.into());
                assert_eq!(error.retry(), Retry::Elsewhere);
            }
        });
    }
}
