//! Errors of users, roles and permissions.

use tonic::Code;

/// The request was rejected because of users, roles or permissions. Codes and messages are those of
/// etcd, if it has the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.parts().1)]
pub enum AuthError {
    /// The request has no credentials, or the name of the new user is empty.
    NoUserName,
    /// The user may not do this.
    PermissionDenied,
    /// The token has ended since it was verified. Clients see this as an invalid token, so that the
    /// answer is the same from a node that lags and from one that does not.
    OldRevision,
    /// The token is malformed, expired or revoked.
    InvalidToken,
    /// Wrong user name or password.
    WrongPassword,
    /// The user was created without a password and cannot get one. etcd accepts the new password, but
    /// refuses it at the login.
    WithoutPassword,
    /// Users are disabled.
    NotEnabled,
    /// Users cannot be enabled without a user `root`.
    NoRootUser,
    /// Users cannot be enabled while `root` does not have the role `root`.
    NoRootRole,
    /// The new user exists already.
    UserExists,
    /// The user does not exist.
    UserNotFound,
    /// The name of the new role is empty.
    NoRoleName,
    /// The new role exists already.
    RoleExists,
    /// The role does not exist.
    RoleNotFound,
    /// The user does not have the role to revoke.
    RoleNotGranted,
    /// The request contains no permission.
    PermissionNotGiven,
    /// The role does not have the permission to revoke.
    PermissionNotGranted,
    /// The change would lock out `root`, or the key range or password hash is invalid.
    InvalidChange,
    /// The users and roles take too much space.
    TooLarge,
    /// The user has reached a limit.
    TooManyRequests,
}

impl AuthError {
    /// Returns the gRPC status code and message.
    pub(in crate::store) fn parts(self) -> (Code, &'static str) {
        use Code::{
            FailedPrecondition, InvalidArgument, PermissionDenied, ResourceExhausted,
            Unauthenticated,
        };
        match self {
            Self::NoUserName => (InvalidArgument, "etcdserver: user name is empty"),
            Self::PermissionDenied => (PermissionDenied, "etcdserver: permission denied"),
            Self::OldRevision | Self::InvalidToken => {
                (Unauthenticated, "etcdserver: invalid auth token")
            }
            Self::WrongPassword => {
                (InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
            }
            Self::WithoutPassword => (
                FailedPrecondition,
                "etcdserver: the user was created without a password; delete and create it again",
            ),
            Self::NotEnabled => (FailedPrecondition, "etcdserver: authentication is not enabled"),
            Self::NoRootUser => (FailedPrecondition, "etcdserver: root user does not exist"),
            Self::NoRootRole => {
                (FailedPrecondition, "etcdserver: root user does not have root role")
            }
            Self::UserExists => (FailedPrecondition, "etcdserver: user name already exists"),
            Self::UserNotFound => (FailedPrecondition, "etcdserver: user name not found"),
            Self::NoRoleName => (InvalidArgument, "etcdserver: role name is empty"),
            Self::RoleExists => (FailedPrecondition, "etcdserver: role name already exists"),
            Self::RoleNotFound => (FailedPrecondition, "etcdserver: role name not found"),
            Self::RoleNotGranted => {
                (FailedPrecondition, "etcdserver: role is not granted to the user")
            }
            Self::PermissionNotGiven => (InvalidArgument, "etcdserver: permission not given"),
            Self::PermissionNotGranted => {
                (FailedPrecondition, "etcdserver: permission is not granted to the role")
            }
            Self::InvalidChange => (InvalidArgument, "etcdserver: invalid auth management"),
            Self::TooLarge => {
                (ResourceExhausted, "etcdserver: too many users, roles and permissions")
            }
            Self::TooManyRequests => (ResourceExhausted, "etcdserver: too many requests"),
        }
    }
}
