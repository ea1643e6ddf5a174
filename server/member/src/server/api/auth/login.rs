//! Login with a name and a password.
//!
//! Wrong names and wrong passwords get the same answer after the same time, so that nobody can find
//! out which users exist.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use ring::hmac;
use tonic::Status;

use super::passwords;
use super::throttle::Throttle;
use super::tokens::Tokens;
use crate::config::ServeConfig;
use crate::proto::kontiki::AuthChange;
use crate::proto::kontiki::auth_change::Change;
use crate::proto::kontiki::command::Action;
use crate::server::api::Api;
use crate::store::{Auth, AuthError, Caller, User, UserId};

/// The length of the secret that signs tokens.
const SECRET_BYTES: usize = 32;
/// The maximum number of remembered passwords.
const REMEMBERED_MAX: usize = 4096;

/// The state of a node for logins.
pub(crate) struct Logins {
    pub(super) tokens: Tokens,
    pub(super) throttle: Throttle,
    remembered: Remembered,
    decoys: RandomState,
}

impl Logins {
    /// Creates the state of a node.
    ///
    /// # Errors
    /// Fails with a message if the keys for tokens cannot be read.
    pub fn new(config: &ServeConfig) -> Result<Self, String> {
        let tokens = Tokens::new(&config.auth_token, config.auth_token_ttl)?;
        let (throttle, remembered) = (Throttle::default(), Remembered::new());
        Ok(Self { tokens, throttle, remembered, decoys: RandomState::new() })
    }

    async fn is_right(
        &self,
        auth: &Arc<Auth>,
        name: &str,
        password: String,
    ) -> Result<bool, Status> {
        let Some(hash) = auth.user(name).and_then(User::password_hash) else {
            let auth = Arc::clone(auth);
            let choice = self.decoys.hash_one(name);
            passwords::verify_decoy(password, move || decoy(&auth, choice)).await?;
            return Ok(false);
        };
        let fingerprint = self.remembered.fingerprint(hash, &password);
        if self.remembered.contains(&fingerprint) {
            return Ok(true);
        }
        let is_right = passwords::verify(password, hash.to_owned()).await?;
        if is_right {
            self.remembered.add(fingerprint);
        }
        Ok(is_right)
    }
}

/// Returns the hash to verify for a user without a password: always the same one of another
/// user, because hashes can differ in their cost.
fn decoy(auth: &Auth, choice: u64) -> Option<String> {
    let hashes = || auth.users().filter_map(User::password_hash);
    let count = hashes().count() as u64;
    let number = choice.checked_rem(count)?;
    hashes().nth(usize::try_from(number).unwrap_or(0)).map(str::to_owned)
}

/// Recently verified passwords, so that clients that log in for each request do not occupy the CPU,
/// and still get in while others try out passwords. Only keyed fingerprints are kept.
struct Remembered {
    key: hmac::Key,
    fingerprints: Mutex<HashSet<[u8; 32]>>,
}

impl Remembered {
    fn new() -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; SECRET_BYTES]>());
        Self { key, fingerprints: Mutex::default() }
    }

    fn fingerprint(&self, hash: &str, password: &str) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.key);
        // The hash contains no zero byte.
        [hash.as_bytes(), b"\0", password.as_bytes()].iter().for_each(|part| context.update(part));
        let mut fingerprint = [0; 32];
        fingerprint.copy_from_slice(context.sign().as_ref());
        fingerprint
    }

    fn contains(&self, fingerprint: &[u8; 32]) -> bool {
        self.fingerprints.lock().contains(fingerprint)
    }

    fn add(&self, fingerprint: [u8; 32]) {
        let mut fingerprints = self.fingerprints.lock();
        if fingerprints.len() >= REMEMBERED_MAX {
            fingerprints.clear();
        }
        fingerprints.insert(fingerprint);
    }
}

impl Api {
    /// Returns a token for a user with this password.
    pub(super) async fn log_in(&self, name: &str, password: String) -> Result<String, Status> {
        self.linearizable().await?;
        let auth = self.reader.auth();
        if !auth.is_enabled() {
            return Err(AuthError::NotEnabled.into());
        }
        if !self.logins.is_right(&auth, name, password).await? {
            return Err(AuthError::WrongPassword.into());
        }
        // If the password has changed in the meantime, the token is invalid.
        let user = UserId { name: name.into(), verified_at: Some(auth.revision()) };
        let tokens = &self.logins.tokens;
        let secret = if tokens.need_secret() { self.token_secret().await? } else { Vec::new() };
        tokens.issue(&user, &secret, self.cluster_id, self.clock.seconds()).ok_or_else(|| {
            Status::unknown(
                "auth: this node has no key to sign tokens; add priv-key to --auth-token",
            )
        })
    }

    /// Returns the secret that signs tokens. The first login creates it.
    pub(super) async fn token_secret(&self) -> Result<Vec<u8>, Status> {
        if let Some(secret) = self.reader.auth().token_secret() {
            return Ok(secret.to_owned());
        }
        let secret = rand::random::<[u8; SECRET_BYTES]>().to_vec();
        let change = AuthChange { change: Some(Change::TokenSecret(secret.into())) };
        self.propose(&Caller::Node, Action::Auth(change)).await?;
        let auth = self.reader.auth();
        Ok(auth.token_secret().ok_or(AuthError::NotEnabled)?.to_owned())
    }
}
