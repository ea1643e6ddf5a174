//! The client transport: a *caller*, which is a process outside the group, keeps a call stream to
//! every member.
//!
//! The disk ids of its members identify a cluster, and the caller pins those in the first greeting
//! that names any. Nodes of another cluster are refused, even of one that was restored from this
//! one, or from the same backup: there, commands that this caller has seen acknowledged may be
//! missing.
//!
//! A caller that has missed the replacement of all members knows none of the new disks. It accepts
//! a cluster that has removed all the members that it knows, if an authority or a cluster id shows
//! that the two are related, and no majority of the known voters is still connected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use http::Uri;
use kontiki_core::{Membership, NodeId};
use kontiki_platform::JoinSet;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::config::{Config, TIMEOUT_FACTOR_MAX};
use crate::handshake::discovery::{self, DiscoverError, Found};
use crate::net::Expected;
use crate::net::dialer::Dialer;
use crate::net::failure::Failure;
use crate::net::liveness::Watchdog;
use crate::net::plaintext::{Plaintext, is_plain};
use crate::peers::calls::{CallError, CallStream, Replies, client};
use crate::protocol::proto::Greeting;

/// The connections of a process that is no member. Dropping it closes them.
pub struct CallerTransport {
    cluster: Arc<Cluster>,
    _task: JoinSet<()>,
}

/// A caller's view of the cluster.
struct Cluster {
    dialer: Arc<Dialer>,
    seeds: Vec<Uri>,
    state: Mutex<State>,
    members_changed: Notify,
}

#[derive(Default)]
struct State {
    /// The newest description of the cluster, and its members.
    cluster: Option<Found>,
    members: Arc<Membership>,
    /// The last description of another cluster, which stays refused when it replaces its members.
    foreign: Option<Found>,
    streams: BTreeMap<NodeId, CallStream>,
    /// The members that have had a stream.
    reached: BTreeSet<NodeId>,
    /// The last failure at each address that has no stream.
    failures: BTreeMap<String, FailureCause>,
}

/// The reason why an address has no stream.
enum FailureCause {
    Unreachable(String),
    /// The node runs, but the settings of TLS differ.
    Mismatch(String),
    Refused(String),
}

impl CallerTransport {
    /// Starts to connect to these addresses, which commas separate, and to the members that they name.
    pub fn start(addresses: &str, config: Config) -> Result<Self, DiscoverError> {
        let (dialer, seeds) = discovery::prepare(addresses, config)?;
        dialer.limit_plaintext(Plaintext { own: Vec::new(), seeds: seeds.clone() });
        let cluster = Arc::new(Cluster {
            dialer,
            seeds,
            state: Mutex::default(),
            members_changed: Notify::new(),
        });
        let _task = JoinSet::from_iter([Arc::clone(&cluster).keep_streams()]);
        Ok(Self { cluster, _task })
    }

    /// Returns the members. There are none before the first stream has opened.
    pub fn members(&self) -> Arc<Membership> {
        Arc::clone(&self.cluster.state().members)
    }

    /// Returns whether a stream to this member is open.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.cluster.has_stream(node)
    }

    /// Sends a call at most once, and waits for its answer. Dropping the future cancels the call.
    pub async fn call(&self, node: NodeId, payload: Bytes) -> Result<Bytes, CallError> {
        let stream = self.cluster.state().streams.get(&node).cloned();
        stream.ok_or(CallError::NotSent)?.call(payload).await
    }

    /// Returns whether this caller has ever been connected to the member.
    pub fn has_reached(&self, node: NodeId) -> bool {
        self.cluster.state().reached.contains(&node)
    }

    /// Returns a node's reason to refuse this caller, if all addresses have failed.
    pub fn refusal(&self) -> Option<String> {
        let State { streams, failures, .. } = &*self.cluster.state();
        let has_failed = |seed: &Uri| failures.contains_key(&seed.to_string());
        if streams.values().any(CallStream::is_open) || !self.cluster.seeds.iter().all(has_failed) {
            return None;
        }
        failures.iter().find(|(_, it)| matches!(it, FailureCause::Refused(_))).map(describe)
    }

    /// Describes a node whose TLS does not fit that of this caller, unless any node is connected.
    pub fn mismatch(&self) -> Option<String> {
        let State { streams, failures, .. } = &*self.cluster.state();
        let found = failures.iter().find(|(_, cause)| matches!(cause, FailureCause::Mismatch(_)));
        found.filter(|_| !streams.values().any(CallStream::is_open)).map(describe)
    }

    /// Describes the last failure at each address.
    pub fn obstacles(&self) -> Vec<String> {
        self.cluster.state().failures.iter().map(describe).collect()
    }
}

fn describe((address, cause): (&String, &FailureCause)) -> String {
    let (FailureCause::Unreachable(reason)
    | FailureCause::Mismatch(reason)
    | FailureCause::Refused(reason)) = cause;
    format!("{}: {reason}", address.trim_end_matches('/'))
}

