//! JSON Web Tokens, which other services can verify or issue.
//!
//! The claims are those of etcd: `username`, `revision` (the auth revision at the login), `exp` and
//! `nbf`. As in etcd, `iat` and all others are ignored.
//! Each node reads its key files again when they change, so keys can be replaced without a restart:
//! add the new public key to all nodes, then replace the private key, and remove the old public key
//! when its last token has expired.

mod ring;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::RwLock;

use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation, decode, encode,
};
use pem::Pem;
use serde::{Deserialize, Serialize};
use yasna::models::ObjectIdentifier;

use crate::config::{JwtOptions, is_symmetric};
use crate::store::UserId;

#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    /// A number, which other issuers may write with a decimal point.
    revision: f64,
    /// Seconds since 1970. Tokens of other issuers need not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exp: Option<f64>,
    /// Absent in the tokens that this store issues.
    #[serde(default, skip_serializing)]
    nbf: Option<f64>,
}

/// Issues and verifies JSON Web Tokens.
pub(super) struct Jwt {
    options: JwtOptions,
    keys: RwLock<Arc<Keys>>,
}

struct Keys {
    verifying: Vec<DecodingKey>,
    signing: Option<EncodingKey>,
    versions: Vec<Option<Version>>,
}

/// The version of a file: its time and size.
type Version = (SystemTime, u64);

impl Jwt {
    /// Reads the keys.
    ///
    /// # Errors
    /// Fails with a message if a file cannot be read or contains no suitable key.
    pub fn new(options: JwtOptions) -> Result<Self, String> {
        // Ignore the error: another server in this process has installed it already.
        let _ = ring::PROVIDER.install_default();
        let keys = RwLock::new(Arc::new(Keys::read(&options)?));
        Ok(Self { options, keys })
    }

    /// Reads the keys again if a file has changed, and returns true if there are new ones. Invalid
    /// files leave the old keys in use.
    pub fn refresh(&self) -> bool {
        let old = self.keys();
        let versions = versions(&self.options);
        if versions == old.versions {
            return false;
        }
        let (keys, is_new) = match Keys::read(&self.options) {
            Ok(keys) => (keys, true),
            Err(error) => {
                tracing::warn!(error, "cannot read the new keys for tokens, keeping the old ones");
                let (verifying, signing) = (old.verifying.clone(), old.signing.clone());
                (Keys { verifying, signing, versions }, false)
            }
        };
        *self.keys.write() = Arc::new(keys);
        is_new
    }

    /// Returns a token, or `None` if this node has no key to sign it.
    pub fn issue(&self, user: &UserId, now: u64) -> Option<String> {
        let keys = self.keys();
        let claims = Claims {
            username: user.name.as_ref().to_owned(),
            revision: user.verified_at.unwrap_or(0) as f64,
            exp: Some((now + self.options.time_to_live.as_secs()) as f64),
            nbf: None,
        };
        let header = Header::new(self.options.method);
        encode(&header, &claims, keys.signing.as_ref()?).ok()
    }

    /// Returns the user of a token that is valid at `now`, and the time at which it expires.
    pub fn verify(&self, token: &str, now: u64) -> Option<(UserId, u64)> {
        let mut validation = Validation::new(self.options.method);
        // The library would compare the times with the clock of this machine.
        validation.validate_exp = false;
        validation.validate_aud = false;
        validation.required_spec_claims.clear();
        let keys = self.keys();
        let mut verified = keys.verifying.iter().map(|key| decode(token, key, &validation));
        let Claims { username, revision, exp, nbf } = verified.find_map(Result::ok)?.claims;
        let expires_at = exp.map_or(u64::MAX, |at| at as u64);
        if username.is_empty() || expires_at < now || nbf.is_some_and(|at| at as u64 > now) {
            return None;
        }
        let user = UserId { name: username.into(), verified_at: Some(revision as u64) };
        Some((user, expires_at))
    }

    fn keys(&self) -> Arc<Keys> {
        Arc::clone(&self.keys.read())
    }
}

