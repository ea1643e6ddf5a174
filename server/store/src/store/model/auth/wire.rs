//! The encoding of users and roles on disk and in snapshots.

use std::sync::Arc;

use prost::Message;

use super::change::permission;
use super::{Auth, Role, Secret, User};
use crate::checksum::crc32c;
use crate::proto::authpb::{Permission, Role as RoleWire};
use crate::proto::kontiki::{AuthState, User as UserWire};
use crate::store::error::StoreError;

impl Auth {
    /// Returns true if there have never been users or roles.
    pub(in crate::store) fn is_initial(&self) -> bool {
        *self == Self::default()
    }

    /// Encodes the state. Returns `None` for the initial one.
    pub(in crate::store) fn encode(&self) -> Option<AuthState> {
        if self.is_initial() {
            return None;
        }
        let users = self.users.iter().map(|(name, user)| UserWire {
            name: name.clone(),
            password: user.password.as_ref().map(|hash| hash.0.clone()),
            roles: user.roles.iter().cloned().collect(),
            credentials_at: user.credentials_at,
            limits: user.limits,
        });
        let roles = self.roles.iter().map(|(name, role)| RoleWire {
            name: name.clone().into(),
            key_permission: role.to_wire(),
        });
        Some(AuthState {
            enabled: self.is_enabled,
            revision: self.revision,
            enabled_at: self.enabled_at,
            token_secret: self.token_secret.0.clone(),
            users: users.collect(),
            roles: roles.collect(),
            limits: self.limits,
        })
    }

    pub(in crate::store) fn decode(state: Option<AuthState>) -> Result<Self, StoreError> {
        let Some(state) = state else { return Ok(Self::default()) };
        let invalid = || StoreError::Corrupt("invalid users or roles");
        let user = |user: UserWire| {
            let decoded = User {
                password: user.password.map(Secret),
                roles: user.roles.into_iter().collect(),
                credentials_at: user.credentials_at,
                limits: user.limits,
            };
            (user.name, Arc::new(decoded))
        };
        let role = |role: RoleWire| {
            let permissions = role.key_permission.into_iter().map(permission);
            let permissions = permissions.collect::<Result<_, _>>().map_err(|_| invalid())?;
            let name = String::from_utf8(role.name.into()).map_err(|_| invalid())?;
            Ok((name, Arc::new(Role::new(permissions))))
        };
        Ok(Self {
            is_enabled: state.enabled,
            revision: state.revision,
            enabled_at: state.enabled_at,
            token_secret: Secret(state.token_secret),
            users: state.users.into_iter().map(user).collect(),
            roles: state.roles.into_iter().map(role).collect::<Result<_, StoreError>>()?,
            limits: state.limits,
        })
    }

    /// Returns the size on disk.
    pub(super) fn encoded_len(&self) -> usize {
        self.encode().map_or(0, |state| state.encoded_len())
    }

    /// Returns a checksum, or 0 for the initial state.
    pub(in crate::store) fn hash(&self) -> u32 {
        self.encode().map_or(0, |state| crc32c(&state.encode_to_vec()))
    }
}

impl Role {
    /// Returns the permissions, ordered by key.
    pub(super) fn to_wire(&self) -> Vec<Permission> {
        let permission = |((key, range_end), kind): (&(_, _), &_)| Permission {
            perm_type: i32::from(*kind),
            key: bytes::Bytes::clone(key),
            range_end: bytes::Bytes::clone(range_end),
        };
        self.permissions.iter().map(permission).collect()
    }
}
