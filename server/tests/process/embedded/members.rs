//! `kontiki member` on an embedded group.

use kontiki::membership::{Member, MemberState};
use kontiki::{Node, NodeId, StopReason};
use kontiki_harness::free_address;

use super::group::{Group, Sum, kontiki};
use crate::kit::{until, with_deadline};

const VOTER: MemberState = MemberState::Voter { retiring: None };
const LEARNER: MemberState = MemberState::Learner { promote: false };

/// Returns a member as the first node knows it. That node has received the commands.
fn member(group: &Group, id: u64) -> Option<Member> {
    group.nodes[0].membership().current().membership.member(NodeId::new(id)?).cloned()
}

async fn becomes(group: &Group, id: u64, state: Option<MemberState>) {
    let has_it = async || (member(group, id).map(|it| it.state) == state).then_some(());
    until("the state of the member", has_it).await;
}

/// Repeats a command that is refused until a member has caught up, or another change has ended.
async fn run_until_accepted(group: &Group, args: &[&str]) -> String {
    let accepted = async || {
        let ran = group.run(args).await;
        let is_early = ran.code == Some(1) && ran.stderr.contains("try again");
        (!is_early).then(|| ran.succeeded())
    };
    until("the command is accepted", accepted).await
}

async fn join(group: &Group, id: u64) -> Node<Sum> {
    let builder = group.builder(id).join(&group.addresses).admin_without_tls();
    builder.start(Sum::default()).await.expect("joins")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_added_promoted_made_leader_demoted_and_removed() {
    let group = Group::start(2).await;
    group.nodes[0].execute(7).await.expect("executed");
    let (wrong, address) = (free_address(), free_address());
    let add = ["member", "add", "31", "--decimal", "--learner", "--peer-urls", &wrong];
    let text = run_until_accepted(&group, &add).await;
    assert!(text.contains(&format!("Node::builder(31).join({:?})", group.addresses)), "{text}");
    assert_eq!(member(&group, 31).map(|it| (it.state, it.address)), Some((LEARNER, wrong)));
    group.run(&["member", "promote", "1f"]).await.failed(1, "learner 31 does not answer");
    run_until_accepted(&group, &["member", "update", "1f", "--peer-urls", &address]).await;

    let node = join(&group, 31).await;
    assert_eq!(until("it serves", async || node.read(|sum| sum.0).await.ok()).await, 7);
    run_until_accepted(&group, &["member", "promote", "1f"]).await;
    becomes(&group, 31, Some(VOTER)).await;
    let list = group.run(&["member", "list"]).await.succeeded();
    assert!(list.lines().any(|it| it.starts_with("| 31 ") && it.contains(&address)), "{list}");

    let text = run_until_accepted(&group, &["member", "move-leader", "1f"]).await;
    assert_eq!(text, "Leadership transferred to member 31\n");
    until("it leads", async || node.fencing_token()).await;
    run_until_accepted(&group, &["member", "set-priority", "1", "9"]).await;
    assert_eq!(member(&group, 1).map(|it| it.priority), Some(9));

    run_until_accepted(&group, &["member", "demote", "31"]).await;
    becomes(&group, 31, Some(LEARNER)).await;
    run_until_accepted(&group, &["member", "remove", "1f"]).await;
    assert_eq!(with_deadline("it stops", node.stopped()).await, StopReason::Removed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_removes_itself() {
    let group = Group::start(3).await;
    let at =
        group.nodes.iter().position(|node| node.fencing_token().is_none()).expect("a follower");
    let (id, address) = ((at + 1).to_string(), &group.addresses[at]);
    kontiki(&["member", "remove", &id, "--endpoints", address]).await.succeeded();
    assert_eq!(with_deadline("it stops", group.nodes[at].stopped()).await, StopReason::Removed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_replaced_and_a_replacement_is_cancelled() {
    let group = Group::start(3).await;
    let url = format!("http://{}", free_address());
    run_until_accepted(&group, &["member", "replace", "3", "4", "--peer-urls", &url]).await;
    run_until_accepted(&group, &["member", "cancel"]).await;
    becomes(&group, 3, Some(VOTER)).await;

    let address = free_address();
    run_until_accepted(&group, &["member", "replace", "3", "5", "--peer-urls", &address]).await;
    let _node = join(&group, 5).await;
    becomes(&group, 3, None).await;
    becomes(&group, 5, Some(VOTER)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_lost_its_disk_is_replaced_at_its_address() {
    let group = Group::start(3).await;
    group.nodes[0].execute(7).await.expect("executed");
    group.nodes[2].shutdown().await;
    std::fs::remove_dir_all(group.data_dir(3)).expect("removed");
    let text = run_until_accepted(&group, &["member", "replace", "3"]).await;
    assert!(text.starts_with("Member 3 has a new generation"), "{text}");

    let node = group.founder(3).never_found().start(Sum::default()).await.expect("starts");
    becomes(&group, 3, None).await;
    becomes(&group, 0x1_0000_0003, Some(VOTER)).await;
    let list = group.run(&["member", "list"]).await.succeeded();
    assert!(list.contains("| 3 (generation 1) |"), "{list}");
    assert_eq!(until("it serves", async || node.read(|sum| sum.0).await.ok()).await, 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_changes_are_refused_with_the_reason() {
    let group = Group::start(1).await;
    let (taken, free) = (format!("http://{}", group.addresses[0]), free_address());
    let (http, https) = (format!("http://{free}"), format!("https://{free}"));
    for (args, code, message) in [
        (&["add", "n2", "--peer-urls", &http][..], 2, "pass the id of the new member"),
        (&["add", "n2", "--peer-urls", &free], 2, "pass the id of the new member"),
        (&["add", "1", "--peer-urls", &free], 1, "there already is a member 1"),
        (&["add", "2", "--peer-urls", &taken], 1, "member 1 already has this address"),
        (&["add", "2", "--peer-urls", &https], 1, "https requires certificates"),
        (&["replace", "1", "2", "--peer-urls", &taken], 2, "kontiki member replace 1 without"),
        (&["replace", "9"], 1, "there is no member 9"),
        (&["remove", "9"], 1, "there is no member 9"),
        (&["remove", "1"], 1, "the group would have no voter"),
        (&["move-leader", "9"], 1, "there is no member 9"),
    ] {
        group.run(&[&["member"], args].concat()).await.failed(code, message);
    }
    assert_eq!(group.nodes[0].membership().current().membership.members().len(), 1);
}
