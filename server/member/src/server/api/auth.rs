//! Users: login, tokens, and the Auth service.
//!
//! ```text
//!   Authenticate ─▶ passwords ─▶ token ─▶ client
//!   request with a token or a client certificate ─▶ Api::caller ─▶ Caller ─▶ store
//! ```
//! This module finds out who calls. What a caller may do is decided by the [store](crate::store),
//! in the state that the request reads or changes.

mod jwt;
mod login;
mod passwords;
mod service;
mod simple;
mod throttle;
mod tokens;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::Api;
use crate::proto::kontiki::Limits;
use crate::server::net::client::CertificateName;
use crate::server::observe::audit::{Audited, Entry};
use crate::store::{Auth, AuthError, Caller, UserId};
pub(crate) use login::Logins;
use tokens::Rejected;

/// The client of a call or a stream.
#[derive(Clone)]
pub(crate) struct Client {
    credentials: Credentials,
    /// `None` without an audit log, and for requests of the server itself.
    entry: Option<Arc<Entry>>,
}

/// The credentials of a client, which are valid for all requests of a stream.
#[derive(Clone, Debug)]
enum Credentials {
    /// The server itself has determined the caller, for a request to one of its own services.
    Known(Caller),
    Token(String),
    Certificate(Arc<str>),
    Missing,
}

impl Client {
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        let entry = request.extensions().get().map(Arc::clone);
        Self { credentials: Credentials::of(request), entry }
    }

    /// Adds a request without credentials to the audit log.
    pub(crate) fn audit(&self, request: &impl Audited) {
        if let Some(entry) = &self.entry {
            entry.identify(None, request);
        }
    }

    /// Logs the result of the last request of a stream, if the stream continues after it.
    pub(crate) fn end_request(&self, status: &Status) {
        if let Some(entry) = &self.entry {
            entry.end(status);
        }
    }
}

impl Credentials {
    /// Returns the credentials of a request. As in etcd, a token precedes a certificate.
    fn of<T>(request: &Request<T>) -> Self {
        let extensions = request.extensions();
        if let Some(known) = extensions.get::<Caller>() {
            Self::Known(known.clone())
        } else if let Some(token) = token(request.metadata()) {
            Self::Token(token.to_owned())
        } else if let Some(CertificateName(name)) =
            extensions.get().filter(|it: &&CertificateName| !it.0.is_empty())
        {
            Self::Certificate(Arc::clone(name))
        } else {
            Self::Missing
        }
    }
}

/// Returns the token of a request. As in etcd, it has one of two names and an optional prefix.
fn token(metadata: &MetadataMap) -> Option<&str> {
    let value = metadata.get("token").or_else(|| metadata.get("authorization"))?;
    // A value with other characters is no valid token, but must not count as a missing one.
    let token = value.to_str().unwrap_or_default();
    Some(token.strip_prefix("Bearer ").unwrap_or(token))
}

/// Returns a request of this caller to a service of this node.
pub(crate) fn request<T>(caller: &Caller, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(caller.clone());
    request
}

impl Api {
    /// Returns the caller of a request.
    ///
    /// # Errors
    /// Fails if the request has invalid credentials, or if the user makes too many requests. A
    /// request without credentials is anonymous.
    pub(crate) async fn caller<T: Audited>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let client = Client::of(request);
        let caller = self.identify(&client, request.get_ref()).await?;
        self.admit(&client, &caller).map_err(|_| AuthError::TooManyRequests)?;
        Ok(caller)
    }

    /// Like [`caller`](Self::caller), for the requests of a stream. It waits if the user makes too
    /// many requests, because an error would end the stream.
    pub(crate) async fn caller_in_stream(
        &self,
        client: &Client,
        request: &impl Audited,
    ) -> Result<Caller, Status> {
        let caller = self.identify(client, request).await?;
        while let Err(wait) = self.admit(client, &caller) {
            sleep(wait).await;
        }
        Ok(caller)
    }

    /// Counts a request of a user with limits. Fails with the time to wait.
    fn admit(&self, client: &Client, caller: &Caller) -> Result<(), Duration> {
        let (Caller::User(UserId { name, .. }), false) =
            (caller, matches!(client.credentials, Credentials::Known(_)))
        else {
            return Ok(());
        };
        match self.reader.auth().limits(name) {
            Some(Limits { requests: per_second @ 1.., .. }) => {
                self.logins.throttle.admit(name, per_second, Instant::now())
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn identify(&self, client: &Client, request: &impl Audited) -> Result<Caller, Status> {
        let caller = self.verify_credentials(&client.credentials).await;
        if let Some(entry) = &client.entry {
            entry.identify(caller.as_ref().ok(), request);
        }
        caller
    }

    async fn verify_credentials(&self, credentials: &Credentials) -> Result<Caller, Status> {
        match credentials {
            Credentials::Known(caller) => Ok(caller.clone()),
            Credentials::Token(token) => {
                // The token comes first, because it may show that users have just been enabled.
                let user = self.user_of(token).await;
                if self.reader.auth().is_enabled() { user } else { Ok(Caller::Anonymous) }
            }
            _ if !self.reader.auth().is_enabled() => Ok(Caller::Anonymous),
            Credentials::Certificate(name) => {
                Ok(Caller::User(UserId { name: Arc::clone(name), verified_at: None }))
            }
            Credentials::Missing => Ok(Caller::Anonymous),
        }
    }

    /// Returns the caller of a request that only administrators may make. The check uses the local
    /// state, so that it also works without a quorum.
    pub(crate) async fn admin<T: Audited>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = self.caller(request).await?;
        self.reader.auth().access(&caller)?.check_admin()?;
        Ok(caller)
    }

    /// Checks that the caller of a request is any user.
    pub(crate) async fn require_user<T: Audited>(
        &self,
        request: &Request<T>,
    ) -> Result<(), Status> {
        let caller = self.caller(request).await?;
        self.reader.auth().access(&caller)?;
        Ok(())
    }

    /// Returns the user who owns a token. Another node may have issued it after changes that this
    /// node has not applied yet.
    async fn user_of(&self, token: &str) -> Result<Caller, Status> {
        let verify = |auth: &Auth| {
            self.logins.tokens.verify(token, auth, self.cluster_id, self.clock.seconds())
        };
        let verified = match verify(&self.reader.auth()) {
            Err(Rejected::FromTheFuture) => {
                self.linearizable().await?;
                verify(&self.reader.auth())
            }
            verified => verified,
        };
        verified.map(Caller::User).map_err(|_| AuthError::InvalidToken.into())
    }
}
