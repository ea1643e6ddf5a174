//! Derives certificates from a shared secret, so that ordinary mutual TLS proves that a node has
//! the secret.
//!
//! ```text
//!   secret ── HKDF-SHA256 ──▶ Ed25519 keys ──▶ an authority, which signs one certificate for each of:
//!                                              members, callers, operators
//! ```
//!
//! Only members know the secret. Callers and operators get a *token*: their key, their
//! certificate, and the certificate of the authority. A token cannot sign, so its holder cannot
//! pose as a member.
//!
//! For a rotation, the text has several secrets, one in each line: the first is presented, and all
//! are accepted. A secret that is short or simple is rejected.
//!
//! The keys and the names are part of the peer protocol. Never change how they are derived.

use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use kontiki_tls::{Authority, Identity, Pem, Protocol};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, PKCS_ED25519, SanType,
};
use ring::hkdf::{HKDF_SHA256, Salt};

use super::tls::{AllowedNames, CALLER_URI, MEMBER_URI, OPERATOR_URI, PeerTls};

const CHARS_MIN: usize = 32;
/// The fewest different characters. This catches only placeholders, such as a row of zeros.
const DIFFERENT_MIN: usize = 8;
/// The most secrets that are accepted at a time.
const LINES_MAX: usize = 4;
/// The lengths at which `openssl` and `base64` wrap their output.
const WRAPPED_CHARS: [usize; 2] = [64, 76];

const SALT: &[u8] = b"kontiki shared secret 1";
/// The bytes before the seed of an Ed25519 key in PKCS #8 (RFC 8410 §7).
const PKCS8_HEAD: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// A shared secret, from which members, callers and the command line get mutual TLS. It is never printed.
///
/// Members get the secret itself. Give callers [`for_callers`](Self::for_callers), and operators
/// [`for_operators`](Self::for_operators); those texts grant only their own rights.
///
/// ```
/// # fn main() -> Result<(), kontiki_grpc::SecretError> {
/// use kontiki_grpc::Secret;
///
/// # let text = "3f9a1c0be57d42688ab0f1c2d3e4a5b6";
/// let of_members = Secret::new(text)?; // From `openssl rand -hex 32`.
/// let of_callers = Secret::new(of_members.for_callers()?)?;
/// assert!(of_callers.for_operators().is_err());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, PartialEq, Eq)]
#[doc(alias("pre-shared key", "PSK"))]
pub struct Secret(Vec<Line>);

/// The reason why a text cannot be used as a [`Secret`]. It never contains the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecretError {
    /// The secret could be guessed.
    #[error(
        "the secret is too short or too simple; each of its lines needs at least {CHARS_MIN} random \
         characters, so make one with: openssl rand -hex 32"
    )]
    Weak,
    /// A line after the first is too weak, probably because a tool has wrapped one secret.
    #[error(
        "the secret has a further line that is too short, and each line counts as a secret of its own; if a \
         tool such as openssl rand -base64 has wrapped it, join the lines"
    )]
    Wrapped,
    /// A line is a comment or a phrase. It would be accepted as a secret, and could be guessed.
    #[error(
        "a line of the secret has a space or begins with #; remove all comments, and make the secret \
         with: openssl rand -hex 32"
    )]
    Comment,
    /// The text has too many lines.
    #[error(
        "the secret has more than {LINES_MAX} lines; keep only the secret in use, and the new one \
         if you are rotating it"
    )]
    TooMany,
    /// The text of a caller or an operator is incomplete.
    #[error("the secret of a caller or an operator is damaged; copy its whole line again")]
    Damaged,
    /// The secret does not grant the rights that are needed.
    #[error(
        "this is the secret of {has}, which does not grant the rights of {needs}; use the one for \
         {needs}"
    )]
    #[non_exhaustive]
    OtherRights {
        /// The holders of this secret.
        has: &'static str,
        /// The holders of the required one.
        needs: &'static str,
    },
}

