//! Watches end when the permission to read their keys ends.

use tonic::Code;

use super::*;
use crate::proto::authpb::Permission;
use crate::proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
};
use crate::proto::kontiki::auth_change::Change;
use crate::proto::kontiki::{AuthChange, Limits, SetLimitsRequest};
use crate::store::UserId;

fn change(node: &mut Node, change: Change) {
    node.apply(Action::Auth(AuthChange { change: Some(change) }));
}

/// Enables users. `alice` may read `a`.
pub(super) fn enable(node: &mut Node) {
    for (name, role) in [("root", "root"), ("alice", "reads a")] {
        let (name, role) = (name.to_owned(), role.to_owned());
        let add = AuthUserAddRequest { name: name.clone(), ..Default::default() };
        change(node, Change::AddUser(add));
        change(node, Change::AddRole(AuthRoleAddRequest { name: role.clone() }));
        change(node, Change::GrantRole(AuthUserGrantRoleRequest { user: name, role }));
    }
    let perm = Some(Permission { key: "a".into(), ..Permission::default() });
    let grant = AuthRoleGrantPermissionRequest { name: "reads a".into(), perm };
    change(node, Change::GrantPermission(grant));
    change(node, Change::Enable(AuthEnableRequest {}));
}

fn alice() -> Caller {
    Caller::User(UserId { name: "alice".into(), verified_at: None })
}

#[test]
fn no_event_after_a_revocation_is_sent() {
    let mut node = Node::new();
    enable(&mut node);
    node.put("a", "1");
    // The first watch receives new events, the second one the history. The queue of the third
    // one is full, so that it falls behind.
    let clients =
        [node.client(ROOMY), node.client(ROOMY), node.client(Bounds { replies: 1, ..ROOMY })];
    for (client, start) in clients.iter().zip([0, 1, 0]) {
        node.hub
            .blocking_lock()
            .create(client.stream, Create { caller: alice(), ..create("a", "", start) });
    }
    node.settle();
    node.put("a", "2");
    node.settle();
    let revoke = AuthUserRevokeRoleRequest { name: "alice".into(), role: "reads a".into() };
    change(&mut node, Change::RevokeRole(revoke));
    node.put("a", "3");
    for (client, expected) in clients.iter().zip(["created 3a=2", "created 2a=1 3a=2", "created"]) {
        let expected = format!("{expected} etcdserver: permission denied");
        assert_eq!(rules::replies_to(&node.replies(client), 0), expected);
    }
}

#[test]
fn watches_without_a_user_end_when_users_are_enabled() {
    let mut node = Node::new();
    let client = node.client(ROOMY);
    node.watch(&client, "a", "", 0);
    node.hub
        .blocking_lock()
        .create(client.stream, Create { caller: alice(), ..create("a", "", 0) });
    enable(&mut node);
    node.put("a", "1");
    let replies = node.replies(&client);
    assert_eq!(rules::replies_to(&replies, 0), "created etcdserver: user name is empty");
    assert_eq!(rules::replies_to(&replies, 1), "created 2a=1");
    node.hub
        .blocking_lock()
        .create(client.stream, Create { caller: alice(), ..create("a", "b", 0) });
    assert_eq!(node.replies(&client), ["-1@2 etcdserver: permission denied"]);
}

#[test]
fn a_user_has_at_most_the_permitted_number_of_watches() {
    let mut node = Node::new();
    enable(&mut node);
    let limits = Some(Limits { requests: 0, watches: 2 });
    change(&mut node, Change::SetLimits(SetLimitsRequest { user: "alice".into(), limits }));
    let [first, second] = [node.client(ROOMY), node.client(ROOMY)];
    let watch = |client: &Client| {
        node.hub
            .blocking_lock()
            .create(client.stream, Create { caller: alice(), ..create("a", "", 0) })
            .code()
    };
    assert_eq!(
        [&first, &second, &second].map(watch),
        [Code::Ok, Code::Ok, Code::ResourceExhausted]
    );
    node.hub.blocking_lock().cancel(second.stream, 0);
    assert_eq!([&second, &first].map(watch), [Code::Ok, Code::ResourceExhausted]);
    node.hub.close(first.stream);
    assert_eq!([&second, &second].map(watch), [Code::Ok, Code::ResourceExhausted]);
}
