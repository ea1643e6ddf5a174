//! Applies log entries to the store.
//!
//! Applying an entry must be deterministic: the result depends only on the entries before it, never
//! on clocks, settings or the local machine. Otherwise the members would diverge.

use std::sync::Arc;

use bytes::Bytes;
use kontiki::machine::{Entry, Payload};
use kontiki::{Index, NodeId};
use prost::Message;

use super::leasing;
use super::txn::Plan;
use super::view::StateView;
use super::write::{Writer, check_put, header};
use crate::proto::etcdserverpb::{
    AlarmRequest, AlarmResponse, CompactionRequest, CompactionResponse, DeleteRangeResponse,
    LeaseGrantResponse, LeaseRevokeResponse, PutRequest, PutResponse, TxnRequest, TxnResponse,
};
use crate::proto::kontiki::command::Action;
use crate::proto::kontiki::{Command, HashReport, NodeCommand, SetMember, SkipRevisions};
use crate::store::error::{Failure, KvError, StoreError};
use crate::store::model::auth::Caller;
use crate::store::state::State;

/// The result of a command. Response headers contain only the revision.
pub type Response = Result<Answer, KvError>;

/// The response to a successful command.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// Response to a put.
    Put(PutResponse),
    /// Response to a range deletion.
    DeleteRange(DeleteRangeResponse),
    /// Response to a transaction.
    Txn(TxnResponse),
    /// Response to a compaction, or to skipping revisions. The compacted versions may still be on disk.
    Compact(CompactionResponse),
    /// Response to a lease grant.
    LeaseGrant(LeaseGrantResponse),
    /// The id of the revoked lease, and the response.
    LeaseRevoke(i64, LeaseRevokeResponse),
    /// The ids in a lease checkpoint. Some of these leases may no longer exist.
    LeaseCheckpoint(Vec<i64>),
    /// Response to an alarm request.
    Alarm(AlarmResponse),
    /// Users or roles were changed. Contains the revision of the store, which stays the same.
    Auth(i64),
    /// A member's published attributes were stored.
    SetMember,
    /// The state that the members compare.
    HashCheck(StateView),
    /// The hash of a member.
    HashReport(HashReport),
}

impl Answer {
    /// Returns the ids of the leases that the command may have created, changed or removed. Puts
    /// and deletions change only the keys attached to a lease, not the lease.
    pub fn leases(&self) -> &[i64] {
        match self {
            Self::LeaseGrant(granted) => std::slice::from_ref(&granted.id),
            Self::LeaseRevoke(id, _) => std::slice::from_ref(id),
            Self::LeaseCheckpoint(ids) => ids,
            Self::Put(_) | Self::DeleteRange(_) | Self::Txn(_) => &[],
            Self::Compact(_) | Self::Alarm(_) | Self::Auth(_) | Self::SetMember => &[],
            Self::HashCheck(_) | Self::HashReport(_) => &[],
        }
    }
}

/// Encodes a command for the log.
pub fn encode(caller: &Caller, action: Action) -> Bytes {
    Command { action: Some(action), caller: caller.encode() }.encode_to_vec().into()
}

/// Returns true if the entry is empty, or a put that reads no old value, which may be large.
pub(in crate::store) fn is_plain_put_or_empty(entry: &Entry) -> bool {
    /// The first byte of a put: its protobuf tag. Other commands are not worth decoding.
    const PUT: u8 = 1 << 3 | 2;
    match &entry.payload {
        Payload::Empty => true,
        Payload::Command(bytes) if bytes.first() == Some(&PUT) => matches!(
            Command::decode(bytes.clone()).map(|command| command.action),
            Ok(Some(Action::Put(PutRequest { prev_kv: false, ignore_value: false, .. })))
        ),
        Payload::Command(_) | Payload::Membership(_) => false,
    }
}

/// Applies one entry, and returns the response if the entry is a command.
pub(in crate::store) fn apply(
    state: &mut State,
    entry: &Entry,
) -> Result<Option<Response>, StoreError> {
    let expected = Index(state.mark.applied.0 + 1);
    if entry.index != expected {
        return Err(StoreError::OutOfOrder { expected, found: entry.index });
    }
    state.mark.applied = entry.index;
    let bytes = match &entry.payload {
        Payload::Command(bytes) => bytes,
        Payload::Membership(membership) => {
            forget_members(state, membership.removed());
            return Ok(None);
        }
        Payload::Empty => return Ok(None),
    };
    match perform(state, entry, bytes) {
        Ok(answer) => Ok(Some(Ok(answer))),
        Err(Failure::Refused(error)) => Ok(Some(Err(error))),
        Err(Failure::Store(error)) => Err(error),
    }
}