impl Keys {
    fn read(options: &JwtOptions) -> Result<Self, String> {
        let (method, versions) = (options.method, versions(options));
        let mut keys = Self { verifying: Vec::new(), signing: None, versions };
        if let Some(path) = &options.private_key {
            let bytes = if is_symmetric(method) { read(path)? } else { read_pem(path)? };
            let key = signing_key(method, &bytes);
            let public = key.as_ref().and_then(|key| ring::public_key(method, key));
            keys.verifying.push(public.ok_or_else(|| {
                let advice = "decrypt it with openssl pkey, or change sign-method";
                format!("{} contains no private key for {method:?}; {advice}", path.display())
            })?);
            keys.signing = key;
        }
        for path in options.public_keys.iter().filter(|_| !is_symmetric(method)) {
            let before = keys.verifying.len();
            let blocks =
                pem::parse_many(read_pem(path)?).map_err(|error| unreadable(path, error))?;
            let found = blocks.iter().filter_map(|block| public_key(method, &pem::encode(block)));
            keys.verifying.extend(found);
            if keys.verifying.len() == before {
                let path = path.display();
                return Err(format!("{path} contains no public key for {method:?}"));
            }
        }
        Ok(keys)
    }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| unreadable(path, error))
}

fn read_pem(path: &Path) -> Result<Vec<u8>, String> {
    let blocks = kontiki_client::tls::normalize_pem(&read(path)?);
    blocks.map(String::into_bytes).map_err(|error| unreadable(path, error))
}

fn unreadable(path: &Path, cause: impl std::fmt::Display) -> String {
    format!("cannot read {}: {cause}", path.display())
}

fn versions(options: &JwtOptions) -> Vec<Option<Version>> {
    let version = |path: &PathBuf| {
        let data = path.metadata().ok()?;
        Some((data.modified().ok()?, data.len()))
    };
    options.private_key.iter().chain(&options.public_keys).map(version).collect()
}

fn family(method: Algorithm) -> AlgorithmFamily {
    use AlgorithmFamily::{Ec, Ed, Hmac, Rsa};
    [Hmac, Rsa, Ec].into_iter().find(|it| it.algorithms().contains(&method)).unwrap_or(Ed)
}

fn signing_key(method: Algorithm, bytes: &[u8]) -> Option<EncodingKey> {
    if is_symmetric(method) {
        return EncodingKey::from_secret(bytes).ok();
    }
    // `openssl ecparam -genkey` writes the curve before the key.
    pem::parse_many(bytes).ok()?.iter().find_map(|block| private_key(method, block))
}

fn private_key(method: Algorithm, block: &Pem) -> Option<EncodingKey> {
    let text = pem::encode(block);
    let key = match family(method) {
        AlgorithmFamily::Hmac => return None,
        AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(text.as_bytes()),
        AlgorithmFamily::Ec if block.tag() == "EC PRIVATE KEY" => {
            return Some(EncodingKey::from_ec_der(&to_pkcs8(method, block.contents())));
        }
        AlgorithmFamily::Ec => EncodingKey::from_ec_pem(text.as_bytes()),
        AlgorithmFamily::Ed => EncodingKey::from_ed_pem(text.as_bytes()),
    };
    key.ok()
}

/// Converts a private key from SEC1 to PKCS#8 (RFC 5208 §5), which names the curve.
fn to_pkcs8(method: Algorithm, sec1: &[u8]) -> Vec<u8> {
    const EC_PUBLIC_KEY: [u64; 6] = [1, 2, 840, 10_045, 2, 1];
    const P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
    const P384: &[u64] = &[1, 3, 132, 0, 34];
    let curve = if method == Algorithm::ES256 { P256 } else { P384 };
    yasna::construct_der(|writer| {
        writer.write_sequence(|key| {
            key.next().write_u8(0);
            key.next().write_sequence(|algorithm| {
                algorithm.next().write_oid(&ObjectIdentifier::from_slice(&EC_PUBLIC_KEY));
                algorithm.next().write_oid(&ObjectIdentifier::from_slice(curve));
            });
            key.next().write_bytes(sec1);
        });
    })
}

