//! Expiry monitoring: the validity periods of certificates and revocation lists (CRLs), and
//! warnings before they end.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::pki_types::CertificateDer;
use tokio::time::{Instant, sleep};
use x509_parser::prelude::{ASN1Time, CertificateRevocationList};

use crate::certificate::parse;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The longest time before an expiry in which warnings are logged.
const NOTICE_MAX: Duration = DAY.saturating_mul(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The validity of a certificate or a revocation list that is in use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Expiry {
    /// The use of the certificate or list.
    pub kind: ExpiryKind,
    /// The subject of a certificate, or the issuer of a list, such as `CN=node1`.
    pub subject: String,
    /// The serial number of a certificate in hexadecimal. Empty for a list.
    pub serial: String,
    /// The end of the validity.
    pub not_after: SystemTime,
    /// The beginning of the validity.
    pub not_before: SystemTime,
}

/// The thing that expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ExpiryKind {
    /// The certificate of this side, or an intermediate certificate that is sent with it.
    Own,
    /// A trusted certificate, usually that of an authority.
    Trusted,
    /// A revocation list. It stays in effect after the time of its next update.
    RevocationList,
}

impl ExpiryKind {
    /// Returns `own`, `trusted` or `crl`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Trusted => "trusted",
            Self::RevocationList => "crl",
        }
    }
}

impl Expiry {
    /// Returns the length of the validity.
    pub fn lifetime(&self) -> Duration {
        self.not_after.duration_since(self.not_before).unwrap_or_default()
    }

    pub(crate) fn of_certificate(kind: ExpiryKind, der: &CertificateDer<'_>) -> Option<Self> {
        let certificate = parse(der).ok()?;
        Some(Self {
            kind,
            subject: certificate.subject().to_string(),
            serial: format!("{:x}", certificate.serial),
            not_after: system_time(certificate.validity().not_after),
            not_before: system_time(certificate.validity().not_before),
        })
    }

    /// Returns `None` if the list names no next update.
    pub(crate) fn of_list(list: &CertificateRevocationList<'_>) -> Option<Self> {
        Some(Self {
            kind: ExpiryKind::RevocationList,
            subject: list.issuer().to_string(),
            serial: String::new(),
            not_after: system_time(list.next_update()?),
            not_before: system_time(list.last_update()),
        })
    }

    /// Returns the warning that is due at `now`. The notice depends on the lifetime, because
    /// certificates that are renewed automatically may be valid for only hours.
    fn warning(&self, now: SystemTime) -> Option<&'static str> {
        let notice = NOTICE_MAX.min(self.lifetime() / 5);
        match (self.not_after.duration_since(now), self.kind) {
            (Ok(left), _) if left >= notice => None,
            (Ok(_), ExpiryKind::RevocationList) => Some("a revocation list expires soon; renew it"),
            (Err(_), ExpiryKind::RevocationList) => Some("a revocation list has expired; renew it"),
            (Ok(_), _) => Some("a certificate expires soon; renew it"),
            (Err(_), _) => Some("a certificate has expired; renew it"),
        }
    }
}

/// Logs a warning each day for everything in `expiries` that is in the last fifth of its validity
/// and has less than 30 days left, or that has expired. Never returns.
///
/// `port` says in the log where the certificates are used.
pub async fn warn_before_expiry(port: &str, expiries: impl Fn() -> Vec<Expiry>) {
    let mut logged: Vec<(Expiry, &str, Instant)> = Vec::new();
    loop {
        logged.retain(|(.., at)| at.elapsed() < DAY);
        for expiry in expiries() {
            let Some(warning) = expiry.warning(SystemTime::now()) else { continue };
            if logged.iter().any(|(it, text, _)| *it == expiry && *text == warning) {
                continue;
            }
            let Expiry { kind, subject, serial, not_after, .. } = &expiry;
            let kind = kind.name();
            tracing::warn!(port, kind, subject, serial, not_after = date(*not_after), "{warning}");
            logged.push((expiry, warning, Instant::now()));
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn system_time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}

fn date(time: SystemTime) -> Option<String> {
    let seconds = time.duration_since(UNIX_EPOCH).ok()?.as_secs().try_into().ok()?;
    ASN1Time::from_timestamp(seconds).ok().map(|time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_in_the_last_fifth_of_the_validity_but_for_at_most_30_days() {
        const SOON: Option<&str> = Some("a certificate expires soon; renew it");
        for (lifetime, age, expected) in [
            (10, 7, None),
            (10, 9, SOON),
            (365, 334, None),
            (365, 336, SOON),
            (365, 366, Some("a certificate has expired; renew it")),
        ] {
            let expiry = Expiry {
                kind: ExpiryKind::Own,
                subject: String::new(),
                serial: String::new(),
                not_after: UNIX_EPOCH + DAY * lifetime,
                not_before: UNIX_EPOCH,
            };
            assert_eq!(expiry.warning(UNIX_EPOCH + DAY * age), expected, "{age} of {lifetime}");
        }
    }
}
