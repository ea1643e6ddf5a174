//! The requests as the audit log shows them: in the form of the JSON API, but only with the fields
//! that are listed here. Values and passwords must not be among them.

use std::fmt::Write;

use bytes::Bytes;
use serde_json::{Map, Value};

use crate::proto::authpb::Permission;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::request_op::Request as Operation;
use crate::proto::etcdserverpb::{
    AlarmRequest, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
    AuthRoleRevokePermissionRequest, AuthStatusRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest, AuthenticateRequest,
    CompactionRequest, Compare, DefragmentRequest, DeleteRangeRequest, DowngradeRequest,
    HashKvRequest, HashRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest, MemberAddRequest, MemberListRequest,
    MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest, PutRequest,
    RangeRequest, RequestOp, SnapshotRequest, StatusRequest, TxnRequest, WatchCreateRequest,
};
use crate::proto::kontiki::member_change::Change;
use crate::proto::kontiki::{
    ChangeMembersRequest, GetLimitsRequest, InspectRequest, Limits, MemberChange, NewAddress,
    NewMember, NewPriority, SetLimitsRequest, TransferLeadershipRequest,
};
use crate::proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use crate::proto::v3lockpb::{LockRequest, UnlockRequest};
use crate::store::only_reads;

/// A request to a service.
pub(crate) trait Audited: Shown + Sync {
    /// Returns true for requests that are only logged with `--audit-log-reads`, unless they are
    /// refused.
    fn is_read(&self) -> bool;
}

/// A request or a field of one.
pub(crate) trait Shown {
    /// Returns the readable form, or `None` for a default value.
    fn show(&self) -> Option<Value>;
}

/// Lists the fields to show, with their names in the JSON API where these differ.
macro_rules! fields {
    ($($message:ident { $($field:ident $(as $name:literal)?),* })*) => {$(
        impl Shown for $message {
            fn show(&self) -> Option<Value> {
                object([$((name!($field $($name)?), self.$field.show())),*])
            }
        }
    )*};
}

macro_rules! name {
    ($field:ident) => {
        stringify!($field)
    };
    ($field:ident $name:literal) => {
        $name
    };
}

/// Lists requests with their fields.
macro_rules! requests {
    (is_read: $is_read:literal, $($message:ident $fields:tt)*) => {
        fields! { $($message $fields)* }
        $(impl Audited for $message {
            fn is_read(&self) -> bool {
                $is_read
            }
        })*
    };
}

requests! {
    is_read: true,
    RangeRequest { key, range_end, revision }
    WatchCreateRequest { key, range_end, start_revision }
    LeaseKeepAliveRequest { id as "ID" }
    LeaseTimeToLiveRequest { id as "ID", keys }
    LeaseLeasesRequest {}
    LeaderRequest { name }
    MemberListRequest {}
    StatusRequest {}
    InspectRequest {}
    HashRequest {}
    HashKvRequest { revision }
    AuthStatusRequest {}
    AuthUserGetRequest { name }
    AuthUserListRequest {}
    AuthRoleGetRequest { role }
    AuthRoleListRequest {}
    GetLimitsRequest { user }
}

// Also the requests that change nothing, but that an administrator makes.
requests! {
    is_read: false,
    PutRequest { key, lease }
    DeleteRangeRequest { key, range_end }
    CompactionRequest { revision }
    LeaseGrantRequest { id as "ID", ttl as "TTL" }
    LeaseRevokeRequest { id as "ID" }
    LockRequest { name, lease }
    UnlockRequest { key }
    CampaignRequest { name, lease }
    ProclaimRequest { leader }
    ResignRequest { leader }
    MemberAddRequest { peer_ur_ls as "peerURLs", is_learner as "isLearner" }
    MemberRemoveRequest { id as "ID" }
    MemberUpdateRequest { id as "ID", peer_ur_ls as "peerURLs" }
    MemberPromoteRequest { id as "ID" }
    ChangeMembersRequest { changes, force }
    TransferLeadershipRequest { to }
    MoveLeaderRequest { target_id as "targetID" }
    DefragmentRequest {}
    SnapshotRequest {}
    DowngradeRequest { version }
    AuthenticateRequest { name }
    AuthEnableRequest {}
    AuthDisableRequest {}
    AuthUserAddRequest { name }
    AuthUserDeleteRequest { name }
    AuthUserChangePasswordRequest { name }
    AuthUserGrantRoleRequest { user, role }
    AuthUserRevokeRoleRequest { name, role }
    AuthRoleAddRequest { name }
    AuthRoleDeleteRequest { role }
    AuthRoleGrantPermissionRequest { name, perm }
    AuthRoleRevokePermissionRequest { role, key, range_end }
    SetLimitsRequest { user, limits }
}

fields! {
    TxnRequest { compare, success, failure }
    Compare { key, range_end }
    LeaderKey { name, key, lease }
    NewMember { id, peer_urls }
    NewAddress { id, peer_urls }
    NewPriority { id, priority }
    Limits { requests, watches }
}

impl Audited for TxnRequest {
    fn is_read(&self) -> bool {
        only_reads(self)
    }
}

