//! Tests calls between this release and an earlier one.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::messages::identity;
use crate::config::Config;
use crate::peers::calls::CallConnection;
use crate::services::messages::Inbound;
use crate::transport::GrpcTransport;

#[tokio::test]
async fn asks_a_peer_without_call_streams_with_one_request_for_each_call() {
    let listen = async || TcpListener::bind("127.0.0.1:0").await.expect("loopback");
    let listeners = [(1, listen().await), (2, listen().await)];
    let addresses = BTreeMap::from(listeners.each_ref().map(|(node, listener)| {
        (identity(*node).node, listener.local_addr().expect("bound").to_string())
    }));
    let (messages, _messages) = mpsc::channel(8);
    let (events, _events) = mpsc::channel(64);
    let [asking, answering] = listeners.map(|(node, listener)| {
        let (control, bulk, events) = (messages.clone(), messages.clone(), events.clone());
        let inbound = Inbound { control, bulk, events, snapshots: None };
        let transport =
            GrpcTransport::start(identity(node), Config::default(), &addresses, inbound)
                .expect("valid");
        tokio::spawn(transport.serve(listener, pending()));
        transport
    });
    answering.answer_with(|_, question| ready(question));
    let id = identity(2).node;
    let connecting = async {
        while !asking.stats()[&id].connected {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), connecting).await.expect("a connection");

    let peer = asking.handshaker.peers.get(id).expect("a peer");
    peer.set_revision(kontiki_core::Revision(2));
    // The question is larger than a connection may send before its handshake.
    let question = Bytes::from(vec![7; 1 << 20]);
    assert!(asking.ask(id, question.clone()).await == Ok(question));
    assert!(matches!(*peer.calls.control.lock().await, Some((_, CallConnection::Unary(_)))));
}
