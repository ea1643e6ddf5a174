//! The signature algorithms of JSON Web Tokens, from the crate `ring`, which also serves TLS.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair, UnparsedPublicKey};
use ring::{error, hmac};

/// The algorithms. Keys in JSON (JWK) are not supported.
pub(super) static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| Ok(Box::new(Signing(*algorithm, key.clone()))),
    verifier_factory: |algorithm, key| Ok(Box::new(Verifying(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct Signing(Algorithm, EncodingKey);
struct Verifying(Algorithm, DecodingKey);

impl JwtSigner for Signing {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl JwtVerifier for Verifying {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Signer<Vec<u8>> for Signing {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        sign(self.0, self.1.as_bytes(), message).ok_or_else(Error::new)
    }
}

impl Verifier<Vec<u8>> for Verifying {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        let DecodingKeyKind::SecretOrDer(key) = self.1.kind() else { return Err(Error::new()) };
        let verified = match hmac_algorithm(self.0) {
            Some(algorithm) => hmac::verify(&hmac::Key::new(algorithm, key), message, signature),
            None => UnparsedPublicKey::new(public(self.0), key).verify(message, signature),
        };
        verified.map_err(|error::Unspecified| Error::new())
    }
}

fn sign(algorithm: Algorithm, key: &[u8], message: &[u8]) -> Option<Vec<u8>> {
    if let Some(algorithm) = hmac_algorithm(algorithm) {
        return Some(hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec());
    }
    let random = SystemRandom::new();
    if let Some(encoding) = rsa(algorithm) {
        let pair = RsaKeyPair::from_der(key).ok()?;
        let mut signed = vec![0; pair.public().modulus_len()];
        pair.sign(encoding, &random, message, &mut signed).ok()?;
        return Some(signed);
    }
    let signed = match ecdsa(algorithm) {
        Some(algorithm) => {
            EcdsaKeyPair::from_pkcs8(algorithm, key, &random).ok()?.sign(&random, message).ok()?
        }
        None => Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).ok()?.sign(message),
    };
    Some(signed.as_ref().to_vec())
}

/// Returns the key that verifies the signatures of a private key, or `None` if the key is invalid.
pub(super) fn public_key(algorithm: Algorithm, key: &EncodingKey) -> Option<DecodingKey> {
    let bytes = key.as_bytes();
    if hmac_algorithm(algorithm).is_some() {
        return DecodingKey::from_secret(bytes).ok();
    }
    if rsa(algorithm).is_some() {
        let pair = RsaKeyPair::from_der(bytes).ok()?;
        return Some(DecodingKey::from_rsa_der(pair.public_key().as_ref()));
    }
    if let Some(algorithm) = ecdsa(algorithm) {
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, bytes, &SystemRandom::new()).ok()?;
        return Some(DecodingKey::from_ec_der(pair.public_key().as_ref()));
    }
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(bytes).ok()?;
    Some(DecodingKey::from_ed_der(pair.public_key().as_ref()))
}

fn hmac_algorithm(algorithm: Algorithm) -> Option<hmac::Algorithm> {
    match algorithm {
        Algorithm::HS256 => Some(hmac::HMAC_SHA256),
        Algorithm::HS384 => Some(hmac::HMAC_SHA384),
        Algorithm::HS512 => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

fn rsa(algorithm: Algorithm) -> Option<&'static dyn signature::RsaEncoding> {
    match algorithm {
        Algorithm::RS256 => Some(&signature::RSA_PKCS1_SHA256),
        Algorithm::RS384 => Some(&signature::RSA_PKCS1_SHA384),
        Algorithm::RS512 => Some(&signature::RSA_PKCS1_SHA512),
        Algorithm::PS256 => Some(&signature::RSA_PSS_SHA256),
        Algorithm::PS384 => Some(&signature::RSA_PSS_SHA384),
        Algorithm::PS512 => Some(&signature::RSA_PSS_SHA512),
        _ => None,
    }
}

fn ecdsa(algorithm: Algorithm) -> Option<&'static signature::EcdsaSigningAlgorithm> {
    match algorithm {
        Algorithm::ES256 => Some(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        Algorithm::ES384 => Some(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        _ => None,
    }
}

/// Returns the verification for an algorithm with a public key.
fn public(algorithm: Algorithm) -> &'static dyn signature::VerificationAlgorithm {
    match algorithm {
        Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
        Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
        Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
        Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
        Algorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
        Algorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
        Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
        Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
        _ => &signature::ED25519,
    }
}
