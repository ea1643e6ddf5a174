//! The hooks of deterministic simulation: a simulated machine supplies randomness, time,
//! scheduling, the disk and the network.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// A boxed future.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// One process on a simulated machine, under tokio's paused time. With the default methods, it has
/// no faults and no network.
pub trait Simulated: Debug + Send + Sync {
    /// Returns the next number of the seeded generator.
    fn random(&self) -> u64;

    /// Returns the time since 1970.
    fn unix_time(&self) -> Duration;

    /// Returns the default settings of a log on the machine's disk.
    #[cfg(feature = "disk")]
    fn log_options(&self) -> kontiki_storage::Options;

    /// Returns the speed of the monotonic clock, relative to tokio's.
    fn clock_rate(&self) -> f64 {
        1.0
    }

    /// Records a task that must end with the process.
    fn on_spawned(&self, _task: AbortHandle) {}

    /// Calls `poll` for a task of the process, unless the process is frozen.
    fn poll_task(
        &self,
        context: &mut Context<'_>,
        poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        poll(context)
    }

    /// Waits for the time that a job would take on its thread.
    fn work(&self, _kind: Work) -> Boxed<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Returns the time until which the code that has just run keeps its thread busy.
    fn busy_until(&self) -> Option<Instant> {
        None
    }

    /// Returns and clears [that time](Self::busy_until).
    fn take_busy_until(&self) -> Option<Instant> {
        None
    }

    /// Returns a sum that grows by each time for which code keeps the calling thread busy.
    fn busy_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the time for which the calling thread is preempted at this point, if it is.
    fn preemption(&self, _point: Preemption) -> Option<Duration> {
        None
    }

    /// Returns the host that a name stands for now.
    fn resolve<'a>(&'a self, name: &'a str) -> Boxed<'a, io::Result<String>> {
        Box::pin(std::future::ready(Ok(name.to_owned())))
    }

    /// Listens on `host:port`.
    fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::NetworkDown.into())
    }

    /// Connects to a resolved host. Has no timeout.
    fn connect<'a>(&'a self, _host: &'a str, _port: u16) -> Boxed<'a, io::Result<Box<dyn Socket>>> {
        Box::pin(std::future::ready(Err(io::ErrorKind::NetworkDown.into())))
    }
}

/// The kind of a job that blocks its thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A write to the log, with its sync.
    Log,
    /// A call of a state machine.
    Apply,
    /// Any other job, such as reading or writing a snapshot.
    Background,
}

/// A point at which a simulated thread can be preempted while others run. A real thread can be
/// preempted anywhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preemption {
    /// Between two parts of the engine's turn.
    InTurn,
    /// Before a job, or between its end and the report of its result.
    AroundJob,
    /// Between two [steps](crate::spawn_steps) of a job.
    InJob,
}

/// A byte stream between two machines.
pub trait Socket: AsyncRead + AsyncWrite + Debug + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Debug + Send + Unpin> Socket for S {}

/// A bound address. Dropping the listener frees it.
pub trait Listener: Debug + Send + Sync {
    /// Accepts a connection, and returns it with the address of the caller.
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<(Box<dyn Socket>, SocketAddr)>;

    /// Returns whether only this machine can connect.
    fn is_loopback(&self) -> bool {
        false
    }
}
