//! Translates the settings of the server into those of the engine.

use kontiki::Builder;

use super::backend;
use super::bootstrap::Origin;
use super::data_dir::log_dir;
use crate::config::{ServeConfig, ServerUrl, bound_address};

/// The size of a log segment. Smaller segments are deleted sooner after a snapshot.
const SEGMENT_BYTES: u64 = 64 << 20;
/// The maximum size of recent entries kept in memory for followers. Older ones are read from the log.
const RECENT_BYTES_MAX: usize = 1 << 20;

pub(crate) fn builder(config: &ServeConfig, origin: &Origin) -> Builder {
    let mut builder = origin
        .builder(config)
        .data_dir(log_dir(config))
        .remote_callers()
        .heartbeat_interval(config.heartbeat_interval)
        .election_timeout(config.election_timeout)
        .call_timeout(backend::request_timeout(config))
        .entry_bytes_max(config.max_request_bytes)
        .recent_bytes_max(RECENT_BYTES_MAX)
        .segment_bytes(SEGMENT_BYTES)
        .snapshot_entries(config.snapshot_count)
        .snapshot_bytes(config.snapshot_bytes)
        .log_retention(config.log_retention)
        .log_retention_bytes(config.log_retention_bytes)
        .disk_stall_timeout(config.disk_stall_timeout);
    if let Some(bytes) = config.snapshot_bytes_per_second {
        builder = builder.snapshot_bytes_per_second(bytes);
    }
    if let Some(tls) = &config.peer_tls {
        builder = builder.tls(tls.clone());
    }
    if let Some(lease) = config.lease_reads {
        builder = builder.lease_reads(lease.clock_error_ppm, lease.margin);
    }
    let urls: Vec<ServerUrl> = config.listen_peer_urls.iter().cloned().map(Into::into).collect();
    for url in &urls {
        let address = bound_address(url, &urls);
        let scheme = if url.has_tls() { "https" } else { "http" };
        builder = builder.listen(format!("{scheme}://{address}"));
    }
    builder
}
