//! The Admin service: operations that etcd's API does not have.

use tonic::{Request, Response, Status};

use super::Api;
use super::admin_wire::from_wire;
use super::cluster::member_id;
use crate::admin::inspected;
use crate::proto::kontiki::admin_server::Admin;
use crate::proto::kontiki::auth_change::Change;
use crate::proto::kontiki::{
    ChangeMembersRequest, ChangeMembersResponse, GetLimitsRequest, GetLimitsResponse,
    InspectRequest, InspectResponse, SetLimitsRequest, SetLimitsResponse,
    TransferLeadershipRequest, TransferLeadershipResponse,
};

impl Admin for Api {
    async fn change_members(
        &self,
        request: Request<ChangeMembersRequest>,
    ) -> Result<Response<ChangeMembersResponse>, Status> {
        self.admin(&request).await?;
        let members = self.node.membership().current().membership;
        let set = from_wire(request.into_inner(), &members)?;
        let index = self.backend.change_members(set).await?.0;
        Ok(Response::new(ChangeMembersResponse { index }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        self.admin(&request).await?;
        let to = match request.into_inner().to {
            0 => None,
            to => Some(member_id(to)?),
        };
        let leader = self.transfer(to).await?;
        Ok(Response::new(TransferLeadershipResponse { leader }))
    }

    async fn set_limits(
        &self,
        request: Request<SetLimitsRequest>,
    ) -> Result<Response<SetLimitsResponse>, Status> {
        self.perform(request, Change::SetLimits).await?;
        Ok(Response::new(SetLimitsResponse {}))
    }

    async fn get_limits(
        &self,
        request: Request<GetLimitsRequest>,
    ) -> Result<Response<GetLimitsResponse>, Status> {
        let caller = self.caller(&request).await?;
        let user = request.into_inner().user;
        self.linearizable().await?;
        let auth = self.reader.auth();
        let access = auth.access(&caller)?;
        if caller.user_name() != Some(&user) {
            access.check_admin()?;
        }
        Ok(Response::new(GetLimitsResponse { limits: auth.limits(&user) }))
    }

    async fn inspect(
        &self,
        request: Request<InspectRequest>,
    ) -> Result<Response<InspectResponse>, Status> {
        self.require_user(&request).await?;
        let mut node =
            inspected(&kontiki::internal::admin::describe(self.cluster_id, &self.node.status()));
        let alarms = self.reader.alarms();
        for member in &mut node.members {
            let said = self.reader.members().get(&member.id).cloned().unwrap_or_default();
            let own = alarms.iter().filter(|alarm| alarm.member_id == member.id);
            member.name = said.name;
            member.client_urls = said.client_urls;
            member.alarms = own.map(|alarm| alarm.alarm().as_str_name().to_owned()).collect();
        }
        Ok(Response::new(node))
    }
}
