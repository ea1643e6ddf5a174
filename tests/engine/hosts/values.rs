//! The groups of hosts use the format of their root.

use kontiki::GroupId;
use kontiki::host::Group;

use super::{Root, stop};
use crate::kit::simulate;
use crate::kit::site::Site;
use crate::values::{CLEAR, Echo};

#[test]
fn a_remote_command_and_its_response_arrive_as_they_were_sent() {
    simulate(async {
        let site = Site::new(2);
        let mut hosts = Vec::new();
        for number in [1, 2] {
            let started = site.founder(number).start_host(Root, |group: Group| group.start(Echo));
            hosts.push(started.await.expect("starts"));
        }
        hosts[0].create(GroupId(1), [1], "echo").await.expect("created");
        assert_eq!(hosts[1].remote::<Echo>(GroupId(1), []).execute(CLEAR).await, Ok(CLEAR));
        let node = hosts[0].open::<Echo>(GroupId(1)).await.expect("opens");
        assert_eq!(node.execute(CLEAR).await, Ok(CLEAR));
        stop(hosts).await;
    });
}
