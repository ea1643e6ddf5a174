//! The Auth service.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tonic::{Request, Response, Status};

use super::{Client, passwords};
use crate::proto::etcdserverpb::auth_server::Auth;
use crate::proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
    AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, ResponseHeader,
};
use crate::proto::kontiki::AuthChange;
use crate::proto::kontiki::auth_change::Change;
use crate::proto::kontiki::command::Action;
use crate::server::api::Api;
use crate::server::api::kv::run_read;
use crate::server::api::large::respond;
use crate::server::node::backend::mismatch;
use crate::server::observe::audit::Audited;
use crate::store::{Answer, AuthError, Caller};

impl Auth for Api {
    async fn auth_enable(
        &self,
        request: Request<AuthEnableRequest>,
    ) -> Result<Response<AuthEnableResponse>, Status> {
        let header = self.perform(request, Change::Enable).await?;
        Ok(Response::new(AuthEnableResponse { header }))
    }

    async fn auth_disable(
        &self,
        request: Request<AuthDisableRequest>,
    ) -> Result<Response<AuthDisableResponse>, Status> {
        let header = self.perform(request, Change::Disable).await?;
        Ok(Response::new(AuthDisableResponse { header }))
    }

    async fn user_delete(
        &self,
        request: Request<AuthUserDeleteRequest>,
    ) -> Result<Response<AuthUserDeleteResponse>, Status> {
        let header = self.perform(request, Change::DeleteUser).await?;
        Ok(Response::new(AuthUserDeleteResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<AuthUserGrantRoleRequest>,
    ) -> Result<Response<AuthUserGrantRoleResponse>, Status> {
        let header = self.perform(request, Change::GrantRole).await?;
        Ok(Response::new(AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<AuthUserRevokeRoleRequest>,
    ) -> Result<Response<AuthUserRevokeRoleResponse>, Status> {
        let header = self.perform(request, Change::RevokeRole).await?;
        Ok(Response::new(AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(
        &self,
        request: Request<AuthRoleAddRequest>,
    ) -> Result<Response<AuthRoleAddResponse>, Status> {
        let header = self.perform(request, Change::AddRole).await?;
        Ok(Response::new(AuthRoleAddResponse { header }))
    }

    async fn role_delete(
        &self,
        request: Request<AuthRoleDeleteRequest>,
    ) -> Result<Response<AuthRoleDeleteResponse>, Status> {
        let header = self.perform(request, Change::DeleteRole).await?;
        Ok(Response::new(AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<AuthRoleGrantPermissionResponse>, Status> {
        let header = self.perform(request, Change::GrantPermission).await?;
        Ok(Response::new(AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<AuthRoleRevokePermissionResponse>, Status> {
        let header = self.perform(request, Change::RevokePermission).await?;
        Ok(Response::new(AuthRoleRevokePermissionResponse { header }))
    }

    async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        self.caller(&request).await?;
        self.linearizable().await?;
        let (header, auth) = (self.newest_header(), self.reader.auth());
        let (enabled, auth_revision) = (auth.is_enabled(), auth.revision());
        Ok(Response::new(AuthStatusResponse { header, enabled, auth_revision }))
    }

    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        Client::of(&request).audit(request.get_ref());
        let AuthenticateRequest { name, password } = request.into_inner();
        let token = self.log_in(&name, password).await?;
        let header = self.newest_header();
        Ok(Response::new(AuthenticateResponse { header, token }))
    }

    async fn user_add(
        &self,
        request: Request<AuthUserAddRequest>,
    ) -> Result<Response<AuthUserAddResponse>, Status> {
        let caller = self.admin(&request).await?;
        let mut request = request.into_inner();
        let has_password = !request.options.is_some_and(|options| options.no_password);
        let password = std::mem::take(&mut request.password);
        request.hashed_password = match has_password {
            true => hashed(password, &request.hashed_password).await?,
            false => String::new(),
        };
        let header = self.change(&caller, Change::AddUser(request)).await?;
        Ok(Response::new(AuthUserAddResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<AuthUserChangePasswordRequest>,
    ) -> Result<Response<AuthUserChangePasswordResponse>, Status> {
        let caller = self.admin(&request).await?;
        let mut request = request.into_inner();
        let password = std::mem::take(&mut request.password);
        request.hashed_password = hashed(password, &request.hashed_password).await?;
        let header = self.change(&caller, Change::ChangePassword(request)).await?;
        Ok(Response::new(AuthUserChangePasswordResponse { header }))
    }

    /// Returns the roles of a user. Users may see their own.
    async fn user_get(
        &self,
        request: Request<AuthUserGetRequest>,
    ) -> Result<Response<AuthUserGetResponse>, Status> {
        let caller = self.caller(&request).await?;
        let name = request.into_inner().name;
        self.linearizable().await?;
        let auth = self.reader.auth();
        let access = auth.access(&caller)?;
        if caller.user_name() != Some(&name) {
            access.check_admin()?;
        }
        let roles = copy(move || Some(auth.user(&name)?.roles().iter().cloned().collect())).await?;
        let roles = roles.ok_or(AuthError::UserNotFound)?;
        Ok(respond(AuthUserGetResponse { header: self.newest_header(), roles }))
    }

    async fn user_list(
        &self,
        request: Request<AuthUserListRequest>,
    ) -> Result<Response<AuthUserListResponse>, Status> {
        let caller = self.caller(&request).await?;
        self.linearizable().await?;
        let auth = self.reader.auth();
        auth.access(&caller)?.check_admin()?;
        let users = copy(move || auth.user_names().cloned().collect()).await?;
        Ok(respond(AuthUserListResponse { header: self.newest_header(), users }))
    }

    /// Returns the permissions of a role. Users may see those of their own roles.
    async fn role_get(
        &self,
        request: Request<AuthRoleGetRequest>,
    ) -> Result<Response<AuthRoleGetResponse>, Status> {
        let caller = self.caller(&request).await?;
        let name = request.into_inner().role;
        self.linearizable().await?;
        let auth = self.reader.auth();
        let access = auth.access(&caller)?;
        let user = caller.user_name().and_then(|name| auth.user(name));
        if !user.is_some_and(|user| user.roles().contains(&name)) {
            access.check_admin()?;
        }
        let perm = copy(move || auth.role(&name)).await?.ok_or(AuthError::RoleNotFound)?;
        let header = self.newest_header();
        Ok(respond(AuthRoleGetResponse { header, perm }))
    }

    async fn role_list(
        &self,
        request: Request<AuthRoleListRequest>,
    ) -> Result<Response<AuthRoleListResponse>, Status> {
        let caller = self.caller(&request).await?;
        self.linearizable().await?;
        let auth = self.reader.auth();
        auth.access(&caller)?.check_admin()?;
        let roles = copy(move || auth.role_names().cloned().collect()).await?;
        Ok(respond(AuthRoleListResponse { header: self.newest_header(), roles }))
    }
}

impl Api {
    /// Performs a request that only changes the replicated state.
    pub(crate) async fn perform<T: Audited>(
        &self,
        request: Request<T>,
        change: fn(T) -> Change,
    ) -> Result<Option<ResponseHeader>, Status> {
        let caller = self.caller(&request).await?;
        self.change(&caller, change(request.into_inner())).await
    }

    async fn change(
        &self,
        caller: &Caller,
        change: Change,
    ) -> Result<Option<ResponseHeader>, Status> {
        let change = AuthChange { change: Some(change) };
        match self.propose(caller, Action::Auth(change)).await? {
            Answer::Auth(revision) => Ok(self.header(revision)),
            other => Err(mismatch(&other)),
        }
    }
}

/// Copies a list on a blocking thread, because users and roles can take megabytes.
async fn copy<T: Send + 'static>(list: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    run_read(move || Ok::<_, Status>(list())).await
}

/// Returns the hash of a new password, or the given one, which is in Base64 as in etcd. Without
/// both, the result is empty, and the user cannot log in with a password.
async fn hashed(password: String, given: &str) -> Result<String, Status> {
    if !password.is_empty() {
        return passwords::hash(password).await;
    }
    let hash = STANDARD.decode(given).ok().and_then(|hash| String::from_utf8(hash).ok());
    let hash = hash.filter(|hash| hash.is_empty() || passwords::is_hash(hash));
    hash.ok_or_else(|| AuthError::InvalidChange.into())
}