fn public_key(method: Algorithm, pem: &str) -> Option<DecodingKey> {
    let key = match family(method) {
        AlgorithmFamily::Hmac => return None,
        AlgorithmFamily::Rsa => DecodingKey::from_rsa_pem(pem.as_bytes()),
        AlgorithmFamily::Ec => DecodingKey::from_ec_pem(pem.as_bytes()),
        AlgorithmFamily::Ed => DecodingKey::from_ed_pem(pem.as_bytes()),
    };
    key.ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ::ring::rand::SystemRandom;
    use ::ring::signature::{Ed25519KeyPair, KeyPair};
    use kontiki_harness::certificates::OpenSsl;
    use serde_json::json;
    use tempfile::TempDir;

    use super::*;

    const NOW: u64 = 4_000_000_000;

    /// The beginning of an Ed25519 public key in DER format.
    const ED25519: [u8; 12] = [48, 42, 48, 5, 6, 3, 43, 101, 112, 3, 33, 0];

    /// Returns a private and a public key in PEM format.
    fn keys() -> [String; 2] {
        let private = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("a key");
        let pair = Ed25519KeyPair::from_pkcs8(private.as_ref()).expect("a key");
        let public = [&ED25519[..], pair.public_key().as_ref()].concat();
        let pem = |label: &str, der: &[u8]| pem::encode(&Pem::new(label, der));
        [pem("PRIVATE KEY", private.as_ref()), pem("PUBLIC KEY", &public)]
    }

    fn options(directory: &TempDir, method: Algorithm, files: [&str; 2]) -> JwtOptions {
        let path = |name: &str| (!name.is_empty()).then(|| directory.path().join(name));
        JwtOptions {
            method,
            private_key: path(files[0]),
            public_keys: path(files[1]).into_iter().collect(),
            time_to_live: Duration::from_secs(60),
        }
    }

    fn alice() -> UserId {
        UserId { name: "alice".into(), verified_at: Some(7) }
    }

    #[test]
    fn another_node_verifies_tokens_while_keys_are_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            std::fs::write(directory.path().join(name), text).expect("written");
        };
        let [old, new] = [keys(), keys()];
        write("private", &old[0]);
        write("public", &old[1]);
        let signer = Jwt::new(options(&directory, Algorithm::EdDSA, ["private", ""]));
        let verifier = Jwt::new(options(&directory, Algorithm::EdDSA, ["", "public"]));
        let (signer, verifier) = (signer.expect("a key"), verifier.expect("a key"));
        let first = signer.issue(&alice(), NOW).expect("a token");
        assert_eq!(verifier.verify(&first, NOW), Some((alice(), NOW + 60)));
        assert_eq!(verifier.issue(&alice(), NOW), None, "it has no private key");

        write("public", &format!("{}{}", old[1], new[1]));
        assert!(verifier.refresh() && !verifier.refresh());
        write("private", &format!("{}\n", new[0]));
        assert!(signer.refresh());
        let second = signer.issue(&alice(), NOW).expect("a token");
        assert!(verifier.verify(&first, NOW).is_some() && verifier.verify(&second, NOW).is_some());

        write("public", "no key");
        assert!(!verifier.refresh(), "the old keys stay in use");
        assert!(verifier.verify(&first, NOW).is_some());
        write("public", &new[1]);
        assert!(verifier.refresh());
        assert!(verifier.verify(&first, NOW).is_none() && verifier.verify(&second, NOW).is_some());
    }

    #[test]
    fn reads_all_forms_of_keys_that_openssl_writes() {
        if OpenSsl::is_missing() {
            return;
        }
        let directory = tempfile::tempdir().expect("a directory");
        let openssl = OpenSsl(directory.path());
        for (method, private) in [
            (Algorithm::RS256, "genrsa -traditional -out private 2048"),
            (Algorithm::PS512, "genpkey -algorithm RSA -out private"),
            (Algorithm::ES256, "ecparam -name prime256v1 -genkey -out private"),
            (Algorithm::ES384, "ecparam -name secp384r1 -genkey -noout -out private"),
            (Algorithm::ES256, "genpkey -algorithm EC -pkeyopt group:P-256 -out private"),
            (Algorithm::EdDSA, "genpkey -algorithm ed25519 -out private"),
        ] {
            openssl.run(private);
            let signer = Jwt::new(options(&directory, method, ["private", ""]));
            let signer = signer.unwrap_or_else(|error| panic!("{private}: {error}"));
            let token = signer.issue(&alice(), NOW).expect("a token");
            let mut forms = vec![
                "pkey -in private -pubout -out public",
                "req -x509 -new -key private -subj /CN=alice -out public",
            ];
            if family(method) == AlgorithmFamily::Rsa {
                forms.push("rsa -in private -RSAPublicKey_out -out public");
            }
            for public in forms {
                openssl.run(public);
                let verifier = Jwt::new(options(&directory, method, ["", "public"]));
                let verifier = verifier.unwrap_or_else(|error| panic!("{public}: {error}"));
                assert_eq!(
                    verifier.verify(&token, NOW),
                    Some((alice(), NOW + 60)),
                    "{private}, {public}"
                );
            }
        }
        openssl.run("ecparam -name prime256v1 -genkey -out private");
        let other_curve = Jwt::new(options(&directory, Algorithm::ES384, ["private", ""]));
        assert!(other_curve.is_err());
    }

    #[test]
    fn tokens_of_other_issuers_can_name_the_time_from_which_they_are_valid() {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("private"), &keys()[0]).expect("written");
        let jwt = Jwt::new(options(&directory, Algorithm::EdDSA, ["private", ""])).expect("a key");
        let key = jwt.keys().signing.clone().expect("a key");
        let now = NOW;
        for (nbf, iat, is_valid) in [
            (json!(now - 5), json!(now - 5), true),
            (json!(now + 1000), json!(now), false),
            (json!(now as f64 + 1000.5), json!(now), false),
            (json!("tomorrow"), json!(now), false),
            // As in etcd.
            (json!(0), json!(now + 1000), true),
        ] {
            let claims = json!({"username": "alice", "revision": 7, "nbf": nbf, "iat": iat});
            let token = encode(&Header::new(Algorithm::EdDSA), &claims, &key).expect("signed");
            let expected = is_valid.then(|| (alice(), u64::MAX));
            assert_eq!(jwt.verify(&token, NOW), expected, "{claims}");
        }
    }

    #[test]
    fn rejects_expired_and_forged_tokens() {
        let directory = tempfile::tempdir().expect("a directory");
        let [private, public] = keys();
        std::fs::write(directory.path().join("private"), &private).expect("written");
        std::fs::write(directory.path().join("secret"), &public).expect("written");
        let jwt = |method, file| Jwt::new(options(&directory, method, [file, ""]));
        let signer = jwt(Algorithm::EdDSA, "private").expect("a key");
        let expired = signer.issue(&alice(), 1000).expect("a token");
        assert_eq!(signer.verify(&expired, 1060), Some((alice(), 1060)));
        assert_eq!(signer.verify(&expired, 1061), None);
        // The public key as the secret of a symmetric method.
        let forger = jwt(Algorithm::HS256, "secret").expect("a secret");
        let forged = forger.issue(&alice(), NOW).expect("a token");
        assert!(forger.verify(&forged, NOW).is_some());
        assert_eq!(signer.verify(&forged, NOW), None);
        for text in ["", "a.b", "a.b.c"] {
            assert_eq!(signer.verify(text, NOW), None);
        }
        let error = jwt(Algorithm::RS256, "private").err().expect("another kind of key");
        assert!(error.contains("no private key for RS256"), "{error}");
        assert!(jwt(Algorithm::EdDSA, "nothing").is_err());
    }
}
