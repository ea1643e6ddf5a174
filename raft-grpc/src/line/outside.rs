//! The transport of a caller, which keeps a line to every member.
//!
//! A cluster is known by the disks of its members, and the first greeting that names any decides. Nodes
//! of another cluster are refused, even of one that was restored from this one, or from the same backup:
//! there, commands that this caller has seen acknowledged may be missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::Uri;
use kontiki_core::{Membership, NodeId};
use kontiki_platform::JoinSet;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::{Line, LineError, Replies, client, lock};
use crate::address;
use crate::channel::{Dialer, Expected};
use crate::config::{CONNECT_PATIENCE_MAX, Config, PATIENCE_MAX};
use crate::discovery::{self, DiscoverError, Found};
use crate::failure::Failure;
use crate::liveness::Watchdog;
use crate::proto::Greeting;
use crate::sockets::Runtime;
use crate::tls::Tls;

/// The connections of a process that is no member. Dropping it closes them.
pub struct CallerTransport {
    shared: Arc<Shared>,
    _task: JoinSet<()>,
}

struct Shared {
    config: Config,
    tls: Option<Tls>,
    seeds: Vec<Uri>,
    state: Mutex<State>,
    members_changed: Notify,
}

#[derive(Default)]
struct State {
    /// The newest description of the cluster, and its members.
    cluster: Option<Found>,
    members: Arc<Membership>,
    lines: BTreeMap<NodeId, Line>,
    /// The last failure at each address that has no line.
    obstacles: BTreeMap<String, Obstacle>,
}

enum Obstacle {
    Unreachable(String),
    Refused(String),
}

impl CallerTransport {
    /// Starts to connect to these addresses, which commas separate, and to the members that they name.
    pub fn start(addresses: &str, config: Config) -> Result<Self, DiscoverError> {
        let (tls, seeds) = discovery::prepare(addresses, &config)?;
        let shared = Arc::new(Shared {
            config,
            tls,
            seeds,
            state: Mutex::default(),
            members_changed: Notify::new(),
        });
        let _task = JoinSet::from_iter([Arc::clone(&shared).keep_lines()]);
        Ok(Self { shared, _task })
    }

    /// Returns the members. There are none before the first line has opened.
    pub fn members(&self) -> Arc<Membership> {
        Arc::clone(&lock(&self.shared.state).members)
    }

    /// Returns whether a line to this member is open.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.shared.has_line(node)
    }

    /// Sends a call at most once, and waits for its answer. Dropping the future cancels the call.
    pub async fn call(&self, node: NodeId, payload: Bytes) -> Result<Bytes, LineError> {
        let line = lock(&self.shared.state).lines.get(&node).cloned();
        line.ok_or(LineError::NotSent)?.call(payload).await
    }

    /// Returns a node's reason to refuse this caller, if all addresses have failed.
    pub fn refusal(&self) -> Option<String> {
        let State { lines, obstacles, .. } = &*lock(&self.shared.state);
        let has_failed = |seed: &Uri| obstacles.contains_key(&seed.to_string());
        if lines.values().any(Line::is_open) || !self.shared.seeds.iter().all(has_failed) {
            return None;
        }
        obstacles.iter().find(|(_, it)| matches!(it, Obstacle::Refused(_))).map(describe)
    }

    /// Describes the last failure at each address.
    pub fn obstacles(&self) -> Vec<String> {
        lock(&self.shared.state).obstacles.iter().map(describe).collect()
    }
}

fn describe((address, obstacle): (&String, &Obstacle)) -> String {
    let (Obstacle::Unreachable(reason) | Obstacle::Refused(reason)) = obstacle;
    format!("{}: {reason}", address.trim_end_matches('/'))
}

impl Shared {
    /// Keeps one task for each address.
    async fn keep_lines(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut taken = BTreeSet::new();
        loop {
            let addresses = self.addresses();
            lock(&self.state).obstacles.retain(|name, _| addresses.contains_key(name));
            for (name, address) in addresses {
                if taken.insert(name) {
                    tasks.spawn(Arc::clone(&self).try_address(address));
                }
            }
            tokio::select! {
                biased;
                () = self.members_changed.notified() => {}
                Some(Ok(address)) = tasks.join_next() => {
                    taken.remove(&address.to_string());
                }
            }
        }
    }