fn perform(state: &mut State, entry: &Entry, bytes: &Bytes) -> Result<Answer, Failure> {
    let command = Command::decode(bytes.clone()).map_err(|_| KvError::NotCapable)?;
    if is_of_later_release(&command, bytes) {
        // The members that know the command execute it, so this one must not continue without it.
        tracing::error!(index = entry.index.0, "the log has a command of a later release");
        return Err(StoreError::UnknownFormat.into());
    }
    let Some(action) = command.action else { return perform_for_node(state, bytes) };
    state.mark.alarms.admit(&action)?;
    state.authorize(&Caller::decode(command.caller), &action)?;
    match action {
        Action::Put(request) => put(state, request, bytes.len()).map(Answer::Put),
        Action::DeleteRange(request) => {
            if request.key.is_empty() {
                return Err(KvError::EmptyKey.into());
            }
            let response = Writer::new(state, bytes.len()).delete_range(&request)?;
            Ok(Answer::DeleteRange(response))
        }
        Action::Txn(request) => txn(state, request, bytes.len()).map(Answer::Txn),
        Action::Compact(request) => compact(state, &request).map(Answer::Compact),
        Action::LeaseGrant(request) => {
            Ok(leasing::grant(state, &request, entry.index).map(Answer::LeaseGrant)?)
        }
        Action::LeaseRevoke(request) => {
            let response = leasing::revoke(state, &request, entry.term, bytes.len())?;
            Ok(Answer::LeaseRevoke(request.id, response))
        }
        Action::LeaseCheckpoint(request) => {
            Ok(leasing::checkpoint(state, &request, entry.term).map(Answer::LeaseCheckpoint)?)
        }
        Action::Alarm(request) => Ok(Answer::Alarm(alarm(state, &request))),
        Action::Auth(change) => {
            let change = change.change.ok_or(KvError::NotCapable)?;
            state.mark.auth = Arc::new(state.mark.auth.changed(change)?);
            Ok(Answer::Auth(state.mark.revision))
        }
        Action::SetMember(member) => {
            set_member(state, member);
            Ok(Answer::SetMember)
        }
        Action::HashCheck(_) => Ok(Answer::HashCheck(StateView::new(state))),
        Action::HashReport(report) => Ok(Answer::HashReport(report)),
    }
}

/// Returns whether an entry has no known action, but fields that decoding has dropped.
fn is_of_later_release(command: &Command, bytes: &Bytes) -> bool {
    let is_unknown = match &command.action {
        None => NodeCommand::decode(bytes.clone()).is_ok_and(|own| own == NodeCommand::default()),
        Some(Action::Auth(auth)) => auth.change.is_none(),
        Some(_) => false,
    };
    is_unknown && command.encoded_len() < bytes.len()
}

/// Applies a [`NodeCommand`]. Neither alarms nor permissions hold it back.
fn perform_for_node(state: &mut State, bytes: &Bytes) -> Result<Answer, Failure> {
    let command = NodeCommand::decode(bytes.clone()).map_err(|_| KvError::NotCapable)?;
    let skip = command.skip_revisions.ok_or(KvError::NotCapable)?;
    Ok(Answer::Compact(skip_revisions(state, skip)))
}

fn put(state: &mut State, request: PutRequest, len: usize) -> Result<PutResponse, Failure> {
    check_put(state, &request)?;
    Ok(Writer::new(state, len).put(request)?)
}

fn txn(state: &mut State, request: TxnRequest, len: usize) -> Result<TxnResponse, Failure> {
    let plan = Plan::new(state, request)?;
    plan.check(state)?;
    let mut response = plan.perform(&mut Writer::new(state, len))?;
    response.header = header(state.mark.revision);
    Ok(response)
}

fn compact(state: &mut State, request: &CompactionRequest) -> Result<CompactionResponse, Failure> {
    if request.revision <= state.mark.compacted {
        return Err(KvError::Compacted.into());
    }
    if request.revision > state.mark.revision {
        return Err(KvError::FutureRevision.into());
    }
    state.mark.compacted = request.revision;
    Ok(CompactionResponse { header: header(state.mark.revision) })
}

fn skip_revisions(state: &mut State, skip: SkipRevisions) -> CompactionResponse {
    if state.mark.revision < skip.below.min(skip.to) {
        state.mark.revision = skip.to;
        if skip.compacts {
            state.mark.compacted = skip.to;
        }
    }
    CompactionResponse { header: header(state.mark.revision) }
}

fn alarm(state: &mut State, request: &AlarmRequest) -> AlarmResponse {
    let alarms = state.mark.alarms.perform(request);
    AlarmResponse { header: header(state.mark.revision), alarms }
}

fn set_member(state: &mut State, member: SetMember) {
    let mut members = (*state.mark.members).clone();
    members.insert(member.id, member);
    state.mark.members = Arc::new(members);
}

/// Drops the published attributes and the alarms of removed members.
fn forget_members(state: &mut State, removed: &[NodeId]) {
    state.mark.alarms.forget(removed);
    if removed.iter().any(|id| state.mark.members.contains_key(&id.get())) {
        let mut members = (*state.mark.members).clone();
        for id in removed {
            members.remove(&id.get());
        }
        state.mark.members = Arc::new(members);
    }
}
