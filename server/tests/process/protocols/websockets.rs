//! WebSockets at the JSON gateway.

use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tungstenite::Message;
use tungstenite::protocol::Role;
use tungstenite::protocol::frame::coding::CloseCode;

use crate::kit::{Client, Cluster, Node, eventually, web, with_deadline};
use crate::refusals::{single_node, start_with_key};
use crate::users::enable_root;

/// A request for the key `kept`, and a watch of its history.
const RANGE: &str = r#"{"key":"a2VwdA=="}"#;
const WATCH: &str = r#"{"create_request":{"key":"a2VwdA==","start_revision":1}}"#;

struct Socket {
    /// The response to the handshake.
    head: String,
    stream: WebSocketStream<TcpStream>,
}

impl Socket {
    /// Sends a handshake with these further headers. Its key is the example of RFC 6455.
    async fn open(node: &Node, path: &str, headers: &[&str]) -> Self {
        let host = node.serve.endpoint();
        let mut socket = TcpStream::connect(&host).await.expect("connected");
        let headers: String = headers.iter().map(|line| format!("{line}\r\n")).collect();
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: Upgrade\r\nupgrade: WebSocket\r\n\
             {headers}sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        socket.write_all(request.as_bytes()).await.expect("written");
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(with_deadline("a response", socket.read_u8()).await.expect("read").into());
        }
        Self { head, stream: WebSocketStream::from_raw_socket(socket, Role::Client, None).await }
    }

    async fn next(&mut self) -> Message {
        with_deadline("a message", self.stream.next()).await.expect("open").expect("valid")
    }

    async fn json(&mut self) -> Value {
        let text = self.next().await.into_text().expect("text");
        assert_eq!(text.trim(), text.as_str());
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    async fn ask(&mut self, text: &str) -> Value {
        self.stream.send(Message::text(text)).await.expect("sent");
        self.json().await
    }

    async fn assert_closed(&mut self, code: CloseCode) {
        let message = self.next().await;
        assert!(
            matches!(&message, Message::Close(Some(frame)) if frame.code == code),
            "{message:?}"
        );
    }
}

async fn wait_for_watches(node: &Node, count: usize) {
    let line = format!("\netcd_debugging_mvcc_watcher_total {count}\n");
    let page = || web::get(node.serve.client_port, "/metrics").expect("a page").1;
    eventually(&line, async || page().contains(&line)).await;
}

#[tokio::test]
async fn a_watch_runs_until_the_client_or_the_node_leaves() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_with_key(single_node(&dir, "node")).await;
    let mut socket = Socket::open(&node, "/v3/watch", &[]).await;
    assert!(socket.head.starts_with("HTTP/1.1 101"), "{}", socket.head);
    assert!(socket.head.contains("accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"), "{}", socket.head);
    assert_eq!(socket.ask(WATCH).await["result"]["created"], true);
    assert_eq!(socket.json().await["result"]["events"][0]["kv"]["value"], "dmFsdWU=");
    Client::new(node.serve.client_port).put_with_retry("kept", vec![0; 300_000]).await;
    assert_eq!(socket.json().await["result"]["events"][0]["kv"]["value"], "A".repeat(400_000));
    socket.stream.send(Message::Ping("there?".into())).await.expect("sent");
    assert_eq!(socket.next().await, Message::Pong("there?".into()));
    let other = r#"{"create_request":{"key":"YQ=="}}"#;
    assert_eq!(socket.ask(other).await["result"]["watch_id"], "1");
    wait_for_watches(&node, 2).await;
    socket.stream.close(None).await.expect("sent");
    socket.assert_closed(CloseCode::Normal).await;
    wait_for_watches(&node, 0).await;

    let mut socket = Socket::open(&node, "/v3beta/watch", &[]).await;
    assert_eq!(socket.ask(other).await["result"]["created"], true);
    assert_eq!(node.stop(), Some(0));
    assert_eq!(socket.json().await["error"]["message"], "etcdserver: server stopped");
    socket.assert_closed(CloseCode::Normal).await;
}

