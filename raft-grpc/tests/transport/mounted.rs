//! Tests a transport behind a tonic server of its program.

use std::sync::Arc;

use kontiki_grpc::kontiki_tls::rustls::pki_types::{CertificateDer, pem::PemObject};
use kontiki_grpc::{Config, Connections, PeerEvent, PeerPort};
use kontiki_harness::certificates::Issuer;
use tonic::Request;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;

use crate::common::certificates::NodeIssuer;
use crate::common::{Node, id, identity, listen};

/// Starts a caller, and a node behind `port`, whose server says that callers have this certificate.
async fn pair(config: Config, port: PeerPort, certificate: Option<&str>) -> (Node, Node) {
    let (own, own_address) = listen().await;
    let (listener, address) = listen().await;
    let mounted = Node::start(identity(2), config, &[]);
    mounted.transport.set_peer(id(1), &format!("http://{own_address}")).expect("valid");
    mounted.transport.mount(&port);
    let chain = certificate
        .map(|it| Arc::new(vec![CertificateDer::from_pem_slice(it.as_bytes()).expect("valid")]));
    let service = InterceptedService::new(port, move |mut request: Request<()>| {
        request.extensions_mut().insert(chain.clone());
        Ok(request)
    });
    tokio::spawn(
        Server::builder().add_service(service).serve_with_incoming(Connections::from(listener)),
    );
    let caller = Node::start(identity(1), Config::default(), &[(2, address)]);
    caller.serve(own);
    (caller, mounted)
}

#[tokio::test]
async fn a_stopped_node_is_gone_although_its_server_runs() {
    let (mut caller, mounted) = pair(Config::default(), PeerPort::new(), None).await;
    caller.until(2, "connection", |peer| peer.connected).await;
    drop(mounted);
    caller.event("the end", |it| (*it == PeerEvent::Gone { peer: id(2) }).then_some(())).await;
}

#[tokio::test]
async fn the_node_checks_the_certificates_that_its_server_has_accepted() {
    let ours = Issuer::new("ours");
    let config = || ours.config(ours.node(2));
    let port = || PeerPort::with_tls(|request| request.extensions().get::<Option<_>>().cloned()?);
    let [valid, _] = ours.node(1);
    let (caller, _mounted) = pair(config(), port(), Some(&valid)).await;
    caller.until(2, "connection", |peer| peer.connected).await;

    for (port, certificate, reason) in [
        (PeerPort::new(), Some(&valid), "PeerPort::with_tls"),
        (port(), None, "has no certificate"),
        (port(), Some(&ours.node(3)[0]), "not for node 1"),
        (port(), Some(&Issuer::new("theirs").node(1)[0]), "invalid peer certificate"),
    ] {
        let (caller, _mounted) = pair(config(), port, certificate.map(String::as_str)).await;
        caller
            .until(2, reason, |it| it.control.last_error.iter().any(|it| it.contains(reason)))
            .await;
    }
}