impl Cluster {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Keeps one task for each address.
    async fn keep_streams(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut taken = BTreeSet::new();
        loop {
            let addresses = self.addresses();
            self.state().failures.retain(|name, _| addresses.contains_key(name));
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
        let members = Arc::clone(&self.state().members);
        let named = members.members().iter().flat_map(|it| self.dialer.parse(&it.address));
        named.flatten().chain(self.seeds.clone()).map(|it| (it.to_string(), it)).collect()
    }

    async fn try_address(self: Arc<Self>, address: Uri) -> Uri {
        if let Err(cause) = self.run_stream(&address).await {
            let (FailureCause::Unreachable(error)
            | FailureCause::Mismatch(error)
            | FailureCause::Refused(error)) = &cause;
            if !self.state().failures.contains_key(&address.to_string()) {
                tracing::warn!(%address, error, "the caller cannot reach a member");
            }
            self.state().failures.insert(address.to_string(), cause);
        }
        sleep(self.dialer.config.backoff_max).await;
        address
    }

    /// Returns when the node at this address has no stream any more.
    async fn run_stream(&self, address: &Uri) -> Result<(), FailureCause> {
        let opened =
            timeout(self.dialer.config.handshake_timeout * TIMEOUT_FACTOR_MAX, self.open(address));
        let late = |_| FailureCause::Unreachable("there is no answer".to_owned());
        let (node, stream, mut replies) = opened.await.map_err(late)??;
        if self.adopt(address, node, stream) {
            while let Some(greeting) = replies.next_greeting().await {
                self.on_greeting(greeting)?;
            }
        }
        drop(replies);
        while self.has_stream(node) {
            sleep(self.dialer.config.backoff_max).await;
        }
        Ok(())
    }

    async fn open(&self, address: &Uri) -> Result<(NodeId, CallStream, Replies), FailureCause> {
        let watchdog = Watchdog::strict(&self.dialer.config);
        let channel =
            self.dialer.keep(Expected::AnyNode, address, watchdog, TIMEOUT_FACTOR_MAX).await;
        let channel = channel.map_err(|failure| match failure.is_mismatch {
            true => FailureCause::Mismatch(failure.message),
            false => FailureCause::Unreachable(failure.message),
        })?;
        let (mut stream, calls) = CallStream::new(0);
        let response = client(&channel).of_caller(calls).await?;
        let mut replies = stream.replies(response.into_inner(), channel);
        let ended = || FailureCause::Unreachable("the node has closed the connection".to_owned());
        let greeting = replies.next_greeting().await.ok_or_else(ended)?;
        stream.call_bytes_max = greeting.call_bytes_max.try_into().unwrap_or(usize::MAX);
        Ok((self.on_greeting(greeting)?, stream, replies))
    }

    /// Returns false if the node has a stream through another address.
    fn adopt(&self, address: &Uri, node: NodeId, stream: CallStream) -> bool {
        let State { streams, reached, failures, members, .. } = &mut *self.state();
        reached.retain(|id| members.member(*id).is_some());
        reached.insert(node);
        failures.remove(&address.to_string());
        streams.retain(|_, stream| stream.is_open());
        let is_new = !streams.contains_key(&node);
        streams.entry(node).or_insert(stream);
        is_new
    }

    fn has_stream(&self, node: NodeId) -> bool {
        self.state().streams.get(&node).is_some_and(CallStream::is_open)
    }

    /// Returns the sender of the greeting.
    fn on_greeting(&self, greeting: Greeting) -> Result<NodeId, FailureCause> {
        let found = discovery::read(greeting.introduction.unwrap_or_default());
        let found = found.map_err(|failure| FailureCause::Refused(failure.message))?;
        let node = found.group.node;
        let state = &mut *self.state();
        let cluster = &state.cluster;
        // A founder whose group has recorded no disk may be alone with its settings. It is evidence
        // neither of the known cluster nor of another one.
        if found.group.joined.is_empty() {
            let reason = "the node's cluster has never had a leader; start the other founders";
            return Err(FailureCause::Unreachable(reason.to_owned()));
        }
        if cluster.as_ref().is_some_and(|known| !known.may_be_same_group(&found))
            && !self.is_continued_by(state, &found)
        {
            let reason = "the node belongs to another cluster than the one that this caller has \
                          connected to; connect again if you have restored the cluster, and otherwise \
                          stop that node";
            return Err(FailureCause::Refused(reason.to_owned()));
        }
        let State { cluster, members, .. } = state;
        if cluster.as_ref().is_none_or(|known| known.group.index < found.group.index) {
            *members = Arc::new(found.group.membership.clone());
            *cluster = Some(found);
            self.members_changed.notify_one();
        }
        Ok(node)
    }

    /// Returns whether a cluster without any known disk is the known one with other members. Remembers a
    /// cluster that cannot be.
    fn is_continued_by(&self, state: &mut State, found: &Found) -> bool {
        let Some(Found { group: known, .. }) = &state.cluster else { return false };
        let new = &found.group;
        let mut former = known.joined.iter().chain(known.membership.removed());
        let is_later = new.cluster == known.cluster
            && new.index > known.index
            && former.all(|id| new.membership.was_removed(*id));
        if !is_later || state.foreign.as_ref().is_some_and(|other| other.may_be_same_group(found)) {
            state.foreign = Some(found.clone());
            return false;
        }
        let is_certified = self.dialer.has_authority() && !self.seeds.iter().any(is_plain);
        let is_connected = |id: &NodeId| state.streams.get(id).is_some_and(CallStream::is_open);
        let voters = known.membership.voters();
        let is_known_running = voters.len() < 2 * voters.filter(is_connected).count();
        (is_certified || known.cluster.0 != 0) && !is_known_running
    }
}

impl From<Status> for FailureCause {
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
