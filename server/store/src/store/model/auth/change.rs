//! Changes of users and roles, with the rules of etcd. A rejected change has no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::{Auth, ROOT, Role, Secret, User};
use crate::proto::authpb::Permission;
use crate::proto::authpb::permission::Type;
use crate::proto::etcdserverpb::AuthUserAddRequest;
use crate::proto::kontiki::SetLimitsRequest;
use crate::proto::kontiki::auth_change::Change;
use crate::store::error::AuthError;

/// The maximum size of all users and roles. They are written with every flush.
pub(super) const BYTES_MAX: usize = 8 << 20;

impl Auth {
    /// Returns the state after a change.
    ///
    /// # Errors
    /// Fails if the change is invalid, or if users and roles would take too much space.
    pub fn changed(&self, change: Change) -> Result<Self, AuthError> {
        let mut next = self.clone();
        next.perform(change)?;
        match next.encoded_len() {
            bytes if bytes > BYTES_MAX && bytes > self.encoded_len() => Err(AuthError::TooLarge),
            _ => Ok(next),
        }
    }

    fn perform(&mut self, change: Change) -> Result<(), AuthError> {
        match change {
            Change::Enable(_) => return self.enable(),
            Change::Disable(_) if !self.is_enabled => return Ok(()),
            Change::Disable(_) => (self.is_enabled, self.token_secret) = (false, Secret::default()),
            Change::TokenSecret(secret) => {
                if self.is_enabled && self.token_secret.0.is_empty() {
                    self.token_secret = Secret(secret);
                }
                return Ok(());
            }
            Change::AddUser(request) => self.add_user(request)?,
            Change::DeleteUser(request) => {
                self.protect(request.name == ROOT)?;
                self.users.remove(&request.name).ok_or(AuthError::UserNotFound)?;
            }
            Change::ChangePassword(request) => {
                let credentials_at = self.revision + 1;
                let user = self.user_mut(&request.name)?;
                let password = user.password.as_mut().ok_or(AuthError::WithoutPassword)?;
                *password = Secret(request.hashed_password.into());
                user.credentials_at = credentials_at;
            }
            Change::GrantRole(request) => {
                let has_role = request.role == ROOT || self.roles.contains_key(&request.role);
                let user = self.user_mut(&request.user)?;
                if !has_role {
                    return Err(AuthError::RoleNotFound);
                }
                if !user.roles.insert(request.role) {
                    return Ok(());
                }
            }
            Change::RevokeRole(request) => {
                self.protect(request.name == ROOT && request.role == ROOT)?;
                if !self.user_mut(&request.name)?.roles.remove(&request.role) {
                    return Err(AuthError::RoleNotGranted);
                }
            }
            Change::AddRole(request) if request.name.is_empty() => {
                return Err(AuthError::NoRoleName);
            }
            Change::AddRole(request) if self.roles.contains_key(&request.name) => {
                return Err(AuthError::RoleExists);
            }
            Change::AddRole(request) => drop(self.roles.insert(request.name, Arc::default())),
            Change::DeleteRole(request) => {
                self.protect(request.role == ROOT)?;
                self.roles.remove(&request.role).ok_or(AuthError::RoleNotFound)?;
                for user in
                    self.users.values_mut().filter(|user| user.roles.contains(&request.role))
                {
                    Arc::make_mut(user).roles.remove(&request.role);
                }
            }
            Change::GrantPermission(request) => {
                let (keys, kind) = permission(request.perm.ok_or(AuthError::PermissionNotGiven)?)?;
                self.change_permissions(&request.name, |permissions| {
                    permissions.insert(keys, kind);
                    Ok(())
                })?;
            }
            Change::SetLimits(request) => self.set_limits(request)?,
            Change::RevokePermission(request) => {
                let keys = (request.key, request.range_end);
                self.change_permissions(&request.role, |permissions| {
                    permissions.remove(&keys).map(drop).ok_or(AuthError::PermissionNotGranted)
                })?;
            }
        }
        self.revision += 1;
        Ok(())
    }

    /// Sets the limits of a user or of all others. They would have no effect on `root`.
    fn set_limits(&mut self, request: SetLimitsRequest) -> Result<(), AuthError> {
        match &*request.user {
            "" => self.limits = request.limits,
            ROOT => return Err(AuthError::InvalidChange),
            name => self.user_mut(name)?.limits = request.limits,
        }
        Ok(())
    }

    /// Enables users. Requires a user who can disable them again.
    fn enable(&mut self) -> Result<(), AuthError> {
        if !self.is_enabled {
            let root = self.users.get(ROOT).ok_or(AuthError::NoRootUser)?;
            if !root.roles.contains(ROOT) {
                return Err(AuthError::NoRootRole);
            }
            (self.is_enabled, self.enabled_at) = (true, self.revision);
        }
        Ok(())
    }

    /// Rejects a change that would lock out `root`.
    fn protect(&self, is_of_root: bool) -> Result<(), AuthError> {
        if self.is_enabled && is_of_root { Err(AuthError::InvalidChange) } else { Ok(()) }
    }

    fn add_user(&mut self, request: AuthUserAddRequest) -> Result<(), AuthError> {
        if request.name.is_empty() {
            return Err(AuthError::NoUserName);
        }
        if self.users.contains_key(&request.name) {
            return Err(AuthError::UserExists);
        }
        let has_password = !request.options.is_some_and(|options| options.no_password);
        let user = User {
            password: has_password.then(|| Secret(request.hashed_password.into())),
            roles: BTreeSet::new(),
            credentials_at: self.revision + 1,
            limits: None,
        };
        self.users.insert(request.name, Arc::new(user));
        Ok(())
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, AuthError> {
        self.users.get_mut(name).map(Arc::make_mut).ok_or(AuthError::UserNotFound)
    }

    fn change_permissions(
        &mut self,
        role: &str,
        change: impl FnOnce(&mut BTreeMap<(Bytes, Bytes), Type>) -> Result<(), AuthError>,
    ) -> Result<(), AuthError> {
        let role = self.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
        let mut permissions = role.permissions.clone();
        change(&mut permissions)?;
        *role = Arc::new(Role::new(permissions));
        Ok(())
    }
}

/// Checks a permission, and splits it into its keys and its type.
pub(super) fn permission(permission: Permission) -> Result<((Bytes, Bytes), Type), AuthError> {
    if !has_keys(&permission) {
        return Err(AuthError::InvalidChange);
    }
    let Permission { perm_type, key, range_end } = permission;
    let kind = Type::try_from(perm_type).map_err(|_| AuthError::InvalidChange)?;
    Ok(((key, range_end), kind))
}

/// Returns true if the range of a permission is valid.
pub fn has_keys(Permission { key, range_end, .. }: &Permission) -> bool {
    !key.is_empty() && (range_end[..] <= [0][..] || key < range_end)
}
