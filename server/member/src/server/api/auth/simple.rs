//! Simple tokens, which every node of the cluster can verify, without writing them to the log.
//!
//! ```text
//!   base64url( kind:1   issued at:8   verified at:8   user name   HMAC-SHA-256:32 )
//! ```
//! Numbers are big-endian: the time of the cluster in seconds since 1970, and the auth revision at
//! which the password was verified. The kind is 1. The key of the HMAC is replicated. It includes
//! the id of the cluster, so that a cluster restored from a backup does not accept the tokens of
//! the old one.
//!
//! A token expires when a node has not seen it for some time. Other nodes only know when it was
//! issued; as in etcd, they may ask the client to log in again.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut};
use ring::hmac;

use super::tokens::Rejected;
use crate::store::{Auth, UserId};

/// The length of the signature.
const SIGNATURE: usize = 32;

/// The first byte of a token.
const KIND: u8 = 1;

/// Returns a token for a user.
pub(super) fn issue(user: &UserId, secret: &[u8], cluster_id: u64, now: u64) -> String {
    let mut token = vec![KIND];
    token.put_u64(now);
    token.put_u64(user.verified_at.unwrap_or(0));
    token.put_slice(user.name.as_bytes());
    let signature = hmac::sign(&key(secret, cluster_id), &token);
    token.put_slice(signature.as_ref());
    URL_SAFE_NO_PAD.encode(token)
}

/// Returns the user of a token, and the time at which it was issued.
pub(super) fn verify(token: &str, auth: &Auth, cluster_id: u64) -> Result<(UserId, u64), Rejected> {
    let invalid = |_| Rejected::Invalid;
    let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| Rejected::Invalid)?;
    let (signed, signature) = bytes.split_last_chunk::<SIGNATURE>().ok_or(Rejected::Invalid)?;
    let mut fields = signed;
    let kind = fields.try_get_u8().map_err(invalid)?;
    let issued_at = fields.try_get_u64().map_err(invalid)?;
    let verified_at = fields.try_get_u64().map_err(invalid)?;
    if auth.is_behind(verified_at) {
        return Err(Rejected::FromTheFuture);
    }
    // Another node may have created the secret just now.
    let missing = if auth.is_enabled() { Rejected::FromTheFuture } else { Rejected::Invalid };
    let secret = auth.token_secret().ok_or(missing)?;
    hmac::verify(&key(secret, cluster_id), signed, signature).map_err(|_| Rejected::Invalid)?;
    let name = std::str::from_utf8(fields).map_err(|_| Rejected::Invalid)?;
    if kind != KIND {
        return Err(Rejected::Invalid);
    }
    Ok((UserId { name: name.into(), verified_at: Some(verified_at) }, issued_at))
}

/// Returns the key that signs the tokens of a cluster.
fn key(secret: &[u8], cluster_id: u64) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &[secret, &cluster_id.to_be_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::authpb::UserAddOptions;
    use crate::proto::etcdserverpb::{
        AuthDisableRequest, AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    };
    use crate::proto::kontiki::auth_change::Change;

    const SECRET: &[u8] = b"the secret of the cluster";

    fn auth() -> Auth {
        let add = AuthUserAddRequest {
            name: "root".into(),
            options: Some(UserAddOptions { no_password: true }),
            ..AuthUserAddRequest::default()
        };
        let grant = AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        let changes = [
            Change::AddUser(add),
            Change::GrantRole(grant),
            Change::Enable(AuthEnableRequest {}),
            Change::TokenSecret(SECRET.into()),
        ];
        changes
            .into_iter()
            .fold(Auth::default(), |auth, change| auth.changed(change).expect("a valid change"))
    }

    #[test]
    fn only_unchanged_tokens_of_this_cluster_are_valid() {
        let (auth, user) = (auth(), UserId { name: "root".into(), verified_at: Some(2) });
        let token = issue(&user, SECRET, 7, 1000);
        assert_eq!(verify(&token, &auth, 7), Ok((user.clone(), 1000)));
        assert_eq!(verify(&token, &auth, 8), Err(Rejected::Invalid));
        assert_eq!(verify(&issue(&user, b"another", 7, 1000), &auth, 7), Err(Rejected::Invalid));

        let bytes = URL_SAFE_NO_PAD.decode(&token).expect("a token");
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(verify(&URL_SAFE_NO_PAD.encode(&changed), &auth, 7).is_err(), "byte {at}");
            assert!(verify(&URL_SAFE_NO_PAD.encode(&bytes[..at]), &auth, 7).is_err(), "{at} bytes");
        }
        for text in ["", "unknown.1", "ü", "===="] {
            assert_eq!(verify(text, &auth, 7), Err(Rejected::Invalid), "{text}");
        }
    }

    #[test]
    fn a_token_of_a_later_state_is_not_rejected_yet() {
        let user = UserId { name: "root".into(), verified_at: Some(9) };
        let token = issue(&user, SECRET, 7, 1000);
        assert_eq!(verify(&token, &auth(), 7), Err(Rejected::FromTheFuture));
        assert_eq!(verify(&token, &Auth::default(), 7), Err(Rejected::FromTheFuture));
    }

    #[test]
    fn only_a_token_from_after_the_end_of_users_announces_their_return() {
        let disabled = auth().changed(Change::Disable(AuthDisableRequest {})).expect("disabled");
        for (auth, expected) in [(&auth(), Rejected::Invalid), (&disabled, Rejected::FromTheFuture)]
        {
            let user = UserId { name: "root".into(), verified_at: Some(auth.revision()) };
            assert_eq!(verify(&issue(&user, SECRET, 7, 1000), &disabled, 7), Err(expected));
        }
    }
}