impl Audited for AlarmRequest {
    fn is_read(&self) -> bool {
        self.action() == AlarmAction::Get
    }
}

impl Shown for AlarmRequest {
    fn show(&self) -> Option<Value> {
        let (action, alarm) = (self.action().as_str_name(), self.alarm().as_str_name());
        object([
            ("action", Some(action.into())),
            ("memberID", self.member_id.show()),
            ("alarm", Some(alarm.into())),
        ])
    }
}

impl Shown for Permission {
    fn show(&self) -> Option<Value> {
        object([
            ("permType", Some(self.perm_type().as_str_name().into())),
            ("key", self.key.show()),
            ("range_end", self.range_end.show()),
        ])
    }
}

impl Shown for RequestOp {
    fn show(&self) -> Option<Value> {
        object([match self.request.as_ref()? {
            Operation::RequestRange(range) => ("request_range", range.show()),
            Operation::RequestPut(put) => ("request_put", put.show()),
            Operation::RequestDeleteRange(delete) => ("request_delete_range", delete.show()),
            Operation::RequestTxn(txn) => ("request_txn", txn.show()),
        }])
    }
}

impl Shown for MemberChange {
    fn show(&self) -> Option<Value> {
        object([match self.change.as_ref()? {
            Change::AddVoter(member) => ("add_voter", member.show()),
            Change::AddLearner(member) => ("add_learner", member.show()),
            Change::Promote(id) => ("promote", id.show()),
            Change::Demote(id) => ("demote", id.show()),
            Change::Remove(id) => ("remove", id.show()),
            Change::SetAddress(address) => ("set_address", address.show()),
            Change::SetPriority(priority) => ("set_priority", priority.show()),
            Change::Cancel(cancel) => ("cancel", cancel.show()),
        }])
    }
}

fn object<const N: usize>(fields: [(&str, Option<Value>); N]) -> Option<Value> {
    let fields = fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let fields: Map<String, Value> = fields.collect();
    (!fields.is_empty()).then(|| fields.into())
}

impl Shown for Bytes {
    /// Returns readable text: `\xff` stands for a byte that is not part of a character, and `\\` for
    /// a backslash.
    fn show(&self) -> Option<Value> {
        let mut text = String::with_capacity(self.len());
        for chunk in self.utf8_chunks() {
            text.push_str(&chunk.valid().replace('\\', r"\\"));
            for byte in chunk.invalid() {
                // Ignore the error: a string accepts any text.
                let _ = write!(text, r"\x{byte:02x}");
            }
        }
        text.show()
    }
}

impl Shown for String {
    fn show(&self) -> Option<Value> {
        (!self.is_empty()).then(|| self.as_str().into())
    }
}

impl Shown for bool {
    fn show(&self) -> Option<Value> {
        self.then_some(Value::Bool(true))
    }
}

impl<T: Shown> Shown for Option<T> {
    fn show(&self) -> Option<Value> {
        self.as_ref().and_then(T::show)
    }
}

impl<T: Shown> Shown for Vec<T> {
    fn show(&self) -> Option<Value> {
        let all: Vec<Value> = self.iter().filter_map(T::show).collect();
        (!all.is_empty()).then(|| all.into())
    }
}

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Shown for $number {
            /// Returns text, because many JSON programs round large numbers.
            fn show(&self) -> Option<Value> {
                (*self != 0).then(|| self.to_string().into())
            }
        }
    )*};
}

numbers! { u32 i64 u64 }

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn put(key: &'static [u8]) -> PutRequest {
        PutRequest { key: key.into(), value: "secret".into(), lease: 7, ..PutRequest::default() }
    }

    #[test]
    fn shows_keys_as_readable_text() {
        for (key, expected) in [
            (&b"app/gr\xc3\xbc\xc3\x9fe"[..], "app/grüße"),
            (b"\0\xff\x80a\\xff\xc3", r"\xff\x80a\\xff\xc3"),
        ] {
            let shown = put(key).show().expect("fields");
            assert_eq!(
                shown["key"].as_str().map(|key| key.trim_start_matches('\0')),
                Some(expected)
            );
        }
    }

    #[test]
    fn shows_all_keys_of_a_transaction_and_no_value() {
        let op = |request| RequestOp { request: Some(request) };
        let inner = TxnRequest {
            success: vec![op(Operation::RequestPut(put(b"d")))],
            ..Default::default()
        };
        let range_end = Bytes::from("c");
        let delete = DeleteRangeRequest { key: "b".into(), range_end, prev_kv: true };
        let txn = TxnRequest {
            compare: vec![Compare { key: "a".into(), ..Compare::default() }],
            success: vec![op(Operation::RequestDeleteRange(delete))],
            failure: vec![op(Operation::RequestTxn(inner))],
        };
        assert!(!txn.is_read());
        let expected = json!({
            "compare": [{"key": "a"}],
            "success": [{"request_delete_range": {"key": "b", "range_end": "c"}}],
            "failure": [{"request_txn": {"success": [{"request_put": {"key": "d", "lease": "7"}}]}}],
        });
        assert_eq!(txn.show(), Some(expected));
        assert!(TxnRequest::default().is_read());
    }
}
