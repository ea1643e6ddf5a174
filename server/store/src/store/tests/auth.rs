//! Users, roles and permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::random::{is_valid, kv_result};
use super::requests::{action, key, range};
use super::snapshot::read;
use super::{ANYONE, Fixture, compact, eager, lazy, lease_keys};
use crate::proto::authpb::permission::Type;
use crate::proto::authpb::{Permission, UserAddOptions};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    AlarmRequest, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, LeaseGrantRequest, PutRequest, TxnRequest,
};
use crate::proto::kontiki::auth_change::Change;
use crate::proto::kontiki::command::Action;
use crate::proto::kontiki::{AuthChange, Limits, SetLimitsRequest};
use crate::store::{
    Answer, AuthError, Caller, KvError, RevisionBump, Store, UserId, snapshot_status,
};

fn change(change: Change) -> Action {
    Action::Auth(AuthChange { change: Some(change) })
}

fn add_user(name: &str) -> Action {
    let (name, hashed_password) = (name.into(), "hash".into());
    change(Change::AddUser(AuthUserAddRequest { name, hashed_password, ..Default::default() }))
}

fn delete_user(name: &str) -> Action {
    change(Change::DeleteUser(AuthUserDeleteRequest { name: name.into() }))
}

fn add_role(name: &str) -> Action {
    change(Change::AddRole(AuthRoleAddRequest { name: name.into() }))
}

fn delete_role(role: &str) -> Action {
    change(Change::DeleteRole(AuthRoleDeleteRequest { role: role.into() }))
}

fn grant_role(user: &str, role: &str) -> Action {
    let request = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    change(Change::GrantRole(request))
}

fn revoke_role(name: &str, role: &str) -> Action {
    let request = AuthUserRevokeRoleRequest { name: name.into(), role: role.into() };
    change(Change::RevokeRole(request))
}

fn grant(role: &str, kind: Type, key: &[u8], range_end: &[u8]) -> Action {
    let (key, range_end) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(range_end));
    let perm = Some(Permission { perm_type: kind.into(), key, range_end });
    let request = AuthRoleGrantPermissionRequest { name: role.into(), perm };
    change(Change::GrantPermission(request))
}

fn revoke(role: &str, key: &str, range_end: &str) -> Action {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    let request = AuthRoleRevokePermissionRequest { role: role.into(), key, range_end };
    change(Change::RevokePermission(request))
}

fn change_password(name: &str) -> Action {
    let (name, hashed_password) = (name.into(), "another".into());
    let request = AuthUserChangePasswordRequest { name, hashed_password, password: String::new() };
    change(Change::ChangePassword(request))
}

fn enable() -> Action {
    change(Change::Enable(AuthEnableRequest {}))
}

fn disable() -> Action {
    change(Change::Disable(AuthDisableRequest {}))
}

/// Returns the caller for a user who logs in now.
fn log_in(fixture: &Fixture, name: &str) -> Caller {
    let verified_at = Some(fixture.reader().auth().revision());
    Caller::User(UserId { name: name.into(), verified_at })
}

/// Creates a store with enabled users: `root`, and `user` with the role `role`.
fn fixture(permissions: Vec<Action>) -> Fixture {
    let mut fixture = Fixture::new(lazy());
    let setup = vec![
        add_user("root"),
        grant_role("root", "root"),
        add_user("user"),
        add_role("role"),
        grant_role("user", "role"),
    ];
    for response in fixture.apply([setup, permissions, vec![enable()]].concat()) {
        response.expect("the setup is valid");
    }
    fixture
}

fn denied<T>(result: Result<T, KvError>) -> AuthError {
    match result {
        Err(KvError::Auth(error)) => error,
        Err(other) => panic!("{other:?}"),
        Ok(_) => panic!("permitted"),
    }
}

#[test]
fn the_cost_of_a_put_does_not_grow_with_the_keys_of_its_lease() {
    use rustix::time::{ClockId, clock_gettime};
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("positive");
    let grant_lease = |id| Action::LeaseGrant(LeaseGrantRequest { id, ttl: 60 });
    let put = |key: &str, lease| Action::Put(PutRequest { lease, ..super::put(key, "") });
    let (small, large) = (1, 2);
    let mut setup = vec![grant("role", Type::Write, b"k", b"l")];
    setup.extend([grant_lease(small), grant_lease(large)]);
    setup.extend((0..5000).map(|number| put(&format!("k{number}"), large)));
    let mut fixture = fixture(setup);
    let user = log_in(&fixture, "user");
    let mut cost = |lease| {
        let before = cpu_time();
        let responses = fixture.apply_as(&user, vec![put("k", lease); 100]);
        assert!(responses.iter().all(Result::is_ok));
        cpu_time() - before
    };
    let (few, many) = (cost(small), cost(large));
    assert!(many < 10 * few, "{many:?} with many keys, {few:?} with one");
}

