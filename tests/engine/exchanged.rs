//! Members and callers that were away while all the members that they know were replaced.

use kontiki::membership::{Change, NewMember};
use kontiki::{Builder, Caller, CallerLimits, Node, Secret};
use tokio::time::sleep;

use crate::kit::journals::{Journal, note};
use crate::kit::site::Site;
use crate::kit::{ELECTION, eventually, id, simulate, world};

const CALLER: u64 = 9;

async fn start(builder: Builder) -> Node<Journal> {
    builder.serve_callers(CallerLimits::default()).start(Journal::default()).await.expect("starts")
}

/// Replaces a member by the node `number`, which starts with these settings.
async fn exchange(site: &Site, old: &Node<Journal>, number: u64, new: Builder) -> Node<Journal> {
    let member = NewMember { id: id(number), address: site.new_address(number) };
    old.change_membership(Change::AddVoter(member).into()).await.expect("added");
    let new = start(new.join([site.new_address(old.status().id.get())])).await;
    eventually("it votes", || new.status().members.membership.is_voter(id(number))).await;
    sleep(ELECTION).await;
    old.leave().await.expect("leaves");
    new.execute(note("a")).await.expect("executed");
    new
}

#[test]
fn a_member_follows_a_group_of_which_it_knows_no_member() {
    simulate(async {
        let site = Site::new(3);
        let [one, two, three] = [1, 2, 3].map(|number| start(site.founder(number)));
        let (one, two, three) = tokio::join!(biased; one, two, three);
        three.execute(note("a")).await.expect("executed");
        sleep(ELECTION).await;
        three.shutdown().await;
        let _four = exchange(&site, &one, 4, site.node(4)).await;
        let _five = exchange(&site, &two, 5, site.node(5)).await;
        start(site.founder(3)).await.execute(note("b")).await.expect("it finds its group");
    });
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Evidence {
    Secret,
    ClusterId,
    None,
    /// The caller has met the cluster before the exchange, as another one with the same secret.
    SeenAsForeign,
}

#[test]
fn a_caller_follows_an_exchange_that_it_has_missed_only_with_evidence() {
    for (evidence, follows) in [
        (Evidence::Secret, true),
        (Evidence::ClusterId, true),
        (Evidence::None, false),
        (Evidence::SeenAsForeign, false),
    ] {
        simulate(async {
            let site = Site::new(1);
            let secret = Secret::new("0123456789abcdef".repeat(2)).expect("a good secret");
            let with = |builder: Builder| match evidence {
                Evidence::Secret | Evidence::SeenAsForeign => builder.secret(&secret),
                Evidence::ClusterId => builder.cluster_id(7),
                Evidence::None => builder,
            };
            let mut one = start(with(site.founder(1))).await;
            let mut caller = Caller::builder([1, 2].map(|number| site.new_address(number)));
            if matches!(evidence, Evidence::Secret | Evidence::SeenAsForeign) {
                caller = caller.secret(&secret);
            }
            let caller = world().machine(CALLER).spawn(caller.connect()).await.expect("it runs");
            let caller = caller.expect("connects").root::<Journal>();
            if evidence == Evidence::SeenAsForeign {
                one.shutdown().await;
                one = start(with(site.founder(1)).data_dir("/other")).await;
            } else {
                world().network().isolate(CALLER);
            }
            sleep(4 * ELECTION).await;
            let _two = exchange(&site, &one, 2, with(site.node(2))).await;
            world().network().heal();
            sleep(10 * ELECTION).await;
            let called = caller.execute(note("b")).await;
            assert_eq!(called.is_ok(), follows, "{evidence:?}: {called:?}");
        });
    }
}

#[test]
fn a_caller_waits_for_a_node_that_waits_to_rejoin() {
    simulate(async {
        let site = Site::new(3);
        let founder = |number| start(site.founder(number).rejoin());
        let (one, two, three) = tokio::join!(biased; founder(1), founder(2), founder(3));
        one.execute(note("a")).await.expect("executed");
        sleep(ELECTION).await;
        tokio::join!(two.shutdown(), three.shutdown());
        site.lose_disk(3);
        let calling = async {
            sleep(3 * ELECTION).await;
            let caller = Caller::builder([site.new_address(3)]).connect();
            let caller = world().machine(CALLER).spawn(caller).await.expect("it runs");
            caller.expect("it is not refused").root::<Journal>().execute(note("b")).await
        };
        let returning = async {
            sleep(6 * ELECTION).await;
            founder(2).await
        };
        let (outcome, ..) = tokio::join!(biased; calling, returning, founder(3));
        assert_eq!(outcome.expect("executed").0, 2);
    });
}