#[derive(Clone, PartialEq, Eq)]
enum Line {
    OfMembers(String),
    Token(Rights, Credentials),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rights {
    Member,
    Caller,
    Operator,
}

/// A key and two certificates, in DER format.
#[derive(Clone, PartialEq, Eq)]
struct Credentials {
    key: Vec<u8>,
    certificate: Vec<u8>,
    authority: Vec<u8>,
}

impl Secret {
    /// The host name in the certificate of all members, for clients that must check one.
    pub const SERVER_NAME: &str = "member.kontiki.invalid";

    /// Reads a secret, without the white space around it. During a rotation, the text has one secret in
    /// each line: the first is presented, and all are accepted.
    ///
    /// # Errors
    /// See [`SecretError`].
    pub fn new(text: impl AsRef<str>) -> Result<Self, SecretError> {
        let is_full = |line: &str| {
            WRAPPED_CHARS.contains(&line.len())
                && !line.chars().all(|sign| sign.is_ascii_hexdigit())
        };
        let text = text.as_ref().trim_start_matches('\u{feff}');
        let lines = || text.lines().map(str::trim).filter(|line| !line.is_empty());
        let may_be_wrapped = lines().next().is_some_and(is_full);
        let parse = |line| match Line::parse(line) {
            Err(SecretError::Weak) if may_be_wrapped => Err(SecretError::Wrapped),
            parsed => parsed,
        };
        let lines = lines().map(parse).collect::<Result<Vec<_>, _>>()?;
        match lines.len() {
            0 => Err(SecretError::Weak),
            1..=LINES_MAX => Ok(Self(lines)),
            _ => Err(SecretError::TooMany),
        }
    }

    /// Returns the secret that allows commands and queries, and nothing else.
    ///
    /// # Errors
    /// Fails if this is the secret of operators.
    pub fn for_callers(&self) -> Result<String, SecretError> {
        self.tokens(Rights::Caller)
    }

    /// Returns the secret that allows the commands of the command line, and nothing else.
    ///
    /// # Errors
    /// Fails if this is the secret of callers.
    pub fn for_operators(&self) -> Result<String, SecretError> {
        self.tokens(Rights::Operator)
    }

    /// Returns the certificates of a member, for example for a server that shares its port with the node.
    ///
    /// # Errors
    /// Fails unless this is the secret of members.
    pub fn member_tls(&self) -> Result<PeerTls, SecretError> {
        self.tls(Rights::Member)
    }

    /// Returns the certificates of a caller.
    ///
    /// # Errors
    /// Fails if this is the secret of operators.
    pub fn caller_tls(&self) -> Result<PeerTls, SecretError> {
        self.tls(Rights::Caller)
    }

    /// Returns the certificates of an operator.
    ///
    /// # Errors
    /// Fails if this is the secret of callers.
    pub fn operator_tls(&self) -> Result<PeerTls, SecretError> {
        self.tls(Rights::Operator)
    }

    fn tokens(&self, rights: Rights) -> Result<String, SecretError> {
        let tokens = self.credentials(rights)?.into_iter().map(|line| line.token(rights));
        Ok(tokens.collect::<Vec<_>>().join("\n"))
    }

    fn tls(&self, rights: Rights) -> Result<PeerTls, SecretError> {
        let all = self.credentials(rights)?;
        let encode = |label, der: &[u8]| pem::encode(&pem::Pem::new(label, der));
        let authorities: String =
            all.iter().map(|line| encode("CERTIFICATE", &line.authority)).collect();
        Ok(PeerTls {
            node: None,
            identity: Identity {
                certificate: Pem::text(encode("CERTIFICATE", &all[0].certificate)),
                key: Pem::text(encode("PRIVATE KEY", &all[0].key)),
            },
            client_identity: None,
            authority: Some(Authority { certificates: Pem::text(authorities), revocations: None }),
            protocol: Protocol::default(),
            allowed: AllowedNames::Any,
            check_caller_host: true,
        })
    }

