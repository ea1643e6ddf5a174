//! Checks the settings that depend on each other.

use std::path::PathBuf;
use std::time::Duration;

use super::declare::given;
use super::features::Features;
use super::rules::log_output;
use super::{
    AuditConfig, AutoCompaction, CompactionMode, ConfigError, CorruptionChecks,
    ELECTION_TIMEOUT_MS_MAX, HEARTBEATS_PER_ELECTION_MIN, LeaseReads, MAX_REQUEST_BYTES_MAX,
    Period, Settings,
};

pub fn check_name(name: &str) -> Result<(), ConfigError> {
    if name.is_empty() {
        return Err(ConfigError::Empty { setting: "name" });
    }
    match name.chars().find(|&letter| ",=/\\".contains(letter) || letter.is_control()) {
        None => Ok(()),
        Some(letter) => Err(ConfigError::InvalidName { name: name.to_owned(), letter }),
    }
}

pub(super) fn lease_reads(
    settings: &Settings,
    election_timeout: Duration,
) -> Result<Option<LeaseReads>, ConfigError> {
    let clock_error_ppm = given!(settings.lease_clock_error).value();
    let margin = settings.lease_margin.map_or(election_timeout / 20, Duration::from_millis);
    let drift = election_timeout.mul_f64(2.0 * f64::from(clock_error_ppm) / 1e6);
    if settings.lease_reads != Some(true) {
        return Ok(None);
    }
    if drift + margin >= election_timeout {
        let election_ms = election_timeout.as_millis() as u64;
        return Err(ConfigError::LeaseEmpty { election_ms });
    }
    Ok(Some(LeaseReads { clock_error_ppm, margin }))
}

/// Settings take precedence over feature gates.
pub(super) fn corruption_checks(settings: &Settings, features: Features) -> CorruptionChecks {
    let unless_zero = |Period(time)| (!time.is_zero()).then_some(time);
    let checks_compactions = settings.compact_hash_check.or(features.compact_hash_check);
    CorruptionChecks {
        at_start: settings.initial_corrupt_check.or(features.initial_corrupt_check) == Some(true),
        every: unless_zero(given!(settings.corrupt_check_time).value()),
        after_compaction: unless_zero(given!(settings.compact_hash_check_time).value())
            .filter(|_| checks_compactions == Some(true)),
    }
}

pub(super) fn stall_timeout(
    settings: &Settings,
    heartbeat: Duration,
) -> Result<Duration, ConfigError> {
    let heartbeat_ms = heartbeat.as_millis() as u64;
    let mut stall = given!(settings.disk_stall_timeout);
    // The default is longer if heartbeats are slow.
    stall.default = stall.default.max(Some(2 * heartbeat_ms));
    let stall_ms = stall.up_to(u64::MAX)?;
    if stall_ms < 2 * heartbeat_ms {
        return Err(ConfigError::StallTooShort { stall_ms, heartbeat_ms });
    }
    Ok(Duration::from_millis(stall_ms))
}

/// Returns the heartbeat interval and the election timeout.
pub(super) fn timing(settings: &Settings) -> Result<(Duration, Duration), ConfigError> {
    let heartbeat_ms = given!(settings.heartbeat_interval).up_to(ELECTION_TIMEOUT_MS_MAX)?;
    let election_ms = given!(settings.election_timeout).up_to(ELECTION_TIMEOUT_MS_MAX)?;
    if election_ms < HEARTBEATS_PER_ELECTION_MIN * heartbeat_ms {
        return Err(ConfigError::ElectionTooShort { heartbeat_ms, election_ms });
    }
    Ok((Duration::from_millis(heartbeat_ms), Duration::from_millis(election_ms)))
}

/// Reduces `--max-request-bytes` to the size of a log entry, with a warning. etcd accepts larger
/// values, so they are not an error.
pub(super) fn request_bytes(
    settings: &Settings,
    warnings: &mut Vec<String>,
) -> Result<usize, ConfigError> {
    let max = MAX_REQUEST_BYTES_MAX;
    let bytes = given!(settings.max_request_bytes).up_to(u64::MAX)?;
    if bytes > max {
        warnings.push(format!("max-request-bytes is reduced to {max}, the limit of a log entry"));
    }
    Ok(bytes.min(max) as usize)
}

/// Returns the interval and the timeout of pings. Zero for either disables them.
pub(super) fn keepalive(settings: &Settings) -> Option<(Duration, Duration)> {
    let Period(interval) = given!(settings.grpc_keepalive_interval).value();
    let Period(timeout) = given!(settings.grpc_keepalive_timeout).value();
    (!interval.is_zero() && !timeout.is_zero()).then_some((interval, timeout))
}

/// Parses the retention like etcd: a plain number is in hours or revisions, depending on the mode.
/// In revision mode, a duration is converted to its number of nanoseconds.
pub(super) fn auto_compaction(settings: &Settings) -> Result<Option<AutoCompaction>, ConfigError> {
    let mode = given!(settings.auto_compaction_mode).value();
    let retention = given!(settings.auto_compaction_retention).value();
    let count = if retention.is_empty() { Some(0) } else { retention.parse::<u32>().ok() };
    let duration = retention.parse::<Period>().ok().map(|Period(time)| time);
    let compaction = match (mode, count, duration) {
        (CompactionMode::Periodic, Some(hours), _) => {
            AutoCompaction::Periodic(Duration::from_secs(u64::from(hours) * 3600))
        }
        (CompactionMode::Periodic, None, Some(time)) => AutoCompaction::Periodic(time),
        (CompactionMode::Revision, Some(count), _) => AutoCompaction::Revisions(count.into()),
        (CompactionMode::Revision, None, Some(time)) => {
            AutoCompaction::Revisions(i64::try_from(time.as_nanos()).unwrap_or(i64::MAX))
        }
        (_, None, None) => return Err(ConfigError::Retention { retention }),
    };
    let is_off = matches!(
        compaction,
        AutoCompaction::Periodic(Duration::ZERO) | AutoCompaction::Revisions(0)
    );
    Ok((!is_off).then_some(compaction))
}

/// Returns the settings of the audit log, or `None` without one.
pub(super) fn audit(settings: &Settings) -> Result<Option<AuditConfig>, ConfigError> {
    let has_reads = given!(settings.audit_log_reads).value();
    match &settings.audit_log {
        Some(output) => {
            Ok(Some(AuditConfig { output: log_output(output, "audit-log")?, has_reads }))
        }
        None if has_reads => {
            Err(ConfigError::Requires { given: "audit-log-reads", missing: "audit-log" })
        }
        None => Ok(None),
    }
}

pub(super) fn data_dir(data_dir: Option<PathBuf>, name: &str) -> Result<PathBuf, ConfigError> {
    let data_dir = data_dir.unwrap_or_else(|| default_data_dir(name));
    if data_dir.as_os_str().is_empty() {
        return Err(ConfigError::Empty { setting: "data-dir" });
    }
    Ok(data_dir)
}

pub fn default_data_dir(name: &str) -> PathBuf {
    format!("{name}.kontiki").into()
}
