//! The connection between a candidate and its watchdog: lines of JSON on a Unix socket.
//!
//! The standard streams belong to the program, so the watchdog connects to an abstract address.
//! Any process can use such an address, so each side checks the process id of the other. The kernel
//! closes the connection when either of them ends.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use kontiki_client::concurrency::Fence;
use kontiki_client::concurrency::clock::BootInstant;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Command;

use super::process::Process;
use super::program::StartError;
use super::witness::Witness;
use crate::cli::Failure;

/// The name of the watchdog in lists of processes. `pkill kontiki` must not match it.
pub(super) const WATCHDOG_NAME: &str = "elect-watchdog";

/// A message to the watchdog. Times are those of [`BootInstant`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// Starts the program.
    Start { token: u64, key: String, deadline_us: u64 },
    /// Replaces the deadline by a later one.
    Extend { deadline_us: u64 },
    /// Stops the program, because the candidate has got a signal. `is_signalled`: so has the program.
    Stop { is_signalled: bool },
    /// Passes a signal on to the program, unless that is in `reached_group`, which has got it already.
    Pass { signal: i32, reached_group: Option<Process> },
}

/// A message to the candidate.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    Started { pid: i32 },
    Ended(Ending),
}

/// The reason why no process of the program is left.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Ending {
    Exited(u8),
    Signalled(i32),
    CannotStart(StartError),
    /// The deadline passed before the start.
    NotStarted,
    /// The deadline passed while the program ran.
    Expired,
    /// The store no longer has the lease or the key.
    Removed,
    WatchdogFailed,
}

/// One end of the connection.
pub(super) struct Link(Lines<BufReader<UnixStream>>);

impl Order {
    pub(super) fn start(fence: &Fence, deadline: BootInstant) -> Self {
        let key = String::from_utf8_lossy(fence.key()).into_owned();
        Self::Start { token: fence.token().0, key, deadline_us: deadline.as_micros() }
    }
}

impl Link {
    /// Starts a watchdog for `command` in the group of the witness, and waits until it has connected.
    pub(super) async fn to_watchdog(
        grace: Duration,
        command: &[OsString],
        witness: &Witness,
    ) -> Result<Self, Failure> {
        let failed = |error| Failure::new(format!("cannot start the watchdog: {error}"));
        let address = format!("{:032x}", rand::random::<u128>());
        let listener = UnixListener::bind(format!("\0{address}")).map_err(failed)?;
        // This path leads to the running binary even after an upgrade has replaced its file.
        let mut watchdog = Command::new("/proc/self/exe");
        watchdog.arg0(WATCHDOG_NAME).args(["watchdog", &address, &grace.as_micros().to_string()]);
        if let Some(group) = witness.own_group() {
            watchdog.process_group(group);
        }
        let mut watchdog = watchdog.arg("--").args(command).spawn().map_err(failed)?;
        let pid = watchdog.id().map(u32::cast_signed);
        loop {
            let (stream, _) = tokio::select! {
                accepted = listener.accept() => accepted.map_err(failed)?,
                status = watchdog.wait() => {
                    return Err(failed(io::Error::other(status.map_err(failed)?.to_string())));
                }
            };
            if let Some(link) = Self::with_peer(stream, pid) {
                return Ok(link);
            }
        }
    }

    /// Connects to the parent of this process. Returns `None` if it has ended.
    pub(super) async fn to_candidate(address: &str) -> Option<Self> {
        let stream = UnixStream::connect(format!("\0{address}")).await.ok()?;
        Self::with_peer(stream, rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get()))
    }

    fn with_peer(stream: UnixStream, pid: Option<i32>) -> Option<Self> {
        (stream.peer_cred().ok()?.pid()? == pid?).then(|| Self(BufReader::new(stream).lines()))
    }

    /// Sends a message. Returns `None` if the other process has ended.
    pub(super) async fn send(&mut self, message: &impl Serialize) -> Option<()> {
        let line = serde_json::to_string(message).ok()? + "\n";
        self.0.get_mut().write_all(line.as_bytes()).await.ok()
    }

    /// Waits for a message. Returns `None` if the other process has ended. Cancel safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}
