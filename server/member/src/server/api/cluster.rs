//! The Cluster service: listing and changing the members.
//!
//! The members are those of the Raft log ([`Membership`]). The store adds the attributes that
//! members publish: their names and client URLs.

use kontiki::kontiki_core::{
    Change, Member as RaftMember, MemberState, Membership, NewMember, NodeId,
};
use tonic::{Request, Response, Status};

use super::Api;
use crate::admin::peer_urls;
use crate::config::{HttpUrl, UrlList};
use crate::proto::etcdserverpb::cluster_server::Cluster;
use crate::proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use crate::server::node::refusal;

impl Api {
    fn members(&self) -> Vec<Member> {
        let membership = self.node.membership().current().membership;
        membership.members().iter().map(|member| self.member(member)).collect()
    }

    fn member(&self, member: &RaftMember) -> Member {
        let attributes = self.reader.members().get(&member.id.get()).cloned().unwrap_or_default();
        Member {
            id: member.id.get(),
            name: attributes.name,
            peer_ur_ls: if member.address.is_empty() {
                attributes.peer_urls // The log is from a version that stored no addresses in it.
            } else {
                peer_urls(&member.address)
            },
            client_ur_ls: attributes.client_urls,
            is_learner: matches!(member.state, MemberState::Learner { .. }),
        }
    }
}

impl Cluster for Api {
    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        if request.get_ref().linearizable {
            self.linearizable().await?;
        }
        self.require_user(&request).await?;
        // Responses of this service have no revision.
        let header = self.header(0);
        Ok(Response::new(MemberListResponse { header, members: self.members() }))
    }

    /// Adds a member. A new voter joins as a learner and is promoted when it has caught up, so that
    /// adding it never costs the cluster its quorum.
    async fn member_add(
        &self,
        request: Request<MemberAddRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        self.admin(&request).await?;
        let MemberAddRequest { peer_ur_ls, is_learner } = request.into_inner();
        let urls = parse_urls(&peer_ur_ls)?;
        let id = self
            .edit(|members| {
                check_unused(members, None, &urls)?;
                let id = new_id(members);
                let new = NewMember { id, address: UrlList(urls.clone()).to_string() };
                let add = if is_learner { Change::AddLearner } else { Change::AddVoter };
                Ok((vec![add(new)], id))
            })
            .await?;
        let members = self.members();
        let member = members.iter().find(|member| member.id == id.get()).cloned();
        Ok(Response::new(MemberAddResponse { header: self.header(0), member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        self.admin(&request).await?;
        let id = member_id(request.into_inner().id)?;
        self.edit(|_| Ok((vec![Change::Remove(id)], ()))).await?;
        let mut members = self.members();
        // A node that has removed itself may never receive the new configuration.
        members.retain(|member| member.id != id.get());
        Ok(Response::new(MemberRemoveResponse { header: self.header(0), members }))
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        self.admin(&request).await?;
        let MemberUpdateRequest { id, peer_ur_ls } = request.into_inner();
        let (id, urls) = (member_id(id)?, parse_urls(&peer_ur_ls)?);
        self.edit(|members| {
            check_unused(members, Some(id), &urls)?;
            Ok((vec![Change::SetAddress(id, UrlList(urls.clone()).to_string())], ()))
        })
        .await?;
        let (header, members) = (self.header(0), self.members());
        Ok(Response::new(MemberUpdateResponse { header, members }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        self.admin(&request).await?;
        let id = member_id(request.into_inner().id)?;
        self.edit(|_| Ok((vec![Change::Promote(id)], ()))).await?;
        let (header, members) = (self.header(0), self.members());
        Ok(Response::new(MemberPromoteResponse { header, members }))
    }
}

/// Parses a member id, which is never zero.
pub(crate) fn member_id(id: u64) -> Result<NodeId, Status> {
    NodeId::new(id).ok_or_else(|| Status::not_found("etcdserver: member not found"))
}

/// Parses peer URLs. There must be at least one, without duplicates, and other members must be able
/// to connect to them.
pub(crate) fn parse_urls(texts: &[String]) -> Result<Vec<HttpUrl>, Status> {
    let urls: Result<Vec<HttpUrl>, _> = texts.iter().map(|text| text.parse()).collect();
    let mut urls = urls.map_err(|_| refusal::bad_urls())?;
    urls.sort_unstable();
    let is_doubled = urls.windows(2).any(|pair| pair[0] == pair[1]);
    let is_unreachable = |url: &HttpUrl| url.is_unspecified() || url.port() == 0;
    if urls.is_empty() || is_doubled || urls.iter().any(is_unreachable) {
        return Err(refusal::bad_urls());
    }
    Ok(urls)
}

/// Checks that no other member uses any of these URLs.
pub(crate) fn check_unused(
    members: &Membership,
    own: Option<NodeId>,
    urls: &[HttpUrl],
) -> Result<(), Status> {
    let has = |member: &RaftMember| {
        let taken: UrlList = member.address.parse().unwrap_or_else(|_| UrlList(Vec::new()));
        taken.0.iter().any(|url| urls.contains(url))
    };
    match members.members().iter().find(|member| Some(member.id) != own && has(member)) {
        Some(_) => Err(Status::failed_precondition("etcdserver: Peer URLs already exists")),
        None => Ok(()),
    }
}

/// Returns a random id that no current or former member has.
pub(crate) fn new_id(members: &Membership) -> NodeId {
    loop {
        let id = NodeId::new(rand::random());
        let is_unused = |id: &NodeId| members.member(*id).is_none() && !members.was_removed(*id);
        if let Some(id) = id.filter(is_unused) {
            return id;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|&text| text.to_owned()).collect()
    }

    #[test]
    fn rejects_missing_malformed_duplicate_and_unroutable_urls() {
        let urls = parse_urls(&texts(&["http://b:1", "http://a:1"])).expect("URLs");
        assert_eq!(UrlList(urls).to_string(), "http://a:1,http://b:1");
        let bad: [&[&str]; 6] = [
            &[],
            &["a:1"],
            &["ftp://a:1"],
            &["http://a:1", "http://a:1"],
            &[""],
            &["http://0.0.0.0:1"],
        ];
        for urls in bad {
            let status = parse_urls(&texts(urls)).expect_err("invalid URLs");
            assert_eq!(status.message(), "etcdserver: given member URLs are invalid", "{urls:?}");
        }
    }

    #[test]
    fn rejects_urls_of_other_members() {
        let id = |id| NodeId::new(id).expect("not zero");
        let members = [(id(1), "http://a:1,http://a:2"), (id(2), "http://b:1")];
        let members = Membership::founded(members).expect("voters");
        let check = |own, url: &str| check_unused(&members, own, &[url.parse().expect("a URL")]);
        assert!(check(None, "http://c:1").is_ok());
        assert!(check(Some(id(1)), "http://a:2").is_ok());
        for (own, url) in [(None, "http://a:2"), (Some(id(2)), "http://a:1")] {
            let status = check(own, url).expect_err("the URL is in use");
            assert_eq!(status.message(), "etcdserver: Peer URLs already exists");
        }
    }
}
