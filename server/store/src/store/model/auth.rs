//! Users, roles and permissions.
//!
//! ```text
//!   user ──has──▶ roles ──permit──▶ reading and writing of key ranges
//! ```
//! They are replicated state, as are the checks: log entries name their [`Caller`], and every member
//! accepts or rejects them alike. Reads are checked against the state that they read.
//!
//! Each change of users and roles takes the next *auth revision*. Credentials are valid from the
//! revision at which they were set, so a token from an earlier revision is worthless: after a new
//! password, for a user who was deleted and created again, and after users were disabled.

mod caller;
mod change;
mod ranges;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::proto::authpb::Permission;
use crate::proto::authpb::permission::Type;
use crate::proto::kontiki::Limits;

use crate::store::error::AuthError;
pub use caller::{Caller, UserId};
pub use change::has_keys;
use ranges::{KeyRange, KeySet, covers, covers_all};

/// The name of the user and of the role that may do everything.
pub const ROOT: &str = "root";

/// All users and roles.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    is_enabled: bool,
    revision: u64,
    /// The revision at which users were last enabled.
    enabled_at: u64,
    /// Signs the tokens of this cluster. Empty until the first login.
    token_secret: Secret,
    users: BTreeMap<String, Arc<User>>,
    roles: BTreeMap<String, Arc<Role>>,
    /// The limits of the users that have none of their own.
    limits: Option<Limits>,
}

/// A user.
#[derive(Clone, Debug, PartialEq)]
pub struct User {
    /// The hash of the password. `None` if the user was created without one, and can only use a
    /// client certificate.
    password: Option<Secret>,
    roles: BTreeSet<String>,
    /// The auth revision at which the user was created or got the password.
    credentials_at: u64,
    limits: Option<Limits>,
}

/// A role. The key sets follow from the permissions.
#[derive(Clone, Debug, Default, PartialEq)]
struct Role {
    permissions: BTreeMap<(Bytes, Bytes), Type>,
    readable: KeySet,
    writable: KeySet,
}

/// Data that does not appear in debug output.
#[derive(Clone, Default, PartialEq)]
struct Secret(Bytes);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "(none)" } else { "(secret)" })
    }
}

impl Default for Auth {
    /// Returns the state of a new cluster: users are disabled, and there are none.
    fn default() -> Self {
        Self {
            is_enabled: false,
            revision: 1,
            enabled_at: 0,
            token_secret: Secret::default(),
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
            limits: None,
        }
    }
}

impl Auth {
    /// Returns true if requests need a user.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns the auth revision, which grows with every change of users and roles.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns true if a login at this auth revision belongs to a later state. Users must be enabled
    /// for a login, and enabling them takes no revision.
    pub fn is_behind(&self, verified_at: u64) -> bool {
        verified_at > self.revision || verified_at == self.revision && !self.is_enabled
    }

    /// Returns the secret that signs tokens, if there is one.
    pub fn token_secret(&self) -> Option<&[u8]> {
        Some(&self.token_secret.0[..]).filter(|secret| !secret.is_empty())
    }

    /// Returns the state without the token secret, for a backup: its reader must not be able to
    /// sign tokens.
    #[must_use]
    pub(in crate::store) fn without_token_secret(&self) -> Self {
        Self { token_secret: Secret::default(), ..self.clone() }
    }

    /// Returns the names of all users, in order.
    pub fn user_names(&self) -> impl ExactSizeIterator<Item = &String> {
        self.users.keys()
    }

    /// Returns the names of all roles, in order.
    pub fn role_names(&self) -> impl ExactSizeIterator<Item = &String> {
        self.roles.keys()
    }

    /// Returns all users, ordered by name.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values().map(|user| &**user)
    }

    /// Returns a user.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(|user| &**user)
    }

    /// Returns the permissions of a role, ordered by key.
    pub fn role(&self, name: &str) -> Option<Vec<Permission>> {
        let role = self.roles.get(name)?;
        if name == ROOT {
            let (key, range_end) = (Bytes::new(), Bytes::from_static(b"\0"));
            return Some(vec![Permission { perm_type: Type::Readwrite.into(), key, range_end }]);
        }
        Some(role.to_wire())
    }

    /// Returns the limits that apply to a user. Those with the role `root` have none.
    pub fn limits(&self, name: &str) -> Option<Limits> {
        let user = self.users.get(name).filter(|user| !user.roles.contains(ROOT))?;
        user.limits.or(self.limits)
    }

    /// Returns what the caller may do.
    ///
    /// # Errors
    /// Fails if users are enabled, and the caller is none of them or has outdated credentials.
    pub fn access(&self, caller: &Caller) -> Result<Access<'_>, AuthError> {
        let id = match caller {
            _ if !self.is_enabled => return Ok(Access::All),
            Caller::Node => return Ok(Access::All),
            Caller::Anonymous => return Err(AuthError::NoUserName),
            Caller::User(id) => id,
        };
        let user = self.users.get(&*id.name);
        let valid_from = user.map(|user| user.credentials_at.max(self.enabled_at));
        if id.verified_at.is_some_and(|at| valid_from.is_none_or(|from| at < from)) {
            return Err(AuthError::OldRevision);
        }
        let user = user.ok_or(AuthError::PermissionDenied)?;
        Ok(if user.roles.contains(ROOT) { Access::All } else { Access::Keys(self, user) })
    }
}

