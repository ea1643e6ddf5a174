//! Cluster alarms, and the requests that they block.
//!
//! Alarms are replicated state: log entries raise and clear them, so every member accepts and
//! rejects the same commands. The code that raises an alarm, for example when the quota is
//! exceeded, is not here.

use std::collections::BTreeSet;
use std::sync::Arc;

use kontiki::NodeId;

use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, PutRequest, RequestOp, TxnRequest,
};
use crate::proto::kontiki::command::Action;
use crate::store::error::KvError;

/// Size that etcd's quota adds to the key and value of a put.
const PUT_BYTES: u64 = 256;
/// Size of a lease in etcd's quota.
const LEASE_BYTES: u64 = 64;

/// The active alarms, as pairs of alarm type and member id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct Alarms(Arc<BTreeSet<(i32, u64)>>);

impl Alarms {
    /// Returns all alarms, ordered by type and member.
    pub fn all(&self) -> Vec<AlarmMember> {
        self.of_type(AlarmType::None.into())
    }

    /// Returns the alarms of one type, or all alarms for [`AlarmType::None`].
    fn of_type(&self, kind: i32) -> Vec<AlarmMember> {
        let wanted = |(of, _): &&(i32, u64)| kind == AlarmType::None as i32 || *of == kind;
        self.0.iter().filter(wanted).map(|&(kind, member)| member_alarm(kind, member)).collect()
    }

    /// Lists, raises or clears alarms, and returns the alarms for the response. Requests to raise
    /// an alarm of no type change nothing.
    pub fn perform(&mut self, request: &AlarmRequest) -> Vec<AlarmMember> {
        let (kind, key) = (request.alarm(), (request.alarm, request.member_id));
        match request.action() {
            AlarmAction::Get => self.of_type(request.alarm),
            AlarmAction::Activate if kind == AlarmType::None => Vec::new(),
            AlarmAction::Activate => {
                Arc::make_mut(&mut self.0).insert(key);
                vec![member_alarm(key.0, key.1)]
            }
            AlarmAction::Deactivate => {
                let was_active = Arc::make_mut(&mut self.0).remove(&key);
                was_active.then(|| member_alarm(key.0, key.1)).into_iter().collect()
            }
        }
    }

    /// Drops the alarms of removed members, which can no longer resolve them.
    pub fn forget(&mut self, removed: &[NodeId]) {
        let is_removed = |member: u64| removed.iter().any(|id| id.get() == member);
        if self.0.iter().any(|(_, member)| is_removed(*member)) {
            Arc::make_mut(&mut self.0).retain(|(_, member)| !is_removed(*member));
        }
    }

    /// Returns an error if an active alarm blocks `action`.
    pub fn admit(&self, action: &Action) -> Result<(), KvError> {
        let is_active = |kind| self.0.iter().any(|(of, _)| *of == kind as i32);
        match action {
            _ if self.0.is_empty() => Ok(()),
            // These actions are needed to resolve the alarm.
            Action::Alarm(_) | Action::SetMember(_) | Action::LeaseCheckpoint(_) => Ok(()),
            Action::HashCheck(_) | Action::HashReport(_) => Ok(()),
            _ if is_active(AlarmType::Corrupt) => Err(KvError::CorruptCluster),
            _ if is_active(AlarmType::Nospace) && cost(action) > 0 => Err(KvError::NoSpace),
            _ => Ok(()),
        }
    }
}

impl FromIterator<AlarmMember> for Alarms {
    fn from_iter<I: IntoIterator<Item = AlarmMember>>(alarms: I) -> Self {
        let alarms = alarms.into_iter().map(|alarm| (alarm.alarm, alarm.member_id));
        Self(Arc::new(alarms.collect()))
    }
}

fn member_alarm(kind: i32, member_id: u64) -> AlarmMember {
    AlarmMember { member_id, alarm: kind }
}

/// Returns the number of bytes by which an action may grow the store, as etcd's quota counts them.
/// A transaction costs as much as its more expensive branch. Actions that store nothing cost 0.
pub fn cost(action: &Action) -> u64 {
    match action {
        Action::Put(request) => cost_of_put(request),
        Action::Txn(request) => cost_of_txn(request),
        Action::LeaseGrant(_) => LEASE_BYTES,
        Action::DeleteRange(_)
        | Action::Compact(_)
        | Action::LeaseRevoke(_)
        | Action::LeaseCheckpoint(_)
        | Action::Alarm(_)
        | Action::Auth(_)
        | Action::SetMember(_)
        | Action::HashCheck(_)
        | Action::HashReport(_) => 0,
    }
}

fn cost_of_put(request: &PutRequest) -> u64 {
    PUT_BYTES + request.key.len() as u64 + request.value.len() as u64
}

fn cost_of_txn(request: &TxnRequest) -> u64 {
    let branch = |operations: &[RequestOp]| -> u64 {
        let requests = operations.iter().filter_map(|operation| operation.request.as_ref());
        let cost = |request: &Request| match request {
            Request::RequestPut(put) => cost_of_put(put),
            Request::RequestTxn(nested) => cost_of_txn(nested),
            Request::RequestRange(_) | Request::RequestDeleteRange(_) => 0,
        };
        requests.map(cost).sum()
    };
    branch(&request.success).max(branch(&request.failure))
}
