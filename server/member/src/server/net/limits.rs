//! Resource limits for clients that are not configurable. Those that protect memory are [`Scaled`].

mod memory;

use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use memory::Memory;

/// The memory of the process from which [`Scaled`] limits have their full values.
const MEMORY_FULL: u64 = 4 << 30;
/// The memory below which they shrink no further, so that the largest request still fits.
const MEMORY_LEAST: u64 = 256 << 20;

/// The memory of this process at its start.
static MEMORY: LazyLock<Option<Memory>> = LazyLock::new(|| memory::find(Path::new("/")));

/// The file descriptors reserved for the node: 128 for tables (see `store/disk/tables.rs`), the others
/// for the log, snapshots and peers.
const FILES_RESERVED: u64 = 256;
/// The minimum connection limit, even if fewer files can be opened.
const CONNECTIONS_MIN: usize = 16;
/// The maximum connection limit. An idle connection takes about 20 KiB.
const CONNECTIONS_MAX: Scaled = Scaled(16 << 10);

/// The maximum idle time of a connection. gRPC clients receive a GOAWAY, and reconnect for their
/// next request.
pub(crate) const IDLE_TIME_MAX: Duration = Duration::from_secs(300);
/// The maximum idle time while the connection limit is reached. New clients need some time to send
/// their first request.
pub(crate) const IDLE_TIME_CROWDED: Duration = Duration::from_millis(500);
/// The same for a client that has made requests. Within this range, it gets [`PAUSES_CROWDED`] times its
/// longest pause between two of them.
pub(crate) const IDLE_TIME_IN_USE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(4)];
pub(crate) const PAUSES_CROWDED: u32 = 4;
/// The maximum time for a TLS handshake, as in etcd.
pub(crate) const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// The pause after a failed accept.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The time for a client to close its connection after a GOAWAY.
pub(crate) const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);
/// The maximum time for a request to arrive. Allows 1.5 MiB at 26 KiB/s.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// The maximum number of open requests, including streams. Each takes about 10 KiB.
pub(crate) const REQUESTS_MAX: Scaled = Scaled(50_000);
/// The maximum memory for the headers of all open requests. Typical headers take 300 bytes.
pub(crate) const HEADERS_BYTES_MAX: Scaled = Scaled(16 << 20);
/// The maximum memory for all incomplete requests: 170 requests of the default maximum size.
pub(crate) const INCOMPLETE_BYTES_MAX: Scaled = Scaled(256 << 20);
/// The maximum memory for the decompressed requests of all open calls.
pub(crate) const DECOMPRESSED_BYTES_MAX: Scaled = Scaled(128 << 20);
/// The maximum memory for large unread responses. Without it, a client could request the whole
/// store repeatedly without reading the responses.
pub(crate) const UNREAD_BYTES_MAX: Scaled = Scaled(1 << 30);
/// The maximum memory for unread responses below [`LARGE_BYTES_MIN`]. The budget is separate, so
/// that large unread responses do not block small ones.
pub(crate) const UNREAD_SMALL_BYTES_MAX: Scaled = Scaled(128 << 20);
/// The minimum size of a large response.
pub(crate) const LARGE_BYTES_MIN: usize = 64 << 10;
/// The minimum size of a response that counts as unread. [`REQUESTS_MAX`] limits the smaller ones.
pub(crate) const UNREAD_BYTES_MIN: usize = 4 << 10;
/// The maximum size of the small responses that a connection sends together: one TLS record.
pub(crate) const CORKED_BYTES_MAX: usize = 16 << 10;
/// The maximum time for a client to read a response. Allows 100 MiB at 175 KiB/s.
pub(crate) const UNREAD_TIME_MAX: Duration = Duration::from_secs(600);
/// The same limit while unread responses use more than half of a budget.
pub(crate) const UNREAD_TIME_CROWDED: Duration = Duration::from_secs(30);
/// The maximum size of request headers in HTTP/2, and of the read buffer in HTTP/1, which must hold
/// all headers.
pub(crate) const HTTP2_HEADERS_MAX: u32 = 16 << 10;
pub(crate) const HTTP1_BUFFER_MAX: usize = 64 << 10;

/// The HTTP/2 flow-control window of a stream. A request of the default maximum size needs no
/// further round trip.
pub(crate) const STREAM_WINDOW: u32 = 2 << 20;
/// The window of a connection, which limits the data that waits in the HTTP/2 library. For each
/// small frame there, the library charges the difference to 256 bytes, and closes the connection
/// when the sum exceeds half of this window.
pub(crate) const CONNECTION_WINDOW: u32 = 5 << 20;
/// The maximum size of the requests that are [read ahead](super::read_ahead) in one stream: 280,000
/// renewals of leases with random ids.
pub(crate) const BACKLOG_BYTES_MAX: usize = 4 << 20;
/// The same for all streams.
pub(crate) const BACKLOGS_BYTES_MAX: Scaled = Scaled(64 << 20);

