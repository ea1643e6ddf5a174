//! The less common ways in which etcd's clients use HTTP/2 and the JSON gateway.

mod gzip;
mod websockets;

use bytes::{Buf, BufMut};
use kontiki_harness::proxy::Proxy;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};

use crate::kit::{Client, eventually, with_deadline};
use crate::refusals::{single_node, start_with_key};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.put_uint(payload.len() as u64, 3);
    frame.put_slice(&[kind, flags]);
    frame.put_u32(stream);
    frame.put_slice(payload);
    frame
}

/// Returns the first frame of a call, with the names spelled out as the C core of gRPC does.
fn headers(stream: u32, authority: &str, path: &str) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in [
        (":path", path),
        (":authority", authority),
        (":method", "POST"),
        (":scheme", "http"),
        ("content-type", "application/grpc"),
    ] {
        block.push(0x40);
        for text in [name, value] {
            block.push(text.len() as u8);
            block.extend(text.as_bytes());
        }
    }
    frame(HEADERS, END_HEADERS, stream, &block)
}

/// Returns the payload of the next frame of this kind.
async fn receive(socket: &mut (impl AsyncRead + Unpin), kind: u8) -> Vec<u8> {
    loop {
        let mut head = [0; 9];
        with_deadline("a frame", socket.read_exact(&mut head)).await.expect("an open connection");
        let mut payload = vec![0; (&head[..]).get_uint(3) as usize];
        socket.read_exact(&mut payload).await.expect("an open connection");
        assert!(![RST_STREAM, GOAWAY].contains(&head[3]), "{head:?} {}", payload.escape_ascii());
        if head[3] == kind {
            return payload;
        }
    }
}

/// Python's `grpcio` names a Unix socket by its escaped path.
#[tokio::test]
async fn serves_the_c_core_of_grpc_on_a_unix_socket() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = single_node(&dir, "node");
    let path = dir.path().join("client.sock");
    let urls = format!("http://{},unix://{}", serve.endpoint(), path.display());
    serve.extra_args.push(format!("--listen-client-urls={urls}"));
    let _node = start_with_key(serve).await;
    let mut socket = UnixStream::connect(path).await.expect("connected");
    socket.write_all(&[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()).await.expect("written");
    for stream in [1, 3] {
        let call = headers(stream, "run%2Fclient.sock", "/etcdserverpb.KV/Range");
        let range = frame(DATA, END_STREAM, stream, b"\0\0\0\0\x06\x0a\x04kept");
        socket.write_all(&[call, range].concat()).await.expect("written");
        let response = receive(&mut socket, DATA).await;
        assert!(response.escape_ascii().to_string().contains("value"), "{response:?}");
    }
}

/// The proxy forwards nothing to the client, so the put must fit into the first window.
#[tokio::test]
async fn a_large_put_needs_no_further_round_trip() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start_with_key(single_node(&dir, "node")).await;
    let proxy = Proxy::to(node.serve.client_port).await;
    let mut distant = Client::new(proxy.port());
    distant.get_with_retry("kept").await;
    proxy.mute();
    let value = "v".repeat(1400 << 10);
    let put = tokio::spawn({
        let value = value.clone();
        async move { distant.put_with_retry("large", value).await }
    });
    let mut near = Client::new(node.serve.client_port);
    let has_arrived = async || near.get_with_retry("large").await.as_ref() == Some(&value);
    eventually("the put arrives", has_arrived).await;
    put.abort();
}

/// The renewals fit into the window of their stream, but are more frames than the HTTP/2 library
/// keeps for a connection.
#[tokio::test]
async fn renewals_wait_while_their_client_takes_no_responses() {
    const RENEWALS: usize = 16_000;
    let dir = tempfile::tempdir().expect("a directory");
    let node = start_with_key(single_node(&dir, "node")).await;
    let mut socket = TcpStream::connect(node.serve.endpoint()).await.expect("connected");
    let closed_window = frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]);
    socket.write_all(&[PREFACE, &closed_window].concat()).await.expect("written");
    receive(&mut socket, WINDOW_UPDATE).await;
    let frames = [
        frame(SETTINGS, 1, 0, &[]),
        headers(1, "test", "/etcdserverpb.Lease/LeaseKeepAlive"),
        frame(DATA, 0, 1, &[0, 0, 0, 0, 2, 8, 1]).repeat(RENEWALS),
        frame(PING, 0, 0, &[0; 8]),
    ];
    socket.write_all(&frames.concat()).await.expect("written");
    receive(&mut socket, PING).await;

    let open = |stream| frame(WINDOW_UPDATE, 0, stream, &(1_u32 << 30).to_be_bytes());
    socket.write_all(&[open(0), open(1)].concat()).await.expect("written");
    let mut responses = Vec::new();
    // All responses have the length of the first.
    while responses.get(4).is_none_or(|len| responses.len() < RENEWALS * (5 + usize::from(*len))) {
        responses.extend(receive(&mut socket, DATA).await);
    }
}