    fn addresses(&self) -> BTreeMap<String, Uri> {
        let members = Arc::clone(&lock(&self.state).members);
        let named = members
            .members()
            .iter()
            .flat_map(|it| address::parse_all(&it.address, self.tls.is_some()));
        named.flatten().chain(self.seeds.clone()).map(|it| (it.to_string(), it)).collect()
    }

    async fn try_address(self: Arc<Self>, address: Uri) -> Uri {
        if let Err(obstacle) = self.run_line(&address).await {
            lock(&self.state).obstacles.insert(address.to_string(), obstacle);
        }
        sleep(self.config.backoff_max).await;
        address
    }

    /// Returns when the node at this address has no line any more.
    async fn run_line(&self, address: &Uri) -> Result<(), Obstacle> {
        let opened = timeout(self.config.handshake_timeout * PATIENCE_MAX, self.open(address));
        let late = |_| Obstacle::Unreachable("there is no answer".to_owned());
        let (node, line, mut replies) = opened.await.map_err(late)??;
        if self.adopt(address, node, line) {
            while let Some(greeting) = replies.next_greeting().await {
                self.on_greeting(greeting)?;
            }
        }
        drop(replies);
        while self.has_line(node) {
            sleep(self.config.backoff_max).await;
        }
        Ok(())
    }

    async fn open(&self, address: &Uri) -> Result<(NodeId, Line, Replies), Obstacle> {
        let Self { config, tls, .. } = self;
        let patience = config.connect_timeout * CONNECT_PATIENCE_MAX;
        let dialer = Dialer { runtime: &Runtime::current(), config, tls: tls.as_ref(), patience };
        let channel = dialer.keep(Expected::AnyNode, address, Watchdog::strict(config)).await;
        let channel = channel.map_err(|failure| Obstacle::Unreachable(failure.message))?;
        let (mut line, calls) = Line::new(0);
        let response = client(&channel).of_caller(calls).await?;
        let mut replies = line.replies(response.into_inner(), channel);
        let ended = || Obstacle::Unreachable("the node has closed the connection".to_owned());
        let greeting = replies.next_greeting().await.ok_or_else(ended)?;
        line.call_bytes_max = greeting.call_bytes_max.try_into().unwrap_or(usize::MAX);
        Ok((self.on_greeting(greeting)?, line, replies))
    }

    /// Returns false if the node has a line through another address.
    fn adopt(&self, address: &Uri, node: NodeId, line: Line) -> bool {
        let State { lines, obstacles, .. } = &mut *lock(&self.state);
        obstacles.remove(&address.to_string());
        lines.retain(|_, line| line.is_open());
        let is_new = !lines.contains_key(&node);
        lines.entry(node).or_insert(line);
        is_new
    }

    fn has_line(&self, node: NodeId) -> bool {
        lock(&self.state).lines.get(&node).is_some_and(Line::is_open)
    }

    /// Returns the sender of the greeting.
    fn on_greeting(&self, greeting: Greeting) -> Result<NodeId, Obstacle> {
        let found = discovery::read(greeting.introduction.unwrap_or_default());
        let found = found.map_err(|failure| Obstacle::Refused(failure.message))?;
        let node = found.group.node;
        let State { cluster, members, .. } = &mut *lock(&self.state);
        // A founder whose group has recorded no disk may be alone with its settings. It is evidence
        // neither of the known cluster nor of another one.
        if found.group.joined.is_empty() {
            let reason = "the node's cluster has never had a leader; start the other founders";
            return Err(Obstacle::Unreachable(reason.to_owned()));
        }
        if cluster.as_ref().is_some_and(|known| !known.may_be_kin(&found)) {
            let reason = "the node belongs to another cluster than the one that this caller has \
                          connected to; connect again if you have restored the cluster, and otherwise \
                          stop that node";
            return Err(Obstacle::Refused(reason.to_owned()));
        }
        if cluster.as_ref().is_none_or(|known| known.group.index < found.group.index) {
            *members = Arc::new(found.group.membership.clone());
            *cluster = Some(found);
            self.members_changed.notify_one();
        }
        Ok(node)
    }
}

impl From<Status> for Obstacle {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::Unimplemented => Self::Refused(
                "this is no peer address, or its release of Kontiki serves no callers; correct \
                 the address, or upgrade the node"
                    .to_owned(),
            ),
            Code::PermissionDenied | Code::Unauthenticated | Code::ResourceExhausted => {
                Self::Refused(status.message().to_owned())
            }
            _ => Self::Unreachable(Failure::from(status).message),
        }
    }
}
