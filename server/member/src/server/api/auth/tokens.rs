//! Tokens of users, and the cache of those that were verified.
//!
//! Times are seconds since 1970 on the [clock of the cluster](crate::server::node::clock).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;

use super::jwt::Jwt;
use super::simple;
use crate::config::AuthToken;
use crate::store::{Auth, Caller, UserId};

/// The number of tokens after which the older ones are forgotten, and are verified again.
const KNOWN_MAX: usize = 8 << 10;
/// The interval in seconds for checking whether key files have changed.
const REFRESH_INTERVAL: u64 = 1;

/// Issues and verifies tokens.
pub(super) struct Tokens {
    kind: Kind,
    known: RwLock<Known>,
    refreshed_at: AtomicU64,
}

enum Kind {
    /// Tokens that expire when they are not used for this time.
    Simple(Duration),
    Jwt(Jwt),
}

/// Verified tokens, in two generations. When the newer one is full, the older one is dropped.
#[derive(Default)]
struct Known {
    newer: HashMap<Box<str>, Session>,
    older: HashMap<Box<str>, Session>,
}

/// A verified token.
struct Session {
    user: UserId,
    expires_at: AtomicU64,
}

/// The reason for rejecting a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejected {
    /// The token is malformed, expired or revoked, or has a wrong signature.
    Invalid,
    /// The token belongs to a state of users that this node does not have yet.
    FromTheFuture,
}

impl Tokens {
    /// Creates the tokens. `idle_max` is the time after which a simple token expires without use.
    ///
    /// # Errors
    /// Fails with a message if the keys for JSON Web Tokens cannot be read.
    pub fn new(kind: &AuthToken, idle_max: Duration) -> Result<Self, String> {
        let kind = match kind {
            AuthToken::Simple => Kind::Simple(idle_max),
            AuthToken::Jwt(options) => Kind::Jwt(Jwt::new(options.clone())?),
        };
        Ok(Self { kind, known: RwLock::default(), refreshed_at: AtomicU64::new(0) })
    }

    /// Returns true if the replicated secret signs the tokens of users.
    pub fn need_secret(&self) -> bool {
        matches!(self.kind, Kind::Simple(_))
    }

    /// Returns a token for a user, or `None` if this node cannot issue tokens.
    pub fn issue(&self, user: &UserId, secret: &[u8], cluster_id: u64, now: u64) -> Option<String> {
        match &self.kind {
            Kind::Simple(_) => Some(simple::issue(user, secret, cluster_id, now)),
            Kind::Jwt(jwt) => {
                jwt.refresh();
                jwt.issue(user, now)
            }
        }
    }

    /// Returns the user of a valid token.
    pub fn verify(
        &self,
        token: &str,
        auth: &Auth,
        cluster_id: u64,
        now: u64,
    ) -> Result<UserId, Rejected> {
        self.refresh(now);
        let user = match self.find(token, now) {
            Some(user) => user,
            None => {
                let (user, expires_at) = match &self.kind {
                    Kind::Simple(idle_max) => {
                        let (user, issued_at) = simple::verify(token, auth, cluster_id)?;
                        (user, issued_at.saturating_add(idle_max.as_secs()))
                    }
                    Kind::Jwt(jwt) => jwt.verify(token, now).ok_or(Rejected::Invalid)?,
                };
                if expires_at < now {
                    return Err(Rejected::Invalid);
                }
                self.remember(token, user.clone(), expires_at);
                user
            }
        };
        if user.verified_at.is_some_and(|at| auth.is_behind(at)) {
            return Err(Rejected::FromTheFuture);
        }
        // The user may have been deleted, or got another password.
        let is_valid = auth.access(&Caller::User(user.clone())).is_ok();
        if is_valid { Ok(user) } else { Err(Rejected::Invalid) }
    }

    /// Forgets the verified tokens if their keys have changed.
    fn refresh(&self, now: u64) {
        let Kind::Jwt(jwt) = &self.kind else { return };
        let refreshed_at = self.refreshed_at.load(Ordering::Relaxed);
        if now.abs_diff(refreshed_at) >= REFRESH_INTERVAL {
            self.refreshed_at.store(now, Ordering::Relaxed);
            if jwt.refresh() {
                *self.known.write() = Known::default();
            }
        }
    }

    /// Returns the user of a known token. Each use prolongs the life of a simple token.
    fn find(&self, token: &str, now: u64) -> Option<UserId> {
        let known = self.known.read();
        let session = known.newer.get(token).or_else(|| known.older.get(token))?;
        let expires_at = session.expires_at.load(Ordering::Relaxed);
        if expires_at < now {
            return None;
        }
        if let Kind::Simple(idle_max) = self.kind {
            let later = now.saturating_add(idle_max.as_secs());
            // Avoid needless writes to memory that other CPUs read.
            if later != expires_at {
                session.expires_at.store(later, Ordering::Relaxed);
            }
        }
        Some(session.user.clone())
    }

    fn remember(&self, token: &str, user: UserId, expires_at: u64) {
        let mut known = self.known.write();
        if known.newer.len() >= KNOWN_MAX {
            known.older = std::mem::take(&mut known.newer);
        }
        known.newer.insert(token.into(), Session { user, expires_at: AtomicU64::new(expires_at) });
    }
}