impl User {
    /// Returns the hash of the password, or `None` if the user cannot log in with one.
    pub fn password_hash(&self) -> Option<&str> {
        let password = self.password.as_ref()?;
        std::str::from_utf8(&password.0).ok().filter(|hash| !hash.is_empty())
    }

    /// Returns the names of the user's roles, in order.
    pub fn roles(&self) -> &BTreeSet<String> {
        &self.roles
    }
}

impl Role {
    fn new(permissions: BTreeMap<(Bytes, Bytes), Type>) -> Self {
        let keys = |other: Type| {
            let permits = |kind: &Type| *kind == other || *kind == Type::Readwrite;
            let granted = permissions.iter().filter(|(_, kind)| permits(kind));
            granted.map(|((key, range_end), _)| KeyRange::new(key, range_end)).collect()
        };
        let (readable, writable) = (keys(Type::Read), keys(Type::Write));
        Self { permissions, readable, writable }
    }
}

/// What a caller may do.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// Everything.
    All,
    /// Whatever the roles of this user permit.
    Keys(&'a Auth, &'a User),
}

impl Access<'_> {
    /// Checks that the caller may read the keys of a request.
    ///
    /// # Errors
    /// Fails if the permission for any of them is missing.
    pub fn check_read(&self, key: &[u8], range_end: &[u8]) -> Result<(), AuthError> {
        self.check(|role| &role.readable, key, range_end)
    }

    /// Checks that the caller may write the keys of a request.
    ///
    /// # Errors
    /// Fails if the permission for any of them is missing.
    pub fn check_write(&self, key: &[u8], range_end: &[u8]) -> Result<(), AuthError> {
        self.check(|role| &role.writable, key, range_end)
    }

    /// Checks that the caller may manage the cluster.
    ///
    /// # Errors
    /// Fails unless the caller has the role `root`.
    pub fn check_admin(&self) -> Result<(), AuthError> {
        match self {
            Self::All => Ok(()),
            Self::Keys(..) => Err(AuthError::PermissionDenied),
        }
    }

    /// Checks that the caller may read all keys of a sorted collection.
    pub(in crate::store) fn check_read_all<'k>(
        &self,
        first_from: impl Fn(&[u8]) -> Option<&'k [u8]>,
    ) -> Result<(), AuthError> {
        self.check_all(|role| &role.readable, first_from)
    }

    /// Checks that the caller may write all keys of a sorted collection.
    pub(in crate::store) fn check_write_all<'k>(
        &self,
        first_from: impl Fn(&[u8]) -> Option<&'k [u8]>,
    ) -> Result<(), AuthError> {
        self.check_all(|role| &role.writable, first_from)
    }

    /// Checks the permission for all keys of a sorted collection; see [`covers_all`].
    fn check_all<'k>(
        &self,
        keys: fn(&Role) -> &KeySet,
        first_from: impl Fn(&[u8]) -> Option<&'k [u8]>,
    ) -> Result<(), AuthError> {
        let Self::Keys(auth, user) = self else { return Ok(()) };
        let roles = user.roles.iter().filter_map(|name| auth.roles.get(name));
        let is_covered = covers_all(roles.map(|role| keys(role)), first_from);
        if is_covered { Ok(()) } else { Err(AuthError::PermissionDenied) }
    }

    fn check(
        &self,
        keys: fn(&Role) -> &KeySet,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), AuthError> {
        let Self::Keys(auth, user) = self else { return Ok(()) };
        let roles = user.roles.iter().filter_map(|name| auth.roles.get(name));
        if covers(roles.map(|role| keys(role)), key, range_end) {
            Ok(())
        } else {
            Err(AuthError::PermissionDenied)
        }
    }
}
