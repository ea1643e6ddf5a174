//! The links between the nodes. A proxy in front of each node drops or delays what other nodes send
//! to it. It needs neither privileges nor support by the nodes.
//!
//! ```text
//! node1 ──connects to the peer URL of node2──▶ proxy of node2 ──▶ node2
//!                                          │ if any link is cut: which node has connected?
//!                                          └ /proc/net/tcp and /proc/PID/fd tell (owners.rs)
//! ```
//!
//! A cut link holds back all data, including the end of a connection, and delivers it after the
//! repair, as TCP does by retransmission. New connections wait.

mod owners;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kontiki_harness::proxy::{Direction, Gate, forward};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{OnceCell, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use owners::Owners;

/// The number of a node. Numbers are not reused.
pub(crate) type NodeNumber = usize;

/// Fraction of chunks on a slow link that are delayed much longer.
const STRAGGLER: f64 = 0.02;

/// All links. They run on their own thread, so that other work does not delay them.
pub(crate) struct Links {
    shared: Arc<Shared>,
    proxies: BTreeMap<NodeNumber, AbortHandle>,
    /// `Some` until it is dropped.
    runtime: Option<Runtime>,
}

struct Shared {
    state: Mutex<State>,
    /// Incremented with every change of the links.
    changed: watch::Sender<u64>,
    owners: tokio::sync::Mutex<Owners>,
}

#[derive(Default)]
struct State {
    /// The process of each node that runs.
    processes: BTreeMap<NodeNumber, u32>,
    cut: BTreeSet<(NodeNumber, NodeNumber)>,
    delay: Duration,
    random: Option<Pcg64Mcg>,
}

impl Links {
    /// Fails if this machine cannot tell which process owns a connection.
    pub(crate) fn check() -> Result<(), String> {
        let is_supported = std::path::Path::new("/proc/net/tcp").exists();
        if is_supported {
            Ok(())
        } else {
            Err("only Linux tells which process owns a connection".to_owned())
        }
    }

    pub(crate) fn new(seed: u64) -> io::Result<Self> {
        let random = Some(Pcg64Mcg::seed_from_u64(seed));
        let state = Mutex::new(State { random, ..State::default() });
        let shared = Shared { state, changed: watch::Sender::new(0), owners: <_>::default() };
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = Some(runtime.worker_threads(1).enable_all().build()?);
        Ok(Self { shared: Arc::new(shared), proxies: BTreeMap::new(), runtime })
    }

    /// Forwards connections on the port `from` to the node `to`, which listens on `port`.
    pub(crate) fn add(&mut self, to: NodeNumber, from: u16, port: u16) -> io::Result<()> {
        let listener = std::net::TcpListener::bind(("127.0.0.1", from))?;
        listener.set_nonblocking(true)?;
        let runtime = self.runtime.as_ref().expect("the runtime exists until drop");
        let listener = {
            let _inside = runtime.enter();
            TcpListener::from_std(listener)?
        };
        let shared = Arc::clone(&self.shared);
        let proxy = runtime.spawn(async move {
            // A failed accept has the same effect as a cut link.
            loop {
                if let Ok((socket, dialer)) = listener.accept().await {
                    let connection = Connection {
                        shared: Arc::clone(&shared),
                        ports: (dialer.port(), from),
                        to,
                        started: Instant::now(),
                        from: OnceCell::new(),
                    };
                    tokio::spawn(connection.serve(socket, port));
                }
            }
        });
        self.proxies.insert(to, proxy.abort_handle());
        Ok(())
    }

    /// Closes the proxy of a node.
    pub(crate) fn remove(&mut self, number: NodeNumber) {
        if let Some(proxy) = self.proxies.remove(&number) {
            proxy.abort();
        }
    }

    /// Sets the process id of a node; `None` when it has ended.
    pub(crate) fn set_process(&self, number: NodeNumber, process: Option<u32>) {
        let mut state = self.shared.lock();
        match process {
            Some(process) => state.processes.insert(number, process),
            None => state.processes.remove(&number),
        };
    }

    /// Cuts links, given as (sender, receiver).
    pub(crate) fn cut(&self, links: impl IntoIterator<Item = (NodeNumber, NodeNumber)>) {
        self.shared.change(|state| state.cut.extend(links));
    }

