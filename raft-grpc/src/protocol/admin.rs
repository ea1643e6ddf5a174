//! Converts forwarded membership changes and leadership transfers, and their replies, to and from
//! protobuf.
//!
//! A set of changes is decoded as a whole or not at all. An unknown kind of change, a missing
//! member, or more than 4,096 changes make the message invalid. A transfer to node 0 means that the
//! leader chooses the target.

use kontiki_core::{
    AdminOutcome, AdminRequest, Change, ChangeSet, Incarnation, Message, NewMember, NodeId,
    RequestId,
};

use super::fields::{DecodeError, index, requests};
use super::proto::{self, change::Kind};

/// The maximum number of changes in one set. A group has at most 1024 members.
const CHANGES_MAX: usize = 4096;
/// The size that is counted for a change without its text. More than its size on the wire.
const CHANGE_BYTES: usize = 48;

/// Returns the size of `operation` as counted by all size limits: at least its size on the wire.
pub(crate) fn size_bytes(operation: &AdminRequest) -> usize {
    let text = |change: &Change| match change {
        Change::AddVoter(new) | Change::AddLearner(new) => new.address.len(),
        Change::SetAddress(_, text) | Change::SetMetadata(_, text) => text.len(),
        _ => 0,
    };
    match operation {
        AdminRequest::Change(set) => set.changes.iter().map(|it| CHANGE_BYTES + text(it)).sum(),
        AdminRequest::Transfer(_) => 0,
    }
}

pub(crate) fn encode(session: u64, request: RequestId, operation: AdminRequest) -> proto::Admin {
    use proto::admin::Operation;
    let operation = match operation {
        AdminRequest::Change(set) => Operation::Change(encode_set(set)),
        AdminRequest::Transfer(to) => Operation::Transfer(to.map_or(0, NodeId::get)),
    };
    proto::Admin { request: request.0, session, operation: Some(operation) }
}

pub(crate) fn encode_set(ChangeSet { changes, expected, force }: ChangeSet) -> proto::ChangeSet {
    let changes = changes.into_iter().map(encode_change).collect();
    proto::ChangeSet { changes, expected: expected.map(|index| index.0), force }
}

fn encode_change(change: Change) -> proto::Change {
    let (kind, member, text, number) = match change {
        Change::AddVoter(new) => (Kind::AddVoter, Some(new.id), new.address, 0),
        Change::AddLearner(new) => (Kind::AddLearner, Some(new.id), new.address, 0),
        Change::Promote(id) => (Kind::Promote, Some(id), String::new(), 0),
        Change::Demote(id) => (Kind::Demote, Some(id), String::new(), 0),
        Change::Remove(id) => (Kind::Remove, Some(id), String::new(), 0),
        Change::SetAddress(id, address) => (Kind::SetAddress, Some(id), address, 0),
        Change::SetPriority(id, priority) => {
            (Kind::SetPriority, Some(id), String::new(), priority.into())
        }
        Change::SetMetadata(id, metadata) => (Kind::SetMetadata, Some(id), metadata, 0),
        Change::SetIncarnation(id, incarnation) => {
            (Kind::SetIncarnation, Some(id), String::new(), incarnation.get())
        }
        Change::Cancel => (Kind::Cancel, None, String::new(), 0),
    };
    proto::Change { kind: kind.into(), member: member.map_or(0, NodeId::get), text, number }
}

pub(crate) fn decode(wire: proto::Admin) -> Result<Message, DecodeError> {
    use proto::admin::Operation;
    let operation = match wire.operation.ok_or(DecodeError::Missing("admin.operation"))? {
        Operation::Change(set) => AdminRequest::Change(decode_set(set)?),
        Operation::Transfer(to) => AdminRequest::Transfer(NodeId::new(to)),
    };
    let request = requests("admin.request", wire.request, 1)?.first;
    Ok(Message::Admin { session: wire.session, request, operation })
}

pub(crate) fn decode_set(set: proto::ChangeSet) -> Result<ChangeSet, DecodeError> {
    if set.changes.len() > CHANGES_MAX {
        let (value, rule) = (set.changes.len() as u64, "more changes than a set can have");
        return Err(DecodeError::Invalid { field: "admin.change.changes", value, rule });
    }
    let changes = set.changes.into_iter().map(decode_change).collect::<Option<_>>();
    let changes = changes.ok_or(DecodeError::Missing("admin.change.changes"))?;
    let expected = set.expected.map(|it| index("admin.change.expected", it)).transpose()?;
    Ok(ChangeSet { changes, expected, force: set.force })
}

/// Returns `None` if the kind is unknown, or if a field that it requires is missing.
fn decode_change(wire: proto::Change) -> Option<Change> {
    let proto::Change { kind, member, text, number } = wire;
    let id = NodeId::new(member);
    let new = |address| Some(NewMember { id: id?, address });
    Some(match Kind::try_from(kind).ok()? {
        Kind::Unspecified => return None,
        Kind::AddVoter => Change::AddVoter(new(text)?),
        Kind::AddLearner => Change::AddLearner(new(text)?),
        Kind::Promote => Change::Promote(id?),
        Kind::Demote => Change::Demote(id?),
        Kind::Remove => Change::Remove(id?),
        Kind::SetAddress => Change::SetAddress(id?, text),
        Kind::SetPriority => Change::SetPriority(id?, number.try_into().ok()?),
        Kind::SetMetadata => Change::SetMetadata(id?, text),
        Kind::SetIncarnation => Change::SetIncarnation(id?, Incarnation::new(number)?),
        Kind::Cancel => Change::Cancel,
    })
}

pub(crate) fn encode_reply(request: RequestId, outcome: AdminOutcome) -> proto::AdminReply {
    use proto::admin_reply::Outcome;
    let outcome = match outcome {
        AdminOutcome::Changed(index) => Outcome::Changed(index.0),
        AdminOutcome::Transferred(leader) => Outcome::Transferred(leader.get()),
        AdminOutcome::Unknown => Outcome::Unknown(proto::Unknown {}),
    };
    proto::AdminReply { request: request.0, outcome: Some(outcome) }
}

pub(crate) fn decode_reply(wire: proto::AdminReply) -> Result<Message, DecodeError> {
    use proto::admin_reply::Outcome;
    let outcome = match wire.outcome.ok_or(DecodeError::Missing("admin_reply.outcome"))? {
        Outcome::Changed(at) => AdminOutcome::Changed(index("admin_reply.changed", at)?),
        Outcome::Transferred(leader) => {
            let missing = DecodeError::Missing("admin_reply.transferred");
            AdminOutcome::Transferred(NodeId::new(leader).ok_or(missing)?)
        }
        Outcome::Unknown(_) => AdminOutcome::Unknown,
    };
    let request = requests("admin_reply.request", wire.request, 1)?.first;
    Ok(Message::AdminReply { request, outcome })
}
