//! Forwards a TCP connection at the pace of a [`Gate`]. Data is never lost, reordered or changed.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};

/// The direction of data on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the side that has connected.
    Request,
    /// To the side that has connected.
    Response,
}

/// The faults of one connection.
pub trait Gate: Sync {
    /// The maximum size of a chunk.
    const CHUNK_BYTES: usize;
    /// The maximum number of chunks in flight in each direction.
    const CHUNKS_MAX: usize;

    /// Returns the earliest time at which a chunk that was received now is delivered.
    fn due(&self) -> Instant {
        Instant::now()
    }

    /// Waits until a chunk may pass, or returns `None` to close the connection. An empty chunk is
    /// the end of the stream.
    fn pass(&self, direction: Direction, chunk: &[u8]) -> impl Future<Output = Option<()>> + Send;
}

/// Forwards data between the side that has connected and the server, until either of them or the
/// gate closes the connection.
pub async fn forward(near: TcpStream, far: TcpStream, gate: &impl Gate) {
    // Ignore errors: the option only reduces latency.
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    let (near_read, near_write) = near.into_split();
    let (far_read, far_write) = far.into_split();
    tokio::select! {
        _ = pump(near_read, far_write, gate, Direction::Request) => {}
        _ = pump(far_read, near_write, gate, Direction::Response) => {}
    }
}

async fn pump<G: Gate>(
    mut source: OwnedReadHalf,
    mut target: OwnedWriteHalf,
    gate: &G,
    direction: Direction,
) -> Option<()> {
    let window = Semaphore::new(G::CHUNKS_MAX);
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let read = async {
        while let Ok(permit) = window.acquire().await {
            let mut chunk = Vec::with_capacity(G::CHUNK_BYTES);
            let Ok(1..) = source.read_buf(&mut chunk).await else { break };
            sender.send((gate.due(), chunk, permit)).expect("the receiver outlives this future");
        }
        drop(sender);
        std::future::pending().await
    };
    let write = async {
        while let Some((due, chunk, _permit)) = receiver.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            gate.pass(direction, &chunk).await?;
            target.write_all(&chunk).await.ok()?;
        }
        gate.pass(direction, &[]).await
    };
    tokio::select! {
        never = read => never,
        end = write => end,
    }
}
