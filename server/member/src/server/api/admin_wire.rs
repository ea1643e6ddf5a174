//! Conversion of membership changes to and from the messages of `kontiki.Admin`.

use kontiki::kontiki_core::{Change, ChangeSet, Index, Membership, NewMember, NodeId};
use tonic::Status;

use super::cluster::{check_unused, member_id, new_id, parse_urls};
use crate::config::UrlList;
use crate::proto::kontiki::member_change::Change as Wire;
use crate::proto::kontiki::{
    ChangeMembersRequest, MemberChange, NewAddress, NewMember as WireMember, NewPriority,
};

/// Converts a message to a set of changes, and validates it against the members known to this node.
pub(crate) fn from_wire(
    request: ChangeMembersRequest,
    members: &Membership,
) -> Result<ChangeSet, Status> {
    let changes = request.changes.into_iter().map(|change| change_from_wire(change, members));
    let changes = changes.collect::<Result<Vec<_>, _>>()?;
    if changes.is_empty() {
        return Err(Status::invalid_argument("etcdserver: the request contains no changes"));
    }
    Ok(ChangeSet { changes, expected: request.expected.map(Index), force: request.force })
}

fn change_from_wire(change: MemberChange, members: &Membership) -> Result<Change, Status> {
    let nothing = || Status::invalid_argument("etcdserver: unknown kind of change");
    let new = |new: WireMember| {
        let urls = parse_urls(&new.peer_urls)?;
        check_unused(members, None, &urls)?;
        let id = NodeId::new(new.id).unwrap_or_else(|| new_id(members));
        Ok::<_, Status>(NewMember { id, address: UrlList(urls).to_string() })
    };
    Ok(match change.change.ok_or_else(nothing)? {
        Wire::AddVoter(member) => Change::AddVoter(new(member)?),
        Wire::AddLearner(member) => Change::AddLearner(new(member)?),
        Wire::Promote(id) => Change::Promote(member_id(id)?),
        Wire::Demote(id) => Change::Demote(member_id(id)?),
        Wire::Remove(id) => Change::Remove(member_id(id)?),
        Wire::SetAddress(NewAddress { id, peer_urls }) => {
            let (id, urls) = (member_id(id)?, parse_urls(&peer_urls)?);
            check_unused(members, Some(id), &urls)?;
            Change::SetAddress(id, UrlList(urls).to_string())
        }
        Wire::SetPriority(NewPriority { id, priority }) => {
            let too_high = |_| Status::invalid_argument("etcdserver: the maximum priority is 255");
            Change::SetPriority(member_id(id)?, priority.try_into().map_err(too_high)?)
        }
        Wire::Cancel(_) => Change::Cancel,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_every_change() {
        let id = |id| NodeId::new(id).expect("not zero");
        let members = Membership::founded([(id(1), "http://a:1")]).expect("a voter");
        let new = |number, address: &str| NewMember { id: id(number), address: address.to_owned() };
        let urls = |urls: &[&str]| urls.iter().map(|&url| url.to_owned()).collect();
        let pairs = [
            (
                Wire::AddVoter(WireMember {
                    id: 2,
                    peer_urls: urls(&["http://b:1", "http://c:1"]),
                }),
                Change::AddVoter(new(2, "http://b:1,http://c:1")),
            ),
            (
                Wire::AddLearner(WireMember { id: 3, peer_urls: urls(&["http://d:1"]) }),
                Change::AddLearner(new(3, "http://d:1")),
            ),
            (Wire::Promote(4), Change::Promote(id(4))),
            (Wire::Demote(5), Change::Demote(id(5))),
            (Wire::Remove(6), Change::Remove(id(6))),
            (
                Wire::SetAddress(NewAddress { id: 1, peer_urls: urls(&["http://a:2"]) }),
                Change::SetAddress(id(1), "http://a:2".to_owned()),
            ),
            (
                Wire::SetPriority(NewPriority { id: 1, priority: 255 }),
                Change::SetPriority(id(1), 255),
            ),
            (Wire::Cancel(true), Change::Cancel),
        ];
        let (wire, changes): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
        let wire = wire.into_iter().map(|change| MemberChange { change: Some(change) }).collect();
        let request = ChangeMembersRequest { changes: wire, expected: Some(7), force: true };
        let set = ChangeSet { changes, expected: Some(Index(7)), force: true };
        assert_eq!(from_wire(request, &members).expect("valid changes"), set);
    }

    #[test]
    fn rejects_invalid_changes() {
        let id = NodeId::new(1).expect("not zero");
        let members = Membership::founded([(id, "http://a:1")]).expect("a voter");
        let urls = |url: &str| vec![url.to_owned()];
        for (change, expected) in [
            (None, "unknown kind"),
            (Some(Wire::Remove(0)), "member not found"),
            (Some(Wire::AddVoter(WireMember { id: 0, peer_urls: vec![] })), "URLs are invalid"),
            (Some(Wire::AddVoter(WireMember { id: 0, peer_urls: urls("http://a:1") })), "already"),
            (Some(Wire::SetPriority(NewPriority { id: 1, priority: 256 })), "maximum priority"),
        ] {
            let changes = vec![MemberChange { change }];
            let request = ChangeMembersRequest { changes, ..ChangeMembersRequest::default() };
            let status = from_wire(request, &members).expect_err("an invalid change");
            assert!(status.message().contains(expected), "{status}");
        }
        from_wire(ChangeMembersRequest::default(), &members).expect_err("an empty request");
    }
}
