//! The value of `--auth-token`, with the syntax of etcd: `simple`, or `jwt` with options.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use jsonwebtoken::{Algorithm, AlgorithmFamily};
use serde::{Deserialize, Serialize};

use super::Period;

/// The time to live of a JSON Web Token without the option `ttl`, as in etcd.
const TTL: Duration = Duration::from_secs(300);

/// The kind of the tokens that users get when they log in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum AuthToken {
    /// Tokens that only this cluster can issue and verify.
    #[default]
    Simple,
    /// JSON Web Tokens, which other services can verify or issue.
    Jwt(JwtOptions),
}

/// The options of JSON Web Tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtOptions {
    /// The signature algorithm.
    pub method: Algorithm,
    /// The files with the public keys that verify tokens, besides that of the private key.
    pub public_keys: Vec<PathBuf>,
    /// The file with the key that signs tokens. Without it, another service issues them.
    pub private_key: Option<PathBuf>,
    /// The time until an issued token expires.
    pub time_to_live: Duration,
}

impl FromStr for AuthToken {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(',');
        match parts.next() {
            Some("simple") if text == "simple" => return Ok(Self::Simple),
            Some("jwt") => {}
            _ => return Err("expected simple, or jwt,sign-method=…,priv-key=FILE".to_owned()),
        }
        let (mut method, mut public_keys) = (None, Vec::new());
        let (mut private_key, mut time_to_live) = (None, None);
        for option in parts {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            if value.is_empty() {
                return Err(format!("the option {name:?} has no value; expected NAME=VALUE"));
            }
            let is_repeated = match name {
                "sign-method" => method.replace(sign_method(value)?).is_some(),
                "priv-key" => private_key.replace(PathBuf::from(value)).is_some(),
                "ttl" => {
                    let ttl: Period = value.parse().map_err(|error| format!("ttl: {error}"))?;
                    time_to_live.replace(ttl.0).is_some()
                }
                // Several keys allow a change of keys without invalid tokens.
                "pub-key" => {
                    public_keys.push(PathBuf::from(value));
                    false
                }
                _ => {
                    let known = "sign-method, pub-key, priv-key, ttl";
                    return Err(format!("unknown option {name:?}; choose from {known}"));
                }
            };
            if is_repeated {
                return Err(format!("the option {name} is given twice"));
            }
        }
        let method = method.ok_or("the option sign-method is missing")?;
        if private_key.is_none() && (public_keys.is_empty() || is_symmetric(method)) {
            return Err("a key is missing; add priv-key=FILE".to_owned());
        }
        let time_to_live = time_to_live.unwrap_or(TTL);
        Ok(Self::Jwt(JwtOptions { method, public_keys, private_key, time_to_live }))
    }
}

fn sign_method(text: &str) -> Result<Algorithm, String> {
    text.parse().map_err(|_| {
        let all = "HS, RS or PS with 256, 384 or 512, ES256, ES384, EdDSA";
        format!("unknown sign-method {text:?}; choose from {all}")
    })
}

/// Returns true if the key that signs is also the one that verifies.
pub fn is_symmetric(method: Algorithm) -> bool {
    AlgorithmFamily::Hmac.algorithms().contains(&method)
}

impl fmt::Display for AuthToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Jwt(JwtOptions { method, public_keys, private_key, time_to_live }) = self else {
            return f.write_str("simple");
        };
        write!(f, "jwt,sign-method={method:?},ttl={}", Period(*time_to_live))?;
        public_keys.iter().try_for_each(|file| write!(f, ",pub-key={}", file.display()))?;
        private_key.iter().try_for_each(|file| write!(f, ",priv-key={}", file.display()))
    }
}

impl TryFrom<String> for AuthToken {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<AuthToken> for String {
    fn from(token: AuthToken) -> Self {
        token.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_options_of_etcd() {
        let text = "jwt,pub-key=a.pub,priv-key=a.key,sign-method=RS512,ttl=10m";
        let expected = JwtOptions {
            method: Algorithm::RS512,
            public_keys: vec!["a.pub".into()],
            private_key: Some("a.key".into()),
            time_to_live: Duration::from_secs(600),
        };
        assert_eq!(text.parse(), Ok(AuthToken::Jwt(expected)));
        for text in ["simple", text, "jwt,sign-method=EdDSA,pub-key=a,pub-key=b"] {
            let token: AuthToken = text.parse().expect("valid");
            assert_eq!(token.to_string().parse(), Ok(token));
        }
    }

    #[test]
    fn rejects_incomplete_and_unknown_options() {
        for (text, part) in [
            ("", "expected simple"),
            ("simple,ttl=1m", "expected simple"),
            ("jwt", "sign-method is missing"),
            ("jwt,sign-method=RS256", "add priv-key"),
            ("jwt,sign-method=HS256,pub-key=a", "add priv-key"),
            ("jwt,sign-method=none,priv-key=a", "unknown sign-method"),
            ("jwt,sign-method=RS256,priv-key", "has no value"),
            ("jwt,sign-method=RS256,priv-key=a,priv-key=b", "given twice"),
            ("jwt,sign-method=RS256,private-key=a", "unknown option"),
            ("jwt,sign-method=RS256,priv-key=a,ttl=soon", ""),
        ] {
            let error = text.parse::<AuthToken>().expect_err(text);
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
