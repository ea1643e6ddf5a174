//! The builder's settings for a pluggable log and a pluggable transport. Each stores a function,
//! which every start calls once: first that of the log, then that of the transport.
//!
//! A custom part serves a single group, never a multi-Raft host. The start refuses the settings
//! that need the built-in part, instead of ignoring them. Snapshots and tables stay in the data
//! directory.

use std::io;

use super::Builder;
use crate::peers::{Endpoint, Peers};
use crate::start::own_log::{OpenOwnLog, RecoverableLog};
use crate::start::own_transport::StartOwnTransport;

/// Parts of your own, for a single group.
impl Builder {
    /// Stores the entries and the votes in a log of your own. Each start calls `open` once, after it has
    /// checked the settings. `open` must fail while another node uses the log.
    ///
    /// Snapshots and tables stay in the [`data_dir`](Self::data_dir). An empty log counts as an empty
    /// disk, so [`rejoin`](Self::rejoin) replaces a member that has lost its log. A node whose directory
    /// shows that it had a log [never founds](Self::never_found) a group.
    ///
    /// [`found_from_backup`](Self::found_from_backup) needs an empty log and an empty directory.
    ///
    /// The start refuses [`recover`](Self::recover),
    /// [`return_after_removal`](Self::return_after_removal), [`segment_bytes`](Self::segment_bytes) and
    /// [`start_host`](Self::start_host). Kontiki does not scrub, repair or measure your log, and does not
    /// start a node that has lost a snapshot which it needs.
    #[doc(alias("storage", "LogStore", "WAL"))]
    #[must_use]
    pub fn log<L: RecoverableLog>(
        mut self,
        open: impl Fn() -> Result<L, L::Error> + Send + Sync + 'static,
    ) -> Self {
        self.settings.own_log = Some(OpenOwnLog::new(open));
        self
    }

    /// Connects the members through a transport of your own. Each start calls `start` once, when the log
    /// is open. The transport delivers to the [`Endpoint`], which refuses members that have lost their
    /// disk. The node drops the transport when it stops.
    ///
    /// The addresses in [`members`](Self::members) may be any text, which the transport gets from
    /// [`Peers::on_membership_changed`]. Later starts take them from the log.
    ///
    /// A node with an empty directory cannot ask for its group. It founds one, unless it must
    /// [never found](Self::never_found); it then waits until a leader adds and calls it.
    ///
    /// The start refuses [`start_host`](Self::start_host), and the settings of the built-in transport:
    /// `join`, `rejoin`, `auto_join`, `address`, `listen`, `mount`, `secret`, `tls`, `admin_without_tls`,
    /// `serve_callers` and `snapshot_bytes_per_second`. The command line cannot reach the node.
    #[doc(alias("network", "RPC"))]
    #[must_use]
    pub fn transport<T: Peers>(
        mut self,
        start: impl Fn(Endpoint) -> io::Result<T> + Send + Sync + 'static,
    ) -> Self {
        self.settings.own_transport = Some(StartOwnTransport::new(start));
        self
    }
}