    /// Delays all messages by `delay` or more.
    pub(crate) fn slow(&self, delay: Duration) {
        self.shared.change(|state| state.delay = delay);
    }

    /// Repairs all links.
    pub(crate) fn repair(&self) {
        self.shared.change(|state| {
            state.cut.clear();
            state.delay = Duration::ZERO;
        });
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics while it holds the lock")
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.send_modify(|version| *version += 1);
    }
}

/// A connection through a proxy.
struct Connection {
    shared: Arc<Shared>,
    /// The source port and the destination port.
    ports: (u16, u16),
    to: NodeNumber,
    started: Instant,
    /// The node that has connected. Determined only when a link is cut, because it takes long.
    from: OnceCell<Option<NodeNumber>>,
}

impl Connection {
    /// Forwards the connection to this port, once its link is open in both directions.
    async fn serve(self, near: TcpStream, port: u16) -> Option<()> {
        for direction in [Direction::Request, Direction::Response] {
            self.pass(direction, &[]).await?;
        }
        forward(near, TcpStream::connect(("127.0.0.1", port)).await.ok()?, &self).await;
        Some(())
    }

    async fn owner(&self) -> Option<NodeNumber> {
        let find = async || {
            let mut owners = self.shared.owners.lock().await;
            let processes = self.shared.lock().processes.clone();
            owners.find(self.ports, self.started, processes).await
        };
        *self.from.get_or_init(find).await
    }
}

impl Gate for Connection {
    const CHUNK_BYTES: usize = 64 << 10;
    const CHUNKS_MAX: usize = 64;

    fn due(&self) -> Instant {
        let mut state = self.shared.lock();
        let delay = state.delay;
        let late = match &mut state.random {
            Some(random) if !delay.is_zero() => {
                let jitter = delay.mul_f64(random.random_range(0.0..1.0));
                delay + if random.random_bool(STRAGGLER) { 10 * delay } else { jitter }
            }
            Some(_) | None => Duration::ZERO,
        };
        Instant::now() + late
    }

    async fn pass(&self, direction: Direction, _: &[u8]) -> Option<()> {
        let mut changed = self.shared.changed.subscribe();
        while !self.shared.lock().cut.is_empty() {
            let from = self.owner().await?;
            let link = match direction {
                Direction::Request => (from, self.to),
                Direction::Response => (self.to, from),
            };
            if !self.shared.lock().cut.contains(&link) {
                break;
            }
            changed.changed().await.ok()?;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// ```text
    /// this process, node 1 ──▶ proxy ──▶ an echo server, node 2
    /// ```
    #[tokio::test]
    async fn data_on_a_cut_link_is_delivered_after_the_repair() {
        if Links::check().is_err() {
            return;
        }
        let ports = kontiki_harness::ports::free(2);
        let echo = TcpListener::bind(("127.0.0.1", ports[1])).await.expect("free");
        tokio::spawn(async move {
            let (mut socket, _) = echo.accept().await.expect("accepted");
            let (mut read, mut write) = socket.split();
            tokio::io::copy(&mut read, &mut write).await
        });
        let mut links = Links::new(1).expect("a thread");
        links.add(2, ports[0], ports[1]).expect("free");
        links.set_process(1, Some(std::process::id()));
        let mut socket = TcpStream::connect(("127.0.0.1", ports[0])).await.expect("accepted");
        let mut answer = [0; 2];
        for link in [None, Some((1, 2)), Some((2, 1))] {
            links.cut(link);
            socket.write_all(b"hi").await.expect("sent");
            let wait = Duration::from_millis(if link.is_none() { 20_000 } else { 100 });
            let read = tokio::time::timeout(wait, socket.read_exact(&mut answer)).await;
            assert_eq!(read.is_ok(), link.is_none(), "{link:?}");
            if link.is_some() {
                links.repair();
                socket.read_exact(&mut answer).await.expect("delivered after the repair");
            }
            assert_eq!(&answer, b"hi");
        }
        links.slow(Duration::from_millis(30));
        let started = Instant::now();
        socket.write_all(b"hi").await.expect("sent");
        socket.read_exact(&mut answer).await.expect("delivered with a delay");
        assert!(started.elapsed() >= Duration::from_millis(60), "{:?}", started.elapsed());
    }
}
