//! Address discovery: finds members that are no longer at their addresses in the membership.
//!
//! Addresses are only hints, because the [disk id](super::foreign) identifies a node. A node learns
//! a new address in two ways: it probes its [seeds](crate::Config::seeds), and every member names
//! its address in each handshake. The second way also serves a node that was down while all the
//! members that it knows were replaced.
//!
//! An announced address is tried only if the caller knows this node's disk id, and has the disk id
//! that this node expects. If this node knows no disk of the caller, it tries the address only
//! while it cannot reach a majority of the voters.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use http::Uri;
use kontiki_core::NodeId;
use kontiki_platform::JoinSet;
use parking_lot::Mutex;
use tokio::time::sleep;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::discovery::{self, mark};
use super::{Handshaker, confirm};
use crate::config::TIMEOUT_FACTOR_MAX;
use crate::net::{Expected, address};
use crate::protocol::hello::Hello;
use crate::protocol::proto::{ConfirmRequest, confirm_response::Answer};

const KEY: &str = "kontiki-address-bin";
/// The most addresses of one handshake that are tried.
const ANNOUNCED_MAX: usize = 4;

/// The addresses that this node advertises to its peers.
#[derive(Debug)]
pub(crate) struct OwnAddress {
    /// The address of this node in the membership.
    listed: Mutex<Vec<Uri>>,
    /// The address that this node names instead, because it has moved.
    announced: OnceLock<Vec<Uri>>,
    /// True once a peer has opened a stream to that address.
    is_in_use: AtomicBool,
    /// The session by which this process recognizes itself.
    pub(crate) session: u64,
}

impl OwnAddress {
    pub(crate) fn new() -> Self {
        Self {
            listed: Mutex::default(),
            announced: OnceLock::new(),
            is_in_use: AtomicBool::new(false),
            session: kontiki_platform::random(),
        }
    }

    pub(crate) fn set_listed(&self, addresses: Vec<Uri>) {
        *self.listed.lock() = addresses;
    }

    /// Returns the addresses for a handshake.
    fn named(&self) -> Vec<Uri> {
        let listed = self.listed.lock();
        self.announced.get().unwrap_or(&listed).iter().take(ANNOUNCED_MAX).cloned().collect()
    }

    /// Sets the address that this node names. Only the first call has an effect.
    pub(crate) fn announce(&self, addresses: Vec<Uri>) {
        self.announced.get_or_init(|| addresses);
    }

    /// Returns whether a peer has reached this node at the address that it has announced.
    pub(crate) fn is_in_use(&self) -> bool {
        self.is_in_use.load(Relaxed)
    }

    /// Records the address to which a peer has opened a stream.
    pub(crate) fn on_called_at(&self, called: &Uri) {
        if self.announced.get().into_iter().flatten().any(|it| it.authority() == called.authority())
        {
            self.is_in_use.store(true, Relaxed);
        }
    }
}

impl Handshaker {
    /// Returns whether a connection to one of these addresses reaches this process.
    pub(crate) async fn is_at(&self, addresses: &[Uri]) -> bool {
        // An address whose scheme this node refuses does not lead others to it.
        for address in addresses.iter().filter(|address| !self.dialer.upgrades(address)) {
            if self.finds(self.identity.node, self.own_address.session, address).await {
                return true;
            }
        }
        false
    }

    /// Returns whether the process at this address recognizes `session` as its own.
    pub(crate) async fn finds(&self, node: NodeId, session: u64, address: &Uri) -> bool {
        let request = ConfirmRequest { from: node.get(), to: node.get(), session, mark: None };
        let answer = confirm::ask(&self.dialer, Expected::Node(node), address, request).await;
        matches!(answer, Ok(Some(Answer::Sent(true))))
    }

    pub(crate) fn announce_address(&self, metadata: &mut MetadataMap) {
        let addresses = &self.own_address.named();
        if !addresses.is_empty() {
            metadata
                .insert_bin(KEY, MetadataValue::from_bytes(address::list(addresses).as_bytes()));
        }
    }

    /// Returns the addresses that a caller has announced. They count only if it knows the
    /// incarnation of this node, which only members do, and has the one that this node expects of
    /// it. A removed member knows that too, so an unknown caller is trusted only while too few
    /// members can be asked about it.
    pub(crate) fn announced_by(&self, hello: &Hello, metadata: &MetadataMap) -> Option<Vec<Uri>> {
        let bytes = metadata.get_bin(KEY)?.to_bytes().ok()?;
        let known = self.peers.get(hello.from.node).and_then(|peer| peer.disk());
        let may_be_member =
            known.map_or_else(|| !self.reaches_majority(), |disk| disk == hello.from.incarnation);
        let mut addresses = self.dialer.parse(str::from_utf8(&bytes).ok()?).ok()?;
        addresses.truncate(ANNOUNCED_MAX);
        (may_be_member && self.is_named_disk(hello)?).then_some(addresses)
    }

    fn reaches_majority(&self) -> bool {
        let Some((_, group)) = self.peers.membership() else { return false };
        let is_reached = |voter: &NodeId| {
            *voter == self.identity.node
                || self.peers.get(*voter).is_some_and(|peer| peer.is_connected())
        };
        2 * group.voters().filter(is_reached).count() > group.voters().len()
    }

    /// Probes the seeds whenever a peer cannot be reached. Returns only if there are no seeds.
    pub(crate) async fn look_for_peers(self: Arc<Self>) {
        while !self.seeds.is_empty() {
            sleep(self.config().handshake_timeout * 2).await;
            let streams: Vec<_> = self.peers.all().iter().map(|it| it.control_stream()).collect();
            if streams.iter().all(Result::is_ok) {
                continue;
            }
            let is_free =
                |seed: &&Uri| streams.iter().flatten().all(|(_, address)| address != *seed);
            let mut looking = JoinSet::new();
            for seed in self.seeds.iter().filter(is_free) {
                looking.spawn(Arc::clone(&self).look_at(seed.clone()));
            }
            while looking.join_next().await.is_some() {}
        }
    }

    async fn look_at(self: Arc<Self>, seed: Uri) -> Option<()> {
        let found = discovery::ask(&self.dialer, Expected::AnyNode, &seed, TIMEOUT_FACTOR_MAX)
            .await
            .ok()?;
        let peer = self.peers.get(found.group.node)?;
        let differs = |(id, theirs): &(NodeId, u32)| {
            *id == peer.id && peer.disk().is_some_and(|disk| mark(disk) != *theirs)
        };
        let is_peer =
            found.group.cluster == self.identity.cluster && !found.marks.iter().any(differs);
        (is_peer && peer.control_stream().is_err()).then(|| peer.on_found(seed))
    }
}