#[test]
fn invalid_changes_are_rejected_with_the_errors_of_etcd() {
    use AuthError::{
        InvalidChange, NoRoleName, NoRootRole, NoRootUser, NoUserName, PermissionNotGiven,
        PermissionNotGranted, RoleExists, RoleNotFound, RoleNotGranted, UserExists, UserNotFound,
    };
    let no_permission = AuthRoleGrantPermissionRequest { name: "r".into(), ..Default::default() };
    let steps = [
        (enable(), Some(NoRootUser)),
        (add_user(""), Some(NoUserName)),
        (add_user("root"), None),
        (add_user("root"), Some(UserExists)),
        (enable(), Some(NoRootRole)),
        // The role exists implicitly.
        (grant_role("root", "root"), None),
        (grant_role("nobody", "root"), Some(UserNotFound)),
        (grant_role("root", "r"), Some(RoleNotFound)),
        (add_role(""), Some(NoRoleName)),
        (add_role("r"), None),
        (add_role("r"), Some(RoleExists)),
        (revoke_role("root", "r"), Some(RoleNotGranted)),
        (revoke_role("nobody", "r"), Some(UserNotFound)),
        (grant("r", Type::Read, b"", b"b"), Some(InvalidChange)),
        (grant("r", Type::Read, b"b", b"a"), Some(InvalidChange)),
        (grant("r", Type::Read, b"b", b"b"), Some(InvalidChange)),
        (grant("nothing", Type::Read, b"a", b"b"), Some(RoleNotFound)),
        (change(Change::GrantPermission(no_permission)), Some(PermissionNotGiven)),
        (grant("r", Type::Read, b"b", b"\0"), None),
        (revoke("r", "b", "c"), Some(PermissionNotGranted)),
        (revoke("nothing", "b", "\0"), Some(RoleNotFound)),
        (revoke("r", "b", "\0"), None),
        (delete_user("nobody"), Some(UserNotFound)),
        (change_password("nobody"), Some(UserNotFound)),
        (delete_role("nothing"), Some(RoleNotFound)),
        (disable(), None),
        (enable(), None),
        (enable(), None),
        (delete_user("root"), Some(InvalidChange)),
        (revoke_role("root", "root"), Some(InvalidChange)),
        (delete_role("root"), Some(InvalidChange)),
        (disable(), None),
        (revoke_role("root", "root"), None),
        (delete_user("root"), None),
    ];
    let mut fixture = Fixture::new(lazy());
    for (number, (action, expected)) in steps.into_iter().enumerate() {
        let before = fixture.reader().auth();
        let response = fixture.apply_as(&Caller::Node, vec![action]).remove(0);
        match expected {
            None => assert_eq!(response, Ok(Answer::Auth(1)), "step {number}"),
            Some(error) => {
                assert_eq!(response, Err(error.into()), "step {number}");
                assert_eq!(fixture.reader().auth(), before, "step {number} has no effect");
            }
        }
    }
}

#[test]
fn deleting_a_role_takes_it_from_its_users() {
    let mut fixture = fixture(vec![]);
    let root = log_in(&fixture, "root");
    fixture.apply_as(&root, vec![delete_role("role"), add_role("role")]);
    let auth = fixture.reader().auth();
    assert!(auth.user("user").is_some_and(|user| user.roles().is_empty()));
}

