//! The real world for tests: processes, nodes, free ports, faulty connections, certificates and a
//! browser.
//!
//! The process tests, the torture test, the rehearsal and the benchmarks all start their nodes with it.
//! Without the feature `store`, it depends on no other crate of the workspace, so the tests of each can use it.
//! Its functions panic where the machine fails them, with the reason.

pub mod browser;
pub mod certificates;
mod node;
// `kontiki_server::ports`, without the time that it takes to compile the server. Each copy has its
// own counter, so a program must use only one of them.
#[path = "../../../server/src/ports.rs"]
pub mod ports;
mod process;
pub mod proxy;
mod requirements;
#[cfg(feature = "store")]
pub mod store;
mod wait;
pub mod web;

pub use node::{ELECTION_MS, HEARTBEAT_MS, Node, Program, Serve};
pub use process::{Process, Ran, command, run_to_end};
pub use requirements::skip;
pub use wait::{DEADLINE, eventually, poll, until, with_deadline};

/// Returns `127.0.0.1:PORT` with a free port.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", ports::free(1)[0])
}
