//! Starts the transport of a node, and the services that only the built-in transport has.

use std::sync::{Arc, Weak};

use kontiki_core::SnapshotStore;
use kontiki_grpc::internal::operator::Access;
use kontiki_grpc::{ClusterId, GrpcTransport, HostInbound, Identity, Inbound, PeerEvent};
use kontiki_platform::Boxed;
use tokio::sync::mpsc;

use super::Opened;
use crate::admin::Admin;
use crate::admission;
use crate::error::StartError;
use crate::handle::Handle;
use crate::host::HostService;
use crate::peers::{Endpoint, Inbox, Notice, Peers, Records};
use crate::start::addresses::Addresses;
use crate::start::connect::{committed_membership, newest_membership, pass_on};
use crate::start::listen::stored_address;
use crate::start::own_transport::check_questions;
use crate::start::servers::Servers;

/// The maximum numbers of received messages that wait for the driver, on each lane.
const CONTROL_MESSAGES_MAX: usize = 256;
const BULK_MESSAGES_MAX: usize = 64;
/// The maximum number of waiting notices. The transport repeats notices that do not fit.
const EVENTS_MAX: usize = 256;

/// A transport that runs, and the channels between it and the node.
pub(super) struct Connected {
    pub(super) peers: Arc<dyn Peers>,
    pub(super) inbox: Inbox,
    pub(super) notices: mpsc::Sender<Notice>,
    pub(super) kind: TransportKind,
}

pub(super) enum TransportKind {
    BuiltIn(Arc<GrpcTransport>, mpsc::Receiver<PeerEvent>),
    Own(Endpoint),
}

/// The services of a transport whose node is about to run.
pub(super) struct Services<R> {
    /// Frees the addresses.
    pub(super) close: Boxed<'static, ()>,
    /// Takes the running node, and returns the duties to perform until it stops.
    pub(super) attach: Attach<R>,
}

type Attach<R> = Box<dyn FnOnce(&Handle<R>) -> Boxed<'static, ()>>;

impl TransportKind {
    pub(super) fn built_in(&self) -> Weak<GrpcTransport> {
        match self {
            Self::BuiltIn(transport, _) => Arc::downgrade(transport),
            Self::Own(_) => Weak::new(),
        }
    }
}

impl Opened {
    /// Starts a transport that knows its group before its first connection.
    pub(super) fn connect(
        &self,
        snapshots: Arc<dyn SnapshotStore>,
        groups: Option<HostInbound>,
    ) -> Result<Connected, StartError> {
        let Some(own) = &self.own_transport else {
            return self.connect_built_in(snapshots, groups);
        };
        let committed = committed_membership(&self.recovered);
        let newest = newest_membership(&self.recovered);
        let mut records = Records::new(self.cluster_id(), self.config.raft.id, self.incarnation);
        committed.iter().for_each(|(_, membership)| records.on_committed(membership));
        newest.iter().for_each(|newest| records.on_changed(newest));
        let (endpoint, inbox) = Endpoint::new(records, &snapshots);
        let transport = own.start(endpoint.clone())?;
        if let Some((index, membership)) = committed {
            transport.on_membership_committed(index, membership);
        }
        if let Some(newest) = newest {
            transport.on_membership_changed(newest);
            let other = newest.voters().find(|voter| *voter != endpoint.id());
            if let Some(peer) = other.filter(|_| self.log.knowledge().is_restored) {
                check_questions(&transport, peer)?;
            }
        }
        let notices = endpoint.notices();
        let kind = TransportKind::Own(endpoint);
        Ok(Connected { peers: Arc::new(transport), inbox, notices, kind })
    }

    fn connect_built_in(
        &self,
        snapshots: Arc<dyn SnapshotStore>,
        groups: Option<HostInbound>,
    ) -> Result<Connected, StartError> {
        let cluster = ClusterId(self.cluster_id());
        let identity =
            Identity { cluster, node: self.config.raft.id, incarnation: self.incarnation };
        let (control, urgent) = mpsc::channel(CONTROL_MESSAGES_MAX);
        let (bulk, bulky) = mpsc::channel(BULK_MESSAGES_MAX);
        let (events, happened) = mpsc::channel(EVENTS_MAX);
        let (notices, told) = mpsc::channel(EVENTS_MAX);
        let inbound = Inbound { control, bulk, events, snapshots: Some(snapshots) };
        let transport =
            Arc::new(self.network.connect(identity, &self.recovered, inbound, groups)?);
        let inbox = Inbox { control: urgent, bulk: bulky, notices: told };
        let kind = TransportKind::BuiltIn(Arc::clone(&transport), happened);
        Ok(Connected { peers: transport, inbox, notices, kind })
    }

    /// Begins to serve peers, operators and callers at the addresses of the node.
    pub(super) fn serve<R: Send + 'static>(
        &mut self,
        kind: TransportKind,
        notices: mpsc::Sender<Notice>,
        operators: Option<Access>,
        host: Weak<HostService>,
    ) -> Services<R> {
        let (transport, events) = match kind {
            TransportKind::BuiltIn(transport, events) => (transport, events),
            TransportKind::Own(endpoint) => return own_services(endpoint),
        };
        let admin = Arc::new(Admin::new(self.cluster_id(), host, self.app.take()));
        if let Some(access) = operators {
            transport.serve_operators(access, admin.clone());
        }
        if let Some(callers) = self.callers.take() {
            callers.serve_on(&transport);
        }
        let network = &mut self.network;
        network.port.iter().for_each(|port| transport.mount(port));
        let servers = Servers::start(&transport, std::mem::take(&mut network.listeners));
        let close = Box::pin(servers.clone().close());

        let moved_to = network.moved_to.take();
        let address = moved_to.as_deref().or_else(|| stored_address(&self.recovered));
        let address = address.map(str::to_owned);
        let has_both = network.has_both;
        let servers = network.listens_as_member.then_some(servers);
        let encryption = network.encryption.clone();
        let id = self.config.raft.id;
        let pause = self.config.raft.election_timeout;
        let policy = self.policy;
        let newcomer = self.newcomer.take();
        let attach = move |node: &Handle<R>| -> Boxed<'static, ()> {
            admin.on_started(node);
            let admitting = admission::serve(&transport, node.link(), policy, address);
            let transport = Arc::downgrade(&transport);
            let link = node.link();
            let addresses =
                Addresses { id, link, transport, moved_to, has_both, servers, encryption, pause };
            let link = node.link();
            Box::pin(async move {
                let passing =
                    pass_on(events, &notices, |event| newcomer.as_ref()?.judge(&link, event));
                let watching = async {
                    let reason = newcomer.as_ref()?.watch(&link, pause).await?;
                    notices.send(Notice::WrongDisk(reason)).await.ok()
                };
                tokio::join!(passing, watching, admitting, addresses.run());
            })
        };
        Services { close, attach: Box::new(attach) }
    }
}

fn own_services<R: Send + 'static>(endpoint: Endpoint) -> Services<R> {
    let attach = move |node: &Handle<R>| -> Boxed<'static, ()> {
        node.link().metrics.endpoint.get_or_init(|| endpoint);
        Box::pin(async {})
    };
    Services { close: Box::pin(async {}), attach: Box::new(attach) }
}
