//! The reasons why a node cannot start, or has stopped.

use std::io;

use kontiki::{StartError, StopReason};
use kontiki_tls::TlsError;

use crate::config::{ConfigError, ServerUrl};
use crate::store::StoreError;

/// The node cannot start, or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The data directory cannot be created.
    #[error("cannot create the data directory {path}: {error}; choose another with --data-dir")]
    DataDir {
        /// The directory.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// The data directory belongs to an etcd server, whose files cannot be read.
    #[error(
        "{dir} contains the data of etcd, which Kontiki cannot open; choose another --data-dir, \
         and copy the data with kontiki import"
    )]
    EtcdData {
        /// The directory.
        dir: String,
    },
    /// A client or metrics address cannot be bound.
    #[error(
        "cannot listen on {url} for {purpose}: {error}; stop the process that uses the port, or \
         choose another address with --{setting}"
    )]
    Listen {
        /// The purpose of the address: `clients` or `metrics`.
        purpose: &'static str,
        /// The setting that contains the address.
        setting: &'static str,
        /// The address.
        url: ServerUrl,
        /// The cause.
        error: io::Error,
    },
    /// A certificate for clients cannot be used.
    #[error("{0}; correct the TLS settings for clients, such as --cert-file or --trusted-ca-file")]
    Certificate(TlsError),
    /// The certificate of `--auto-tls` cannot be generated.
    #[error("cannot generate a certificate: {0}; set --cert-file and --key-file instead")]
    GenerateCertificate(io::Error),
    /// The log is missing. The node must not vote again, because its previous votes are unknown.
    #[error(
        "the store {store} exists, but its log {log} is missing; this node must not rejoin the \
         cluster without its earlier votes: restore the log, or replace the node by a new member \
         with an empty directory (kontiki member replace)"
    )]
    LogLost {
        /// The directory of the store.
        store: String,
        /// The expected directory of the log.
        log: String,
    },
    /// The settings do not identify this node.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The cluster to join does not answer or does not know this node, or the directory holds a second cluster.
    #[error("{0}")]
    Join(String),
    /// The directory holds a second cluster, and a majority of the first one has answered. An operator must decide.
    #[error("{0}")]
    SecondCluster(String),
    /// The data directory belongs to another node.
    #[error(
        "{dir} belongs to node {found}, but this node is named {name}: choose another \
         --data-dir, or start with --name={found}"
    )]
    OtherName {
        /// The directory.
        dir: String,
        /// The name of the node that owns the directory.
        found: String,
        /// The name of this node.
        name: String,
    },
    /// The store cannot be opened.
    #[error("cannot open the store in {path}: {error}{}", store_advice(error))]
    Store {
        /// The directory of the store.
        path: String,
        /// The cause.
        error: StoreError,
    },
    /// The data of this node differs from that of a majority, even after a rebuild.
    #[error(
        "the data of this node is corrupt: it differs from that of the other members, even after a \
         rebuild; check the memory of this machine, and replace the member (kontiki member replace)"
    )]
    Corrupt,
    /// The keys for tokens cannot be read.
    #[error("{0}; correct --auth-token")]
    AuthToken(String),
    /// The trace file cannot be written.
    #[error("cannot write the trace {path}: {error}; choose another file with --trace")]
    Trace {
        /// The file.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// The audit log cannot be written.
    #[error("cannot write the audit log {output}: {error}; choose another file with --audit-log")]
    AuditLog {
        /// The file.
        output: String,
        /// The cause.
        error: io::Error,
    },
    /// The engine failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The engine stopped because of an error.
    #[error("the node stopped: {0}")]
    Stopped(StopReason),
    /// The client listeners failed.
    #[error("the client server failed: {0}")]
    Serve(String),
}

fn store_advice(error: &StoreError) -> &'static str {
    match error.is_damage() {
        true => {
            "; put back a copy of the store or restore a backup, or, if the log is complete, move \
             the store away to rebuild it from the log"
        }
        false => "",
    }
}
