//! Groups that are created and called during a rolling upgrade.

use kontiki::{App, Builder, Context, GroupId, Host};
use serde::{Deserialize, Serialize};

use super::{Root, stop, until};
use crate::kit::simulate;
use crate::kit::site::Site;

/// Responds with the active version.
#[derive(Serialize, Deserialize)]
pub(super) struct Release<const VERSION: u32>;

impl<const VERSION: u32> App for Release<VERSION> {
    const VERSION: u32 = VERSION;
    type Command = ();
    type Response = u32;

    fn apply(&mut self, context: &Context, (): ()) -> u32 {
        context.version()
    }
}

pub(super) async fn start<const VERSION: u32>(builder: Builder) -> Host<Root> {
    builder.start_host(Root, |group| group.start(Release::<VERSION>)).await.expect("starts")
}

/// Creates a group, and returns its version as a caller of version 1 sees it.
async fn first_version(host: &Host<Root>, group: u64, hosts: &[u64], kind: &str) -> u32 {
    host.create(GroupId(group), hosts.iter().copied(), kind).await.expect("created");
    host.remote::<Release<1>>(GroupId(group), []).execute(()).await.expect("executed")
}

#[test]
fn the_first_group_of_a_kind_starts_with_the_lowest_version_of_its_members() {
    simulate(async {
        let site = Site::new(3);
        let (one, two) = (start::<3>(site.founder(1)).await, start::<3>(site.founder(2)).await);
        let three = start::<2>(site.founder(3)).await;
        // A leader asks only the members that it reaches. A creation waits until its founder is live.
        for (host, group) in [(&one, 101), (&two, 102)] {
            host.create(GroupId(group), [3], "on host 3").await.expect("host 3 is live");
        }
        for group in 1..=6 {
            assert_eq!(first_version(&one, group, &[1, 2, 3], &format!("kind {group}")).await, 2);
        }
        assert_eq!(first_version(&one, 7, &[1, 2], "unknown to host 3").await, 3);
        stop([one, two, three]).await;
    });
}

#[test]
fn new_groups_can_be_rolled_back_until_a_group_of_their_kind_activates_the_version() {
    simulate(async {
        let site = Site::new(1);
        let host = start::<1>(site.founder(1)).await;
        assert_eq!(first_version(&host, 1, &[1], "map").await, 1);
        stop([host]).await;
        let host = start::<2>(site.founder(1)).await;
        assert_eq!(first_version(&host, 2, &[1], "map").await, 1);
        stop([host]).await;

        let host = start::<1>(site.founder(1)).await;
        let node = host.open::<Release<1>>(GroupId(2)).await.expect("opens");
        assert_eq!(node.execute(()).await, Ok(1));
        stop([host]).await;

        let host = start::<2>(site.founder(1)).await;
        let node = host.open::<Release<2>>(GroupId(1)).await.expect("opens");
        node.activate_version(2).await.expect("activated");
        assert_eq!(first_version(&host, 3, &[1], "map").await, 2);
        until(&host, "no group has failed", |all| all.iter().all(|it| it.failure.is_none())).await;
        stop([host]).await;
    });
}
