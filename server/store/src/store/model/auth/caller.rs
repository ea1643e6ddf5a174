//! The origin of a request.

use std::sync::Arc;

use crate::proto::kontiki::Caller as Wire;

/// The origin of a request, as far as it is known. It decides what the request may do while users
/// are enabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Caller {
    /// A client without credentials.
    #[default]
    Anonymous,
    /// A client with a user name.
    User(UserId),
    /// A node itself, for example to revoke an expired lease. It may do everything.
    Node,
}

/// A user whose credentials were verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserId {
    /// The name of the user, who may have been deleted since.
    pub name: Arc<str>,
    /// The auth revision at which the password was verified. `None` for a client certificate, which
    /// is valid independently of passwords.
    pub verified_at: Option<u64>,
}

impl Caller {
    /// Returns the user name, if there is one.
    pub fn user_name(&self) -> Option<&str> {
        match self {
            Self::User(user) => Some(&user.name),
            Self::Anonymous | Self::Node => None,
        }
    }

    /// Encodes the caller for a log entry.
    pub(in crate::store) fn encode(&self) -> Option<Wire> {
        match self {
            Self::Anonymous => None,
            Self::User(UserId { name, verified_at }) => Some(Wire {
                user: name.as_ref().to_owned(),
                verified_at: verified_at.unwrap_or(0),
                is_node: false,
            }),
            Self::Node => Some(Wire { is_node: true, ..Wire::default() }),
        }
    }

    /// Decodes the caller in a log entry.
    pub(in crate::store) fn decode(wire: Option<Wire>) -> Self {
        match wire {
            Some(Wire { is_node: true, .. }) => Self::Node,
            Some(Wire { user, verified_at, .. }) if !user.is_empty() => {
                let verified_at = Some(verified_at).filter(|at| *at > 0);
                Self::User(UserId { name: user.into(), verified_at })
            }
            Some(_) | None => Self::Anonymous,
        }
    }
}