/// The maximum number of concurrent reads on blocking threads.
pub(crate) const READS_MAX: usize = 64;
/// The maximum number of threads on which small reads wait while entries are applied.
pub(crate) const LOOKUPS_MAX: usize = 4;
/// The maximum number of concurrent reads of the whole store, for hashes and defragmentation.
pub(crate) const SCANS_MAX: usize = 2;
/// The maximum number of concurrent JSON translations of large texts. Each can occupy a core for
/// a second.
pub(crate) const TRANSLATIONS_MAX: usize = 2;
/// The maximum number of large messages that are compressed concurrently, and of those that are
/// decompressed.
pub(crate) const COMPRESSIONS_MAX: usize = 2;
/// The maximum number of concurrent backups. Each keeps old versions on disk.
pub(crate) const BACKUPS_MAX: usize = 8;
/// The maximum number of concurrent streams of large ranges. Each takes up to 2 MiB, and keeps old
/// versions on disk.
pub(crate) const RANGE_STREAMS_MAX: Scaled = Scaled(256);
/// The maximum memory for lines of the audit log that are not written yet.
pub(crate) const AUDIT_BYTES_MAX: usize = 16 << 20;
/// The maximum length of an error in the audit log, and of a request that failed.
pub(crate) const AUDIT_TEXT_MAX: usize = 4 << 10;
/// The maximum number of bytes per second for failed requests without a user in the audit log: 1.4 GB
/// per day.
pub(crate) const AUDIT_STRANGERS_RATE: u32 = 16 << 10;
/// The time whose share of the audit log they may use at once.
pub(crate) const AUDIT_STRANGERS_WINDOW: Duration = Duration::from_secs(60);
/// The maximum time that a client can pause while it receives a backup or a range.
pub(crate) const STREAM_PAUSE_MAX: Duration = Duration::from_secs(60);

/// A limit with its full value. It shrinks in proportion if the process has less memory than
/// [`MEMORY_FULL`].
#[derive(Clone, Copy)]
pub(crate) struct Scaled(usize);

impl Scaled {
    /// Returns the limit for this process.
    pub(crate) fn get(self) -> usize {
        self.with_memory(MEMORY.as_ref().map_or(MEMORY_FULL, |memory| memory.bytes))
    }

    fn with_memory(self, bytes: u64) -> usize {
        (self.0 as u64 * bytes.clamp(MEMORY_LEAST, MEMORY_FULL) / MEMORY_FULL) as usize
    }
}

/// Logs the memory of the process, and the limits that follow from it.
pub(crate) fn log_budgets(connections: usize) {
    tracing::info!(
        memory_mib = MEMORY.as_ref().map(|memory| memory.bytes >> 20),
        source = MEMORY.as_ref().and_then(|memory| memory.source.to_str()),
        large_responses_mib = UNREAD_BYTES_MAX.get() >> 20,
        small_responses_mib = UNREAD_SMALL_BYTES_MAX.get() >> 20,
        incomplete_requests_mib = INCOMPLETE_BYTES_MAX.get() >> 20,
        decompressed_requests_mib = DECOMPRESSED_BYTES_MAX.get() >> 20,
        waiting_requests_mib = BACKLOGS_BYTES_MAX.get() >> 20,
        headers_mib = HEADERS_BYTES_MAX.get() >> 20,
        requests = REQUESTS_MAX.get(),
        range_streams = RANGE_STREAMS_MAX.get(),
        connections,
        "limits for clients"
    );
}

/// Returns the limit of open files of this process, or `None` without a limit.
pub(crate) fn open_files_max() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

/// Returns the limit of client connections for a process that can open `files` files.
pub(crate) fn connections_max(files: Option<u64>) -> usize {
    let left = files.map_or(u64::MAX, |files| files.saturating_sub(FILES_RESERVED));
    usize::try_from(left).unwrap_or(usize::MAX).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX.get())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MAX_REQUEST_BYTES_MAX;

    #[test]
    fn limits_shrink_with_the_memory_between_256_mib_and_4_gib() {
        let mib = |memory: u64| UNREAD_BYTES_MAX.with_memory(memory << 20) >> 20;
        assert_eq!([0, 256, 1000, 4096, 1 << 40].map(mib), [64, 64, 250, 1024, 1024]);
    }

    #[test]
    fn the_largest_request_fits_with_the_least_memory() {
        // Base64 in JSON adds a third.
        assert!(INCOMPLETE_BYTES_MAX.with_memory(0) as u64 >= 2 * MAX_REQUEST_BYTES_MAX);
        assert!(DECOMPRESSED_BYTES_MAX.with_memory(0) as u64 > MAX_REQUEST_BYTES_MAX);
    }
}
