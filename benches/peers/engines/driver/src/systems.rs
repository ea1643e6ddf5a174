//! The systems, and their node programs.

use clap::ValueEnum;

/// A library, or one way to call it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum System {
    /// Kontiki with an App and exactly-once calls: all but memory, updates and slow-reads
    Execute,
    /// The same with execute_many: writes of disk
    Many,
    /// The same with execute_stream in one task: writes of disk and slow
    Stream,
    /// The same with App::STANDBY: accounts, arrivals and single
    Standby,
    /// The same with its rows in tables: rows, updates and slow-reads
    Tables,
    /// Like tables, with App::PREFETCH: updates and slow-reads
    Prefetch,
    /// Like tables, with a cache of 1 GiB: rows
    Cached,
    /// Like execute, at the commit of --earlier
    Earlier,
    /// Like many, at that commit
    EarlierMany,
    /// `stream` of the earlier commit
    EarlierStream,
    /// Like tables, at that commit
    EarlierTables,
    /// Kontiki with a plain state machine: disk, orders and memory
    Propose,
    /// The Go library: all but remote, outside and memory
    Dragonboat,
    /// The Go library hashicorp/raft: disk, rate, accounts, arrivals and single
    Hashicorp,
    /// The Java library SOFAJRaft: writes of disk
    Jraft,
    /// Aeron Cluster, in Java, whose threads poll: writes of disk
    Aeron,
    /// The Rust library: disk, slow, orders, documents and memory
    Openraft,
    /// The same, waiting 1 ms for further commands: disk, slow, orders and documents
    OpenraftLinger,
    /// No Raft, only sends and syncs the bytes: writes of disk
    Limit,
}

impl System {
    /// Returns the name in tables and in the picture.
    pub fn name(self) -> &'static str {
        match self {
            Self::Execute => "execute",
            Self::Many => "execute_many",
            Self::Stream => "execute_stream",
            Self::Standby => "STANDBY",
            Self::Tables => "Tables",
            Self::Prefetch => "PREFETCH",
            Self::Cached => "table_cache_bytes",
            Self::EarlierTables => "earlier Tables",
            Self::Earlier => "earlier execute",
            Self::EarlierMany => "earlier execute_many",
            Self::EarlierStream => "earlier execute_stream",
            Self::Propose => "propose",
            Self::Dragonboat => "dragonboat",
            Self::Hashicorp => "hashicorp/raft",
            Self::Jraft => "SOFAJRaft",
            Self::Aeron => "Aeron",
            Self::Openraft => "openraft",
            Self::OpenraftLinger => "openraft, lingering",
            Self::Limit => "limit",
        }
    }

    /// Returns the file name of the node program. Those of `Language::Rust` are also packages.
    pub fn program(self) -> &'static str {
        match self {
            Self::Execute
            | Self::Many
            | Self::Stream
            | Self::Standby
            | Self::Tables
            | Self::Prefetch
            | Self::Cached
            | Self::Propose => "node-kontiki",
            Self::Earlier | Self::EarlierMany | Self::EarlierStream | Self::EarlierTables => {
                "node-earlier"
            }
            Self::Dragonboat => "dragonboat",
            Self::Hashicorp => "hashicorp",
            Self::Jraft => "engines/JRaftNode.class",
            Self::Aeron => "engines/AeronNode.class",
            Self::Openraft | Self::OpenraftLinger => "node-openraft",
            Self::Limit => "node-limit",
        }
    }

    pub fn language(self) -> Language {
        match self {
            Self::Dragonboat | Self::Hashicorp => Language::Go,
            Self::Jraft | Self::Aeron => Language::Java,
            Self::Earlier | Self::EarlierMany | Self::EarlierStream | Self::EarlierTables => {
                Language::EarlierRust
            }
            _ => Language::Rust,
        }
    }

    pub fn is_kontiki(self) -> bool {
        self.program() == Self::Execute.program()
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Language {
    Rust,
    /// Rust, with the crates of an earlier commit.
    EarlierRust,
    Go,
    Java,
}