#[test]
fn only_root_manages_the_cluster() {
    let mut fixture = fixture(vec![grant("role", Type::Readwrite, b"\0", b"\0")]);
    let [root, user] = ["root", "user"].map(|name| log_in(&fixture, name));
    let raise = AlarmRequest { action: 1, member_id: 1, alarm: 2 };
    for action in [compact(1), Action::Alarm(raise), add_user("other"), disable()] {
        for (caller, expected) in [
            (&user, AuthError::PermissionDenied),
            (&Caller::Anonymous, AuthError::NoUserName),
            (
                &Caller::User(UserId { name: "nobody".into(), verified_at: None }),
                AuthError::PermissionDenied,
            ),
        ] {
            let response = fixture.apply_as(caller, vec![action.clone()]).remove(0);
            assert_eq!(denied(response), expected, "{action:?} by {caller:?}");
        }
    }
    for action in [compact(1), add_user("other"), disable()] {
        fixture.apply_as(&root, vec![action]).remove(0).expect("permitted");
    }
    fixture.apply_as(ANYONE, vec![add_user("yet another")]).remove(0).expect("permitted");
}

#[test]
fn credentials_end_with_the_password_the_user_and_the_use_of_users() {
    let mut fixture = fixture(vec![grant("role", Type::Read, b"a", b"b")]);
    let read = |fixture: &Fixture, caller: &Caller| {
        kv_result(fixture.reader().range(caller, &super::range("a", ""))).map(drop)
    };
    let certificate = Caller::User(UserId { name: "user".into(), verified_at: None });
    for (actions, expected) in [
        (vec![add_role("other")], None),
        (vec![change_password("user")], Some(AuthError::OldRevision)),
        (vec![delete_user("user")], Some(AuthError::OldRevision)),
        (vec![add_user("user"), grant_role("user", "role")], Some(AuthError::OldRevision)),
        (vec![disable(), enable()], Some(AuthError::OldRevision)),
    ] {
        let [before, root] = ["user", "root"].map(|name| log_in(&fixture, name));
        let is_deletion = actions == [delete_user("user")];
        for (number, action) in actions.into_iter().enumerate() {
            let caller = if number == 0 { &root } else { &Caller::Node };
            fixture.apply_as(caller, vec![action]).remove(0).expect("a valid change");
        }
        assert_eq!(read(&fixture, &before), expected.map_or(Ok(()), |error| Err(error.into())));
        let denied = is_deletion.then_some(AuthError::PermissionDenied.into());
        assert_eq!(read(&fixture, &certificate).err(), denied);
    }
    // A node that lags verifies the token first, and learns of its end when it reads or applies.
    assert_eq!(AuthError::OldRevision.parts(), AuthError::InvalidToken.parts());
}

