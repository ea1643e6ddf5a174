//! The coordinator's view of the replicas: their events, and ways to make them fail.

use std::collections::BTreeMap;
use std::path::Path;

use kontiki_client::ClientUrl;
use kontiki_client::concurrency::Token;
use kontiki_harness::proxy::Proxy;
use kontiki_server::cli::Failure;
use kontiki_server::cluster::process::{Process, Program, last_lines};
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::mpsc;

use super::replica::Line;

pub(crate) const NAMES: [&str; 3] = ["r1", "r2", "r3"];
/// Maximum number of unread events. A replica with more events waits.
const LINES_MAX: usize = 256;

pub(crate) struct Replicas {
    replicas: Vec<Replica>,
    lines: mpsc::Receiver<Line>,
    events: mpsc::Sender<Line>,
    /// The outcome of stale writes, by token.
    pub(crate) stale: BTreeMap<Token, Stale>,
}

/// The outcome of writes with one token after a larger one was seen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stale {
    pub(crate) refused: u64,
    pub(crate) accepted: u64,
    /// All stale writes were attempted.
    pub(crate) is_over: bool,
}

struct Replica {
    program: Program,
    process: Process,
    /// The proxies through which it reaches the cluster.
    proxies: Vec<Proxy>,
}

/// A way to disconnect a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disconnect {
    /// Calls hang.
    Hang,
    /// Calls fail.
    Close,
}

impl Replicas {
    pub(crate) async fn start(
        endpoints: &[ClientUrl],
        database: &Path,
        dir: &Path,
        ttl: u64,
    ) -> Result<Self, Failure> {
        let (events, lines) = mpsc::channel(LINES_MAX);
        let mut replicas = Self { replicas: Vec::new(), lines, events, stale: BTreeMap::new() };
        for name in NAMES {
            let mut proxies = Vec::new();
            for endpoint in endpoints {
                let url = endpoint.url().http().filter(|url| !url.is_https());
                let url = url.ok_or_else(|| {
                    Failure::usage(format!("{endpoint}: a rehearsal works only without TLS"))
                })?;
                proxies.push(Proxy::start(url.authority()).await);
            }
            let ports: Vec<_> =
                proxies.iter().map(|proxy| format!("127.0.0.1:{}", proxy.port())).collect();
            let args = vec![
                "replica".to_owned(),
                format!("--name={name}"),
                format!("--database={}", database.display()),
                format!("--ttl={ttl}"),
                format!("--endpoints={}", ports.join(",")),
            ];
            let program = Program {
                executable: std::env::current_exe().map_err(Failure::new)?,
                args,
                supervised_args: Vec::new(),
                log: dir.join(format!("{name}.log")),
            };
            let process = replicas.spawn(&program)?;
            replicas.replicas.push(Replica { program, process, proxies });
        }
        Ok(replicas)
    }

    fn spawn(&self, program: &Program) -> Result<Process, Failure> {
        let (process, stdout) = program.spawn_piped().map_err(Failure::new)?;
        let events = self.events.clone();
        tokio::spawn(async move {
            let mut lines = BufReader::new(stdout).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if let Ok(line) = line.parse()
                    && events.send(line).await.is_err()
                {
                    return;
                }
            }
        });
        Ok(process)
    }

    /// Processes the events of the replicas. Fails if a replica has exited.
    pub(crate) fn process_events(&mut self) -> Result<(), Failure> {
        while let Ok(line) = self.lines.try_recv() {
            match line {
                Line::Refused(token) => self.stale.entry(token).or_default().refused += 1,
                Line::Accepted(token) => self.stale.entry(token).or_default().accepted += 1,
                Line::StaleWritesDone(token) => {
                    self.stale.entry(token).or_default().is_over = true;
                }
                Line::Leads(_) | Line::Ended(_) => {}
            }
        }
        for Replica { process, program, .. } in &mut self.replicas {
            if process.has_ended() {
                let (log, last) = (program.log.display(), last_lines(&program.log, 3));
                return Err(Failure::new(format!(
                    "a replica has exited; {log} ends with:\n{last}"
                )));
            }
        }
        Ok(())
    }

    pub(crate) async fn resign(&mut self, at: usize) -> Result<(), Failure> {
        self.replicas[at].process.write_line("resign").await.map_err(Failure::new)
    }

    /// Kills a replica with SIGKILL, and restarts it with the same name.
    pub(crate) async fn kill_and_restart(&mut self, at: usize) -> Result<(), Failure> {
        self.replicas[at].process.kill().await;
        self.replicas[at].process = self.spawn(&self.replicas[at].program)?;
        Ok(())
    }

    pub(crate) fn stop(&self, at: usize) {
        self.replicas[at].process.signal(Signal::STOP);
    }

    pub(crate) fn resume(&self, at: usize) {
        self.replicas[at].process.signal(Signal::CONT);
    }

    pub(crate) fn disconnect(&self, at: usize, how: Disconnect) {
        for proxy in &self.replicas[at].proxies {
            match how {
                Disconnect::Hang => proxy.hold(),
                Disconnect::Close => proxy.cut(),
            }
        }
    }

    pub(crate) fn reconnect(&self, at: usize) {
        self.replicas[at].proxies.iter().for_each(Proxy::open);
    }
}
