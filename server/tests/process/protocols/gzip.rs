//! Compressed calls.

use bytes::Bytes;
use http::{HeaderMap, Request};
use kontiki_server::proto::etcdserverpb::kv_client::KvClient;
use kontiki_server::proto::etcdserverpb::lease_client::LeaseClient;
use kontiki_server::proto::etcdserverpb::watch_client::WatchClient;
use kontiki_server::proto::etcdserverpb::watch_request::RequestUnion;
use kontiki_server::proto::etcdserverpb::{
    LeaseGrantRequest, PutRequest, WatchCreateRequest, WatchRequest,
};
use tokio::net::TcpStream;
use tokio_stream::{StreamExt, once, pending};
use tonic::Code;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::Endpoint;

use crate::kit::{Client, Node, eventually};
use crate::refusals::{single_node, start_with_key};
use crate::users::next;

#[tokio::test]
async fn compressed_calls_have_the_limits_and_the_audit_log_of_plain_ones() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = single_node(&dir, "node");
    let audit = dir.path().join("audit.log");
    serve.extra_args.push(format!("--audit-log={}", audit.display()));
    let node = start_with_key(serve).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", node.serve.endpoint()));
    let channel = endpoint.expect("an address").connect_lazy();

    let create = WatchCreateRequest { key: "packed".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watch = WatchClient::new(channel.clone()).send_compressed(Gzip).accept_compressed(Gzip);
    let mut events = watch.watch(once(create).chain(pending())).await.expect("open").into_inner();
    assert!(next(&mut events).await.created);

    let mut kv = KvClient::new(channel.clone()).send_compressed(Gzip).accept_compressed(Gzip);
    let put =
        |len| PutRequest { key: "packed".into(), value: vec![7; len].into(), ..Default::default() };
    for len in [1, 5000, 100_000] {
        kv.put(put(len)).await.expect("written");
        let event = next(&mut events).await.events.remove(0);
        assert_eq!(event.kv.expect("a key").value, put(len).value);
    }
    for (len, code, message) in [
        (1_800_000, Code::InvalidArgument, "etcdserver: request is too large"),
        (
            3_000_000,
            Code::ResourceExhausted,
            "grpc: received message after decompression larger than max 2097152",
        ),
    ] {
        let status = kv.put(put(len)).await.expect_err("too large");
        assert_eq!((status.code(), status.message()), (code, message));
    }
    let mut leases = LeaseClient::new(channel).send_compressed(Gzip).accept_compressed(Gzip);
    let granted = leases.lease_grant(LeaseGrantRequest { ttl: 60, id: 7 }).await;
    assert_eq!(granted.expect("granted").into_inner().id, 7);
    let lines = || std::fs::read_to_string(&audit).unwrap_or_default();
    eventually("the grant is logged", async || lines().contains("LeaseGrant")).await;
    assert_eq!(lines().matches(r#""key":"packed""#).count(), 4, "{}", lines());
}

/// Reads the key `a` with these headers. Returns the headers and the body of the response.
async fn read(node: &Node, header: &str, value: &str) -> (HeaderMap, Vec<u8>) {
    let socket = TcpStream::connect(node.serve.endpoint()).await.expect("connected");
    let (mut client, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
    tokio::spawn(connection);
    let request = Request::post("http://test/etcdserverpb.KV/Range")
        .header("content-type", "application/grpc")
        .header(header, value);
    let (response, mut body) =
        client.send_request(request.body(()).expect("a request"), false).expect("sent");
    body.send_data(Bytes::from_static(b"\0\0\0\0\x03\x0a\x01a"), true).expect("sent");
    let (head, mut body) = response.await.expect("a response").into_parts();
    let mut bytes = Vec::new();
    while let Some(data) = body.data().await {
        bytes.extend(data.expect("the stream is open"));
    }
    (head.headers, bytes)
}

/// Many clients accept gzip by default. As in etcd, only those that send it get it.
#[tokio::test]
async fn a_response_is_compressed_like_its_request() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = single_node(&dir, "node").start();
    Client::new(node.serve.client_port).put_with_retry("a", vec![7; 50_000]).await;
    let (headers, body) = read(&node, "grpc-encoding", "gzip").await;
    assert_eq!((headers["grpc-encoding"].as_bytes(), body[0]), (&b"gzip"[..], 1));
    assert!(body.len() < 1000, "{} bytes", body.len());
    for (header, value) in [("grpc-accept-encoding", "gzip"), ("grpc-encoding", "identity")] {
        let (headers, body) = read(&node, header, value).await;
        assert_eq!((headers.get("grpc-encoding"), body[0]), (None, 0));
    }
    let (headers, _) = read(&node, "grpc-encoding", "deflate").await;
    let status = tonic::Status::from_header_map(&headers).expect("an error");
    let expected = r#"grpc: Decompressor is not installed for grpc-encoding "deflate""#;
    assert_eq!((status.code(), status.message()), (Code::Unimplemented, expected));
    assert_eq!(headers["grpc-accept-encoding"], "gzip");
}
