//! The join RPC with dial-back authentication: a node asks a member to add it to the group, and the
//! member calls back to confirm the node's address.
//!
//! The request carries the *session*, a random number of the node's process. The call back succeeds
//! only if the process at that address confirms the number. The node tries the member's addresses
//! in order, with TLS first, and sends the request to the first one that connects. After an error,
//! the request may still have been granted.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kontiki_core::NodeId;
use tokio::time::timeout;
use tonic::Code;

use super::GrpcTransport;
use crate::net::Expected;
use crate::net::dialer::{Channel, Dialer};
use crate::net::failure::Failure;
use crate::protocol::proto::discovery_client::DiscoveryClient;
use crate::protocol::proto::{JoinRequest, JoinResponse};

/// The size limit of a response, which has an address twice.
const RESPONSE_BYTES_MAX: usize = 16 << 10;
/// The factor for the time to connect.
const CONNECT_TIMEOUT_FACTOR: u32 = 2;
/// The most addresses at which a node is called back.
const CALL_BACKS_MAX: usize = 4;
/// The time for a call back, in handshake timeouts.
const CALL_BACK_TIMEOUTS: u32 = 6;
/// The time for a response, in handshake timeouts. It covers the call back, and the RPCs with which
/// hosts look for the replicas of an unreachable host.
const RESPONSE_TIMEOUTS: u32 = 12;

impl GrpcTransport {
    /// Sends a request to the member at `addresses`, with the session by which this transport answers the
    /// call back. After an error, the request may still have been granted.
    pub fn ask_to_join(
        &self,
        addresses: &str,
        request: JoinRequest,
    ) -> impl Future<Output = Result<JoinResponse, String>> + Send + use<> {
        let dialer = Arc::clone(&self.handshaker.dialer);
        let addresses = addresses.to_owned();
        let request = JoinRequest { session: self.handshaker.own_address.session, ..request };
        async move { ask(&dialer, &addresses, request).await }
    }

    /// Accepts no handshake until this transport has a peer. A node without a log must not be taken for a
    /// member, because the group would record a disk that does not exist.
    pub fn wait_for_peers(&self) {
        self.handshaker.waits_for_peers.store(true, Relaxed);
    }

    /// Returns whether the process that has sent a request with this session answers at `addresses`.
    pub fn call_back(
        &self,
        node: NodeId,
        session: u64,
        addresses: &str,
    ) -> impl Future<Output = bool> + Send + use<> {
        let handshaker = Arc::clone(&self.handshaker);
        let addresses = handshaker.dialer.parse(addresses).unwrap_or_default();
        let max_wait = handshaker.config().handshake_timeout * CALL_BACK_TIMEOUTS;
        async move {
            for address in addresses.iter().take(CALL_BACKS_MAX) {
                if timeout(max_wait, handshaker.finds(node, session, address)).await == Ok(true) {
                    return true;
                }
            }
            false
        }
    }
}

async fn ask(
    dialer: &Dialer,
    addresses: &str,
    request: JoinRequest,
) -> Result<JoinResponse, String> {
    let mut failures = Vec::new();
    // A member with certificates needs one for this request, even at an address that it leaves open.
    let tls_first = |address| dialer.with_tls(&address).into_iter().chain([address]);
    let addresses: Vec<_> = dialer.parse(addresses)?.into_iter().flat_map(tls_first).collect();
    for address in addresses {
        match dialer.call(Expected::Host, &address, CONNECT_TIMEOUT_FACTOR).await {
            Ok(channel) => {
                let max_wait = dialer.config.handshake_timeout * RESPONSE_TIMEOUTS;
                let late = "the group has not answered in time; check that a majority runs";
                return timeout(max_wait, join(channel, request)).await.map_err(|_| late)?;
            }
            Err(failure) => failures.push(format!("{address}: {}", failure.message)),
        }
    }
    Err(failures.join("; "))
}

async fn join(channel: Channel, request: JoinRequest) -> Result<JoinResponse, String> {
    let mut client = DiscoveryClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    match client.join(request).await {
        Ok(response) => Ok(response.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => {
            Err("it takes no requests to join".to_owned())
        }
        Err(status) => Err(Failure::from(status).message),
    }
}