#[test]
fn the_first_token_secret_remains_until_users_are_disabled() {
    let mut fixture = fixture(vec![]);
    let secret = |text: &'static str| change(Change::TokenSecret(text.into()));
    let found = |fixture: &Fixture| fixture.reader().auth().token_secret().map(<[u8]>::to_vec);
    assert_eq!(found(&fixture), None);
    fixture.apply_as(&Caller::Node, vec![secret("one"), secret("two")]);
    assert_eq!(found(&fixture), Some(b"one".to_vec()));
    assert!(
        !format!("{:?}", fixture.reader().auth()).contains(r#""one""#),
        "debug output hides it"
    );
    let backup = read(fixture.reader().backup().expect("the store works"));
    assert!(!backup.windows(3).any(|window| window == b"one"));
    fixture.apply_as(&Caller::Node, vec![disable(), secret("three"), enable()]);
    assert_eq!(found(&fixture), None);
}

fn set_limits(user: &str, requests: Option<u32>) -> Action {
    let limits = requests.map(|requests| Limits { requests, watches: 0 });
    change(Change::SetLimits(SetLimitsRequest { user: user.into(), limits }))
}

#[test]
fn users_have_their_own_limits_or_the_default_and_root_has_none() {
    let mut fixture = fixture(vec![add_user("admin"), grant_role("admin", "root")]);
    let mut set = |user, requests| {
        let done = fixture.apply_as(&Caller::Node, vec![set_limits(user, requests)]).remove(0);
        let auth = fixture.reader().auth();
        let found = |name| auth.limits(name).map(|limits| limits.requests);
        done.map(|_| ["root", "admin", "user", "nobody"].map(found))
    };
    assert_eq!(set("", Some(5)), Ok([None, None, Some(5), None]));
    assert_eq!(set("user", Some(7)), Ok([None, None, Some(7), None]));
    assert_eq!(set("user", None), Ok([None, None, Some(5), None]));
    assert_eq!(set("", None), Ok([None; 4]));
    assert_eq!(denied(set("root", Some(1))), AuthError::InvalidChange);
    assert_eq!(denied(set("nobody", Some(1))), AuthError::UserNotFound);
}

#[test]
fn users_survive_crashes_snapshots_and_backups() {
    let limits = [set_limits("", Some(1)), set_limits("user", Some(2))];
    let grant = grant("role", Type::Write, b"a", b"\0");
    let mut fixture = fixture([&[grant][..], &limits].concat());
    fixture.apply_as(&Caller::Node, vec![change(Change::TokenSecret("one".into()))]);
    let no_password = AuthUserAddRequest {
        name: "certificate".into(),
        options: Some(UserAddOptions { no_password: true }),
        ..Default::default()
    };
    fixture.apply_as(&Caller::Node, vec![change(Change::AddUser(no_password))]);
    let (auth, hash) = (fixture.reader().auth(), fixture.reader().hash(None));
    let hash = hash.expect("the store works");
    assert_ne!(hash.auth, 0);
    fixture.crash();
    fixture.store().flush().expect("the store works");
    fixture.crash();
    assert_eq!(fixture.reader().auth(), auth);

    let snapshot = read(fixture.store().snapshot().expect("the store works"));
    let mut other = Fixture::new(lazy());
    let applied = fixture.store().applied();
    other.store().restore(applied, &mut &snapshot[..]).expect("a valid snapshot");
    assert_eq!(other.reader().auth(), auth);
    assert_eq!(other.reader().hash(None).expect("the store works"), hash);

    let backup = read(fixture.reader().backup().expect("the store works"));
    snapshot_status(&backup[..]).expect("a valid snapshot");
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("new");
    Store::restore_for_new_cluster(&path, &backup[..], RevisionBump::default()).expect("restored");
    let (_store, reader) = Store::open(&path, &lazy()).expect("the store opens");
    assert_eq!(*reader.auth(), auth.without_token_secret());
}

#[test]
fn users_and_roles_have_a_size_limit() {
    let mut fixture = Fixture::new(lazy());
    let name = |number: usize| format!("{number}{}", "x".repeat(1 << 20));
    let responses = fixture.apply((0..9).map(|number| add_user(&name(number))).collect());
    assert_eq!(responses.iter().filter(|response| response.is_ok()).count(), 7);
    assert_eq!(denied(responses[8].clone()), AuthError::TooLarge);
    fixture.apply(vec![delete_user(&name(0))]).remove(0).expect("deletions are always possible");
}

/// The rules of `authorize.rs`, stated for single keys: whether each key may be read or written.
struct Naive {
    permissions: Vec<(Type, Bytes, Bytes)>,
    /// The start of every range that requests and permissions can distinguish.
    keys: BTreeSet<Vec<u8>>,
}

fn contains(key: &[u8], range_end: &[u8], one: &[u8]) -> bool {
    match range_end {
        [] => one == key,
        [0] => one >= key,
        _ => one >= key && one < range_end,
    }
}

impl Naive {
    fn new(permissions: impl Iterator<Item = (Type, Bytes, Bytes)>) -> Self {
        let keys: [&[u8]; 11] =
            [b"a", b"b", b"c", b"ab", b"a\0", b"a\0b", b"\0", b"\xff", b"\xff\xff", b"ba", b"\0\0"];
        let next = keys.iter().map(|key| [key, &b"\0"[..]].concat());
        let keys = keys.iter().map(|key| key.to_vec()).chain(next).collect();
        Self { permissions: permissions.collect(), keys }
    }

    fn may(&self, wanted: Type, key: &[u8], range_end: &[u8]) -> bool {
        let permits = |one: &[u8]| {
            self.permissions.iter().any(|(kind, key, range_end)| {
                (*kind == wanted || *kind == Type::Readwrite) && contains(key, range_end, one)
            })
        };
        permits(key)
            && self.keys.iter().filter(|one| contains(key, range_end, one)).all(|one| permits(one))
    }

    fn may_put(&self, put: &PutRequest, lease_keys: &impl Fn(i64) -> Vec<Bytes>) -> bool {
        self.may(Type::Write, &put.key, b"")
            && (!put.prev_kv || self.may(Type::Read, &put.key, b""))
            && lease_keys(put.lease).iter().all(|key| self.may(Type::Write, key, b""))
    }

    fn may_txn(&self, txn: &TxnRequest, lease_keys: &impl Fn(i64) -> Vec<Bytes>) -> bool {
        txn.compare.iter().all(|it| self.may(Type::Read, &it.key, &it.range_end))
            && txn.success.iter().chain(&txn.failure).all(|it| match &it.request {
                Some(Request::RequestRange(it)) => self.may(Type::Read, &it.key, &it.range_end),
                Some(Request::RequestPut(it)) => self.may_put(it, lease_keys),
                Some(Request::RequestDeleteRange(it)) => {
                    self.may(Type::Write, &it.key, &it.range_end)
                        && (!it.prev_kv || self.may(Type::Read, &it.key, &it.range_end))
                }
                Some(Request::RequestTxn(it)) => self.may_txn(it, lease_keys),
                None => true,
            })
    }

    fn permits(&self, action: &Action, lease_keys: &impl Fn(i64) -> Vec<Bytes>) -> bool {
        match action {
            Action::Put(put) => self.may_put(put, lease_keys),
            Action::DeleteRange(it) => {
                self.may(Type::Write, &it.key, &it.range_end)
                    && (!it.prev_kv || self.may(Type::Read, &it.key, &it.range_end))
            }
            Action::Txn(txn) => self.may_txn(txn, lease_keys),
            Action::LeaseGrant(_) => true,
            Action::LeaseRevoke(revoke) => {
                lease_keys(revoke.id).iter().all(|key| self.may(Type::Write, key, b""))
            }
            _ => false,
        }
    }
}

fn permission() -> impl Strategy<Value = (Type, Bytes, Bytes)> {
    let kind = prop_oneof![Just(Type::Read), Just(Type::Write), Just(Type::Readwrite)];
    let range_end = prop_oneof![Just(Bytes::new()), Just(Bytes::from_static(b"\0")), key()];
    (kind, key(), range_end).prop_filter("a valid range", |(_, key, range_end)| {
        range_end[..] <= [0][..] || key < range_end
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Sends the requests of a user to one store, and those that the naive rules permit to another
    /// one without users. Both must give the same answers.
    #[test]
    #[ignore = "slow: tries many random cases"]
    fn a_user_can_do_exactly_what_the_naive_rules_permit(
        permissions in vec(permission(), 0..8),
        actions in vec((action(), range(), 0..4), 1..30),
    ) {
        // Spread the permissions over two roles. A role has one permission for the same keys.
        let granted: BTreeMap<_, _> = permissions.into_iter().enumerate().map(|(number, it)| {
            let (kind, key, range_end) = it;
            ((["role", "other"][number % 2], key, range_end), kind)
        }).collect();
        let grants = granted.iter().map(|((role, key, end), kind)| grant(role, *kind, key, end));
        let setup = [vec![add_role("other"), grant_role("user", "other")], grants.collect()];
        let mut fixture = fixture(setup.concat());
        let naive = Naive::new(granted.into_iter().map(|((_, key, end), kind)| (kind, key, end)));
        let [user, root] = ["user", "root"].map(|name| log_in(&fixture, name));
        let mut free = Fixture::new(eager());
        // Leases remember the index of their log entry.
        let nothing = || Action::Alarm(AlarmRequest::default());
        free.apply(vec![nothing(); fixture.log.len()]);
        for (action, range, by_root) in actions {
            if !is_valid(&action) {
                continue;
            }
            let keys = |id| lease_keys(free.reader(), id);
            let is_permitted = by_root == 0 || naive.permits(&action, &keys);
            let caller = if by_root == 0 { &root } else { &user };
            let response = fixture.apply_as(caller, vec![action.clone()]).remove(0);
            let expected = free.apply(vec![if is_permitted { action } else { nothing() }]).remove(0);
            if is_permitted {
                prop_assert_eq!(response, expected);
            } else {
                prop_assert_eq!(denied(response), AuthError::PermissionDenied);
            }

            let found = kv_result(fixture.reader().range(&user, &range));
            if naive.may(Type::Read, &range.key, &range.range_end) {
                prop_assert_eq!(found, kv_result(free.reader().range(ANYONE, &range)));
            } else {
                prop_assert_eq!(denied(found), AuthError::PermissionDenied);
            }
        }
        let [one, other] = [&fixture, &free].map(|it| kv_result(it.reader().hash(None)));
        prop_assert_eq!(one.map(|hash| (hash.hash, hash.leases)), other.map(|hash| (hash.hash, hash.leases)));
    }
}
