//! The ids that users see and pass, also after a node has lost its disk.

use kontiki::membership::Change;
use kontiki::{JoinAs, Node, StopReason};
use serde_json::json;

use crate::kit::journals::{Journal, note};
use crate::kit::site::Site;
use crate::kit::{eventually, id, simulate};

async fn start(site: &Site, number: u64) -> Node<Journal> {
    let builder = site.founder(number).address(site.new_address(number));
    builder.rejoin().auto_join(JoinAs::Learner).start(Journal::default()).await.expect("starts")
}

#[test]
fn a_node_with_a_new_disk_keeps_its_given_id_in_reports_and_calls() {
    simulate(async {
        let site = Site::new(3);
        let nodes = [start(&site, 1).await, start(&site, 2).await, start(&site, 3).await];
        let one = &nodes[0];
        let members = || one.status().members.membership;
        eventually("all disks", || {
            members().members().iter().all(|member| member.incarnation.is_some())
        })
        .await;
        nodes[2].execute(note("a")).await.expect("executed");
        nodes[2].shutdown().await;
        site.lose_disk(3);
        let three = start(&site, 3).await;
        eventually("the replacement", || members().was_removed(id(3))).await;

        assert_eq!(three.status().given.to_string(), "3 (generation 1)");
        assert_eq!(format!("{:#}", members()), "1, 2, 3 (generation 1)");
        one.change_membership(Change::SetPriority(id(3), 7).into()).await.expect("changed");
        three.read(|_| ()).await.expect("it has caught up");
        assert_eq!(one.transfer_leadership(Some(id(3))).await, Ok(three.status().id));
        one.read(|_| ()).await.expect("it knows the leader");
        let page = serde_json::to_value(one.status()).expect("serialized");
        let listed = &page["members"][2];
        assert_eq!(
            json!([
                page["leader"],
                page["stopped"],
                listed["id"],
                listed["generation"],
                listed["priority"]
            ]),
            json!([3, null, 3, 1, 7])
        );

        one.transfer_leadership(Some(id(1))).await.expect("transferred");
        assert!(
            one.metrics().contains(r#"kontiki_peer_connected{generation="1",peer="3"} 1"#),
            "{}",
            one.metrics()
        );
        three.leave().await.expect("it leaves");
        assert_eq!(three.status().stopped, Some(StopReason::Removed));
        let message = three.stopped().await.to_string();
        assert!(message.starts_with("this node has left its group"), "{message}");
        assert!(!message.contains("host") && !message.contains("new id"), "{message}");
        three.leave().await.expect("the call can be repeated");
    });
}

#[test]
fn a_node_that_asks_to_be_a_learner_does_not_vote() {
    simulate(async {
        let site = Site::new(1);
        let one = start(&site, 1).await;
        one.execute(note("a")).await.expect("executed");
        let learner = start(&site, 12).await;
        assert_eq!(learner.read(|journal| journal.notes.concat()).await, Ok("a".into()));
        tokio::time::sleep(crate::kit::LIMIT).await;
        assert_eq!(format!("{:#}", one.status().members.membership), "1, 12 (learner)");
    });
}

#[test]
fn ids_that_only_look_like_generations_name_different_members() {
    simulate(async {
        let site = Site::new(3);
        let ids = [1 << 32 | 1, 2 << 32 | 1, 3 << 32 | 1];
        let mut nodes = Vec::new();
        for (number, id) in (1..).zip(ids) {
            let builder = site.machine(number).expect("simulated").builder(id);
            let builder = builder.members(ids.into_iter().zip(&site.addresses));
            nodes.push(builder.start(Journal::default()).await.expect("starts"));
        }
        nodes[2].execute(note("a")).await.expect("executed");
        assert_eq!(nodes[1].status().given.id, ids[1]);
        let remove = async || nodes[2].change_membership(Change::Remove(id(ids[0])).into()).await;
        remove().await.expect("removed");
        remove().await.expect_err("a repeated removal must not hit the next member");
    });
}