    fn credentials(&self, needed: Rights) -> Result<Vec<Credentials>, SecretError> {
        let of_line = |line: &Line| match line {
            Line::OfMembers(secret) => {
                Ok(derive(secret, needed).expect("the parameters are constant"))
            }
            Line::Token(rights, credentials) if *rights == needed => Ok(credentials.clone()),
            Line::Token(rights, _) => {
                Err(SecretError::OtherRights { has: rights.holders(), needs: needed.holders() })
            }
        };
        self.0.iter().map(of_line).collect()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Line {
    fn parse(text: &str) -> Result<Self, SecretError> {
        for rights in [Rights::Caller, Rights::Operator] {
            if let Some(token) = text.strip_prefix(&rights.prefix()) {
                return Ok(Self::Token(
                    rights,
                    Credentials::parse(token).ok_or(SecretError::Damaged)?,
                ));
            }
        }
        if text.starts_with('#') || text.contains(char::is_whitespace) {
            return Err(SecretError::Comment);
        }
        let different: BTreeSet<char> = text.chars().collect();
        if text.chars().count() < CHARS_MIN || different.len() < DIFFERENT_MIN {
            return Err(SecretError::Weak);
        }
        Ok(Self::OfMembers(text.to_owned()))
    }
}

impl Rights {
    fn holders(self) -> &'static str {
        match self {
            Self::Member => "members",
            Self::Caller => "callers",
            Self::Operator => "operators",
        }
    }

    fn uri(self) -> &'static str {
        match self {
            Self::Member => MEMBER_URI,
            Self::Caller => CALLER_URI,
            Self::Operator => OPERATOR_URI,
        }
    }

    /// Returns the beginning of a token.
    fn prefix(self) -> String {
        format!("kontiki-{}.", self.holders())
    }
}

impl Credentials {
    /// Encodes the three parts in Base64, each followed by a dot.
    fn token(&self, rights: Rights) -> String {
        let encode = |der| BASE64.encode(der) + ".";
        rights.prefix() + &[&self.key, &self.certificate, &self.authority].map(encode).concat()
    }

    fn parse(token: &str) -> Option<Self> {
        let [key, certificate, authority, ""] = token.split('.').collect::<Vec<_>>()[..] else {
            return None;
        };
        let decode = |part| BASE64.decode(part).ok();
        Some(Self {
            key: decode(key)?,
            certificate: decode(certificate)?,
            authority: decode(authority)?,
        })
    }
}

fn derive(secret: &str, rights: Rights) -> Result<Credentials, rcgen::Error> {
    let mut params = named("Kontiki shared secret");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let authority = CertifiedIssuer::self_signed(params, key(secret, "authority")?)?;

    let mut params = named(rights.holders());
    params.subject_alt_names.push(SanType::URI(rights.uri().try_into()?));
    params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    if rights == Rights::Member {
        params.subject_alt_names.push(SanType::DnsName(Secret::SERVER_NAME.try_into()?));
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    let key = key(secret, rights.holders())?;
    Ok(Credentials {
        certificate: params.signed_by(&key, &authority)?.der().to_vec(),
        key: key.serialize_der(),
        authority: authority.der().to_vec(),
    })
}

/// Returns the parameters of a certificate that is valid at any time of a wrong clock.
fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    params.not_after = rcgen::date_time_ymd(4096, 1, 1);
    params
}

fn key(secret: &str, purpose: &str) -> Result<KeyPair, rcgen::Error> {
    let mut seed = [0; 32];
    let extracted = Salt::new(HKDF_SHA256, SALT).extract(secret.as_bytes());
    let filled = extracted
        .expand(&[purpose.as_bytes()], HKDF_SHA256)
        .and_then(|bytes| bytes.fill(&mut seed));
    filled.expect("a seed has the size of the hash");
    KeyPair::from_pkcs8_der_and_sign_algo(&[PKCS8_HEAD, &seed].concat().into(), &PKCS_ED25519)
}