#[tokio::test]
async fn a_single_request_gets_its_response_or_its_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = single_node(&dir, "node");
    serve.extra_args.push("--max-request-bytes=1024".to_owned());
    let node = start_with_key(serve).await;
    let endless = format!(r#"{{"create_request":{{"key":"{}"#, "A".repeat(1_100_000));
    let too_large = json!("etcdserver: request is too large");
    for (path, text, pointer, expected) in [
        ("/v3/kv/range", RANGE, "/kvs/0/value", json!("dmFsdWU=")),
        ("/v3/kv/range", "{}", "/message", json!("etcdserver: key is not provided")),
        ("/v3/kv/range", &endless, "/message", too_large.clone()),
        ("/v3/watch", &endless, "/message", too_large),
        ("/v3/nothing", "{}", "/message", json!("Not Found")),
    ] {
        let mut socket = Socket::open(&node, path, &[]).await;
        let answer = socket.ask(text).await;
        assert_eq!(answer.pointer(pointer), Some(&expected), "{path}: {answer}");
        socket.assert_closed(CloseCode::Normal).await;
    }
    let old = Socket::open(&node, "/v3/watch", &["sec-websocket-version: 8"]).await;
    assert!(old.head.starts_with("HTTP/1.1 400"), "{}", old.head);
}

#[tokio::test]
async fn pages_need_an_allowed_origin_and_a_token() {
    let mut cluster = Cluster::plan("pages");
    cluster.nodes[0].serve.extra_args.push("--cors=https://ui.example".to_owned());
    cluster.nodes[1].serve.extra_args.push("--cors=*".to_owned());
    cluster.launch_steady().await;
    let root = enable_root(&cluster).await;
    root.at(&cluster, 1).get("key").await.expect("the node knows the users");
    let protocol = &format!("sec-websocket-protocol: Bearer, {}", root.token)[..];
    let cookie = &format!("cookie: theme=dark; token={}", root.token)[..];
    let own = &format!("origin: http://{}", cluster.endpoint(0))[..];
    let (listed, foreign) = ("origin: https://ui.example", "origin: https://other.example");

    let refused = Socket::open(&cluster.nodes[0], "/v3/watch", &[foreign, protocol]).await;
    assert!(refused.head.starts_with("HTTP/1.1 403"), "{}", refused.head);
    let no_user = Some("etcdserver: user name is empty");
    for (at, headers, error) in [
        (0, &[protocol][..], None),
        (0, &[own, protocol], None),
        (0, &[listed, cookie], None),
        (0, &[&format!("authorization: {}", root.token)], None),
        (0, &[listed], no_user),
        (0, &["sec-websocket-protocol: Bearer,wrong"], Some("etcdserver: invalid auth token")),
        (1, &[foreign, protocol], None),
        (1, &[foreign, cookie], no_user),
    ] {
        let mut socket = Socket::open(&cluster.nodes[at], "/v3/kv/range", headers).await;
        let is_offered = headers.iter().any(|line| line.contains("Bearer"));
        assert_eq!(socket.head.contains("protocol: Bearer\r\n"), is_offered, "{}", socket.head);
        assert_eq!(socket.ask(RANGE).await["message"].as_str(), error, "{headers:?}");
    }
}

/// The limit of open files leaves room for 64 connections.
#[tokio::test]
async fn silent_sockets_make_room_at_the_connection_limit() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = single_node(&dir, "node");
    serve.open_files = Some(256); // Allows 16 connections.
    let node = start_with_key(serve).await;
    let mut watch = Socket::open(&node, "/v3/watch", &[]).await;
    assert_eq!(watch.ask(WATCH).await["result"]["created"], true);
    watch.json().await;
    let mut silent = Vec::new();
    for _ in 0..18 {
        silent.push(Socket::open(&node, "/v3/watch", &[]).await);
    }
    silent[0].assert_closed(CloseCode::Away).await;
    Client::new(node.serve.client_port).put_with_retry("kept", "new").await;
    assert_eq!(watch.json().await["result"]["events"][0]["kv"]["value"], "bmV3");
}
