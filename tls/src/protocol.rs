//! Protocol versions and cipher suites, with the names that Go and etcd use.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::{
    ALL_VERSIONS, CipherSuite, ProtocolVersion, SupportedCipherSuite, SupportedProtocolVersion,
};

/// A protocol version. Older ones are insecure and not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

/// A cipher suite, which must be one of rustls. All of those are secure.
#[doc(alias = "cipher suite")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suite(CipherSuite);

/// The accepted protocol versions and cipher suites. The default accepts TLS 1.2 and 1.3 with all
/// suites.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    min: Version,
    max: Version,
    suites: Vec<Suite>,
}

/// The versions and suites exclude each other, or a name is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The version is unknown.
    #[error("unknown TLS version {0:?}; write TLS1.2 or TLS1.3")]
    Version(String),
    /// The suite is unknown, or insecure.
    #[error("unsupported cipher suite {name}; choose from {}", supported.join(", "))]
    Suite {
        /// The name.
        name: String,
        /// The names of the supported suites for TLS 1.2.
        supported: Vec<String>,
    },
    /// The lowest version is above the highest one.
    #[error("the lowest TLS version is {min}, above the highest one, {max}; exchange them")]
    Order {
        /// The lowest version.
        min: Version,
        /// The highest version.
        max: Version,
    },
    /// Suites were chosen, but only TLS 1.3 is accepted.
    #[error("cipher suites can be chosen for TLS 1.2 only; omit them, or accept TLS1.2")]
    SuitesOfTls13,
}

impl Default for Protocol {
    fn default() -> Self {
        Self { min: Version::Tls12, max: Version::Tls13, suites: Vec::new() }
    }
}

impl Protocol {
    /// Accepts the versions from `min` to `max`. As in etcd, `suites` restricts TLS 1.2 only, and
    /// an empty list allows all suites.
    ///
    /// # Errors
    /// Fails if `min` is above `max`, or if there are suites although TLS 1.2 is not accepted.
    pub fn new(min: Version, max: Version, suites: Vec<Suite>) -> Result<Self, ProtocolError> {
        if min > max {
            return Err(ProtocolError::Order { min, max });
        }
        if min == Version::Tls13 && !suites.is_empty() {
            return Err(ProtocolError::SuitesOfTls13);
        }
        Ok(Self { min, max, suites })
    }

    /// Returns the lowest accepted version.
    pub fn min(&self) -> Version {
        self.min
    }

    /// Returns the highest accepted version.
    pub fn max(&self) -> Version {
        self.max
    }

    /// Returns the accepted suites of TLS 1.2. Empty: all.
    pub fn suites(&self) -> &[Suite] {
        &self.suites
    }

    pub(crate) fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = crate::algorithms::provider();
        if !self.suites.is_empty() {
            let is_chosen =
                |suite: &SupportedCipherSuite| self.suites.contains(&Suite(suite.suite()));
            provider.cipher_suites.retain(|it| it.tls13().is_some() || is_chosen(it));
        }
        Arc::new(provider)
    }

    pub(crate) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let is_accepted = |version: &&&SupportedProtocolVersion| match version.version {
            ProtocolVersion::TLSv1_2 => self.min == Version::Tls12,
            _ => self.max == Version::Tls13,
        };
        ALL_VERSIONS.iter().filter(is_accepted).copied().collect()
    }
}

impl FromStr for Version {
    type Err = ProtocolError;

    fn from_str(text: &str) -> Result<Self, ProtocolError> {
        match text {
            "TLS1.2" => Ok(Self::Tls12),
            "TLS1.3" => Ok(Self::Tls13),
            _ => Err(ProtocolError::Version(text.to_owned())),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tls12 => "TLS1.2",
            Self::Tls13 => "TLS1.3",
        })
    }
}

/// Parses a name such as `TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256`. Like Go, accepts the names of the
/// ChaCha20 suites with and without `_SHA256`.
impl FromStr for Suite {
    type Err = ProtocolError;

    fn from_str(name: &str) -> Result<Self, ProtocolError> {
        let has_name = |suite: &Suite| {
            let known = suite.to_string();
            known == name || known.strip_suffix("_SHA256") == Some(name)
        };
        Self::all().find(has_name).ok_or_else(|| {
            let tls12 = Self::all().map(|suite| suite.to_string());
            let supported = tls12.filter(|name| name.contains("_WITH_")).collect();
            ProtocolError::Suite { name: name.to_owned(), supported }
        })
    }
}

impl Suite {
    fn all() -> impl Iterator<Item = Self> {
        ring::ALL_CIPHER_SUITES.iter().map(|suite| Self(suite.suite()))
    }
}

/// Formats the name as Go does. rustls calls the suites of TLS 1.3 `TLS13_…`.
impl fmt::Display for Suite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{:?}", self.0).replace("TLS13_", "TLS_"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_go() {
        for name in [
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_AES_128_GCM_SHA256",
        ] {
            assert_eq!(name.parse::<Suite>().map(|suite| suite.to_string()), Ok(name.to_owned()));
        }
        assert_eq!(
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305".parse::<Suite>(),
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256".parse()
        );
        let error = "TLS_RSA_WITH_AES_128_CBC_SHA".parse::<Suite>().expect_err("insecure");
        let error = error.to_string();
        assert!(error.contains("choose from TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, "), "{error}");
        assert!(!error.contains("TLS_AES_"), "{error}");
    }

    #[test]
    fn suites_restrict_tls_1_2_only() {
        let suite: Suite = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".parse().expect("a suite");
        let protocol = Protocol::new(Version::Tls12, Version::Tls13, vec![suite]).expect("valid");
        let names: Vec<_> =
            protocol.provider().cipher_suites.iter().map(|it| Suite(it.suite())).collect();
        assert_eq!(names.len(), 4);
        assert!(names.contains(&suite));
    }

    #[test]
    fn versions_and_suites_must_fit_together() {
        use Version::{Tls12, Tls13};
        let suite: Suite = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".parse().expect("a suite");
        assert_eq!(Protocol::new(Tls12, Tls13, Vec::new()), Ok(Protocol::default()));
        assert_eq!(Protocol::new(Tls13, Tls13, vec![suite]), Err(ProtocolError::SuitesOfTls13));
        let order = Err(ProtocolError::Order { min: Tls13, max: Tls12 });
        assert_eq!(Protocol::new(Tls13, Tls12, Vec::new()), order);
        assert!("TLS1.1".parse::<Version>().is_err());
    }
}
