//! Denial of service by clients: idle connections, incomplete requests, unread answers, and
//! requests that are expensive to serve. Meanwhile other clients must be served, the leader must
//! stay, and the memory of each node must stay bounded.
//!
//! The nodes have a low limit of open files, so that few connections reach it.
//! `KONTIKI_TEST_ROUNDS=20` repeats the attacks. `KONTIKI_TEST_ATTACK` selects a single one.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use http::Request;
use kontiki_server::proto::etcdserverpb::{AuthUserAddRequest, LeaseKeepAliveRequest};
use prost::Message;
use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::time::timeout;

use crate::files::write_until_flushed;
use crate::kit::web::{connect, exchange, request};
use crate::kit::{Cluster, DEADLINE, Node, rounds, until, with_deadline};
use crate::refusals::{assert_kept, single_node, start_with_key};
use crate::users::Session;

/// The limit of open files of a node, and a number of connections that exceeds it.
const OPEN_FILES: u64 = 320;
const CONNECTIONS: usize = 200;
const FLUSHED_MIB: u64 = 15;
const TEXTS: usize = 20;
const OBJECTS: usize = 200_000;
const BACKUPS: usize = 600;
const LARGE_HEADER: usize = 15 << 10;
const LARGE_HEADERS: u32 = 6000;
const RESETS: u32 = 50_000;
const RENEWALS: usize = 3000;
const PASSWORDS: usize = 100;
/// The most additional memory that a node may use during an attack.
const MEMORY_KIB: u64 = 64 << 10;
/// A long election timeout, so that only an attack can depose the leader, not a busy machine.
const ELECTION: &str = "--election-timeout=3000";

const PREFACE: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// An empty SETTINGS frame.
const SETTINGS: &str = "\0\0\0\u{4}\0\0\0\0\0";

struct Target {
    cluster: Cluster,
    leader: usize,
    term: u64,
    memory_kib: Vec<u64>,
    began: Instant,
}

impl Target {
    async fn start() -> Self {
        let mut cluster = Cluster::plan("attacked");
        for node in &mut cluster.nodes {
            node.serve.open_files = Some(OPEN_FILES);
            node.serve.extra_args =
                vec![ELECTION.to_owned(), "--heartbeat-interval=300".to_owned()];
        }
        cluster.start_all();
        let leader = cluster.leader().await;
        write_until_flushed(&cluster.nodes[leader]).await;
        let term = cluster.client(leader).status().await.expect("a response").raft_term;
        // Fills the store's cache, which must not count as memory of an attack.
        let mut backup = cluster.client(leader).0.snapshot().await.expect("a backup");
        while backup.message().await.expect("the stream is open").is_some() {}
        let memory_kib = cluster.nodes.iter().map(used_kib).collect();
        Self { cluster, leader, term, memory_kib, began: Instant::now() }
    }

    fn port(&self) -> u16 {
        self.cluster.nodes[self.leader].serve.client_port
    }

    /// Checks that new clients are served, that the leader stayed, and that memory is bounded.
    async fn holds(&mut self, attack: &'static str) {
        for at in 0..3 {
            let mut client = self.cluster.client(at);
            client.put_with_retry("honest", attack).await;
            assert_eq!(client.get_with_retry("honest").await.as_deref(), Some(attack));
            // This request needs a blocking thread.
            until("a range is read", async || client.dump_local().await.ok()).await;
        }
        let mut leader = self.cluster.client(self.leader);
        let term = until("a status", async || Some(leader.status().await.ok()?.raft_term)).await;
        assert_eq!(term, self.term, "{attack} deposed the leader");
        for (node, before) in self.cluster.nodes.iter().zip(&mut self.memory_kib) {
            let more = node.peak_kib().unwrap_or_default().saturating_sub(*before);
            *before = used_kib(node);
            println!("{attack}: {more} KiB more, {:?} after the start", self.began.elapsed());
            assert!(more < MEMORY_KIB, "{attack} took {more} KiB of memory");
        }
    }
}

/// Returns the memory that a node uses now, and resets its peak.
fn used_kib(node: &Node) -> u64 {
    node.reset_peak();
    node.peak_kib().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn clients_cannot_exhaust_a_node() {
    let mut target = Target::start().await;
    let wanted = std::env::var("KONTIKI_TEST_ATTACK").ok();
    let is_wanted = |attack| wanted.as_deref().is_none_or(|wanted| wanted == attack);
    for _ in 0..rounds(1) {
        if is_wanted("headers") {
            large_headers(&mut target).await;
        }
        if is_wanted("resets") {
            many_resets(&mut target).await;
        }
        if is_wanted("silence") {
            silence(&mut target).await;
        }
        if is_wanted("texts") {
            texts_in_pieces(&mut target).await;
        }
        if is_wanted("objects") {
            many_objects(&mut target).await;
        }
        if is_wanted("backups") {
            unread_backups(&mut target).await;
        }
        if is_wanted("renewals") {
            many_renewals(&mut target).await;
        }
        if is_wanted("passwords") {
            many_passwords(&mut target).await;
        }
    }
}

/// A browser sends the requests of any page, even to a store on its user's machine, and names the
/// page's origin.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn rejects_web_pages_of_unknown_origins() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = single_node(&dir, "node");
    serve.extra_args.push("--cors=https://ui.example".to_owned());
    let node = start_with_key(serve).await;
    let put = request("/v3/kv/put", r#"{"key":"a2VwdA==","value":"ZXZpbA=="}"#, "close");
    let from = |origin: &str| {
        let headers = format!("\r\norigin: {origin}\r\ncontent-type: text/plain\r\nconnection");
        exchange(node.serve.client_port, &put.replacen("\r\nconnection", &headers, 1))
    };
    for origin in ["http://evil.example", "http://test", "null"] {
        let (status, message) = from(origin).expect("a response");
        assert_eq!(status, 403, "{message}");
        assert!(message.contains("--cors"), "{message}");
        assert_kept(&node).await;
    }
    assert_eq!(from("https://ui.example").expect("a response").0, 200);
    assert_eq!(exchange(node.serve.client_port, &put).expect("a response").0, 200);
}

/// A client with timeouts cancels its calls while the node is paused, so the node finds all of them
/// in its socket. They are more than any limit of the HTTP/2 library for one connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn cancelled_calls_do_not_close_their_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start_with_key(single_node(&dir, "node")).await;
    node.pause();
    let mut calling = pin!(cancel_calls(node.serve.client_port, 12_000));
    // The calls fill the socket.
    timeout(Duration::from_millis(250), &mut calling).await.expect_err("the node is paused");
    node.resume();
    with_deadline("the last call is answered", calling).await;
}

/// Starts calls and cancels them at once, as fast as the node reads them.
async fn many_resets(target: &mut Target) {
    with_deadline("the last call is answered", cancel_calls(target.port(), RESETS)).await;
    target.holds("many resets").await;
}

/// Starts and cancels `count` reads on one connection. Then waits for the value of one more.
async fn cancel_calls(port: u16, count: u32) {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const GOAWAY: u8 = 7;
    const END_STREAM: u8 = 1;
    const END_HEADERS: u8 = 4;
    const CANCEL: u32 = 8;
    // The first call adds `:path`, `:authority` and `content-type` to the table of the connection,
    // and later ones name them by their index (RFC 7541 §6.1).
    let first = b"\x83\x86\x44\x16/etcdserverpb.KV/Range\x41\x04test\x5f\x10application/grpc";
    let later = b"\x83\x86\xc0\xbf\xbe";
    let range = b"\0\0\0\0\x03\x0a\x01k";
    let last = 2 * count + 1;
    let mut frames = format!("{PREFACE}{SETTINGS}").into_bytes();
    for stream in (1..=last).step_by(2) {
        let mut add = |kind, flags, payload: &[u8]| {
            frames.put_uint(payload.len() as u64, 3);
            frames.put_slice(&[kind, flags]);
            frames.put_u32(stream);
            frames.put_slice(payload);
        };
        add(HEADERS, END_HEADERS, if stream == 1 { first } else { later });
        if stream == last {
            add(DATA, END_STREAM, range);
        } else {
            add(DATA, 0, range);
            add(RST_STREAM, 0, &CANCEL.to_be_bytes());
        }
    }
    let connection = tokio::net::TcpStream::connect(("127.0.0.1", port)).await;
    let (mut answers, mut requests) =
        connection.expect("the port accepts connections").into_split();
    let reading = async {
        loop {
            let mut head = [0; 9];
            answers.read_exact(&mut head).await.expect("the connection is open");
            let mut payload = vec![0; (&head[..]).get_uint(3) as usize];
            answers.read_exact(&mut payload).await.expect("the connection is open");
            assert_ne!(head[3], GOAWAY, "{}", payload.escape_ascii());
            if head[3] == DATA && head[5..] == last.to_be_bytes() {
                return;
            }
        }
    };
    let (written, ()) = tokio::join!(requests.write_all(&frames), reading);
    written.expect("the connection is open");
}

/// Holds connections that send nothing, or half a request.
async fn silence(target: &mut Target) {
    let half = request("/v3/kv/put", "{\"key\":", "keep-alive").replace(": 7\r\n", ": 70\r\n");
    let texts = [
        String::new(),
        PREFACE[..9].to_owned(),
        half[..20].to_owned(),
        half,
        request("/v3/kv/range", "{\"key\":\"YQ==\"}", "keep-alive"),
        format!("{PREFACE}{SETTINGS}"),
    ];
    // This client is connected and idle.
    let mut patient = target.cluster.client(target.leader);
    patient.get_with_retry("honest").await;
    let mut connections = Vec::new();
    for text in texts.iter().cycle().take(CONNECTIONS) {
        let mut connection = connect(target.port()).expect("the port accepts connections");
        // Ignore errors: the node may have closed the connection.
        let _ = connection.write_all(text.as_bytes());
        connections.push(connection);
    }
    target.holds("silence").await;
    patient.get("honest").await.expect("still connected, or reconnects by itself");
    // The store needs files too.
    let mut client = target.cluster.client(target.leader);
    for number in 0..FLUSHED_MIB {
        let mut value = vec![0; 1 << 20];
        Pcg64Mcg::seed_from_u64(number).fill_bytes(&mut value);
        client.put_with_retry("more", value).await;
    }
    target.holds("a flush").await;
}

/// Sends JSON in small pieces. Parsing it after each piece would take minutes.
async fn texts_in_pieces(target: &mut Target) {
    const PIECES: usize = 1 << 10;
    let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len());
    let head = "POST /v3/watch HTTP/1.1\r\nhost: test\r\ntransfer-encoding: chunked\r\n\r\n";
    let head = [head, &chunk(r#"{"nothing":[0"#)].concat();
    let mut texts: Vec<TcpStream> =
        (0..TEXTS).map(|_| connect(target.port()).expect("the port accepts connections")).collect();
    let mut send_all = |text: &str| {
        for connection in &mut texts {
            connection.write_all(text.as_bytes()).expect("the connection is open");
        }
    };
    send_all(&head);
    let piece = chunk(&",0".repeat(0x100));
    (0..PIECES).for_each(|_| send_all(&piece));
    target.holds("unfinished texts").await;
    send_all(&chunk(r#"],"create_request":{"key":"YQ=="}}"#));
    for connection in texts {
        connection.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        let line = BufReader::new(connection).lines().map(|line| line.expect("a response in time"));
        assert!(line.take(20).any(|line| line.contains(r#""created":true"#)));
    }
    target.holds("whole texts").await;
}

/// Sends JSON with many small objects. A tree of them would exceed the limit of memory.
async fn many_objects(target: &mut Target) {
    let objects = vec![r#"{"key":""}"#; OBJECTS].join(",");
    for (attack, path, text, expected) in [
        ("objects in an unknown field", "range", r#"{"key":"YQ==","unknown":[…]}"#, 200),
        ("objects in place of bytes", "range", r#"{"key":[…]}"#, 400),
        ("objects in an invalid request", "txn", r#"{"compare":[…],"success":7}"#, 400),
    ] {
        let request = request(&format!("/v3/kv/{path}"), &text.replace('…', &objects), "close");
        let (status, message) = exchange(target.port(), &request).expect("a response");
        assert_eq!(status, expected, "{attack}: {message}");
        assert!(!message.contains("too large"), "{attack} were not parsed");
        target.holds(attack).await;
    }
}

/// Requests backups and does not read them.
async fn unread_backups(target: &mut Target) {
    let client = target.cluster.client(target.leader);
    let mut connections = Vec::new();
    for _ in 0..BACKUPS {
        connections.push(client.0.snapshot().await);
    }
    target.holds("unread backups").await;
}

/// Holds streams, each with the largest allowed headers.
async fn large_headers(target: &mut Target) {
    let connection = tokio::net::TcpStream::connect(("127.0.0.1", target.port())).await;
    let (mut answers, mut requests) =
        connection.expect("the port accepts connections").into_split();
    let reading = tokio::spawn(async move { copy(&mut answers, &mut sink()).await });
    requests
        .write_all(format!("{PREFACE}{SETTINGS}").as_bytes())
        .await
        .expect("the connection is open");
    // Literals that are neither indexed nor compressed (RFC 7541 §6.2.2), so that they are cheap to
    // send: `:method`, `:scheme`, `:path`, `:authority`, `content-type`, and a large one.
    let value = [b'a'; LARGE_HEADER];
    let [low, high] = [(value.len() - 127) & 0x7f | 0x80, (value.len() - 127) >> 7];
    let block = [
        &b"\x83\x86\x04\x19/etcdserverpb.Watch/Watch\x01\x04test\x0f\x10\x10application/grpc"[..],
        &[0, 5],
        b"large",
        &[0x7f, low as u8, high as u8],
        &value,
    ]
    .concat();
    for number in 0..LARGE_HEADERS {
        // HEADERS with END_HEADERS, of the client's next stream.
        let len = u32::try_from(block.len()).expect("short").to_be_bytes();
        let stream = (2 * number + 1).to_be_bytes();
        let frame = [&len[1..], &[1, 4], &stream, &block].concat();
        requests.write_all(&frame).await.expect("the connection is open");
    }
    target.holds("large headers").await;
    reading.abort();
}

/// Sends more lease renewals at once than etcd's clients do, each in its own frame.
async fn many_renewals(target: &mut Target) {
    let mut client = target.cluster.client(target.leader);
    client.grant_with_retry(1, 3600).await;
    let mut connection =
        connect_by_http_2(target.port()).await.ready().await.expect("the connection is open");
    let request = Request::post("http://test/etcdserverpb.Lease/LeaseKeepAlive")
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let request = request.body(()).expect("a request");
    let (answer, mut renewals) =
        connection.send_request(request, false).expect("the request is sent");
    let renewal = LeaseKeepAliveRequest { id: 1 }.encode_to_vec();
    let mut frame = BytesMut::from(&[0, 0, 0, 0][..]);
    frame.put_u8(renewal.len().try_into().expect("short"));
    frame.extend_from_slice(&renewal);
    for _ in 0..RENEWALS {
        renewals.send_data(frame.clone().freeze(), false).expect("the request is sent");
    }
    let counting = async {
        let mut answers = answer.await.expect("a response").into_body();
        let (mut count, mut text) = (0, BytesMut::new());
        while count < RENEWALS {
            let data =
                answers.data().await.expect("the stream is open").expect("the connection stays");
            answers.flow_control().release_capacity(data.len()).expect("the capacity was reserved");
            text.extend_from_slice(&data);
            while let [_, 0, 0, 0, len, rest @ ..] = &text[..]
                && rest.len() >= usize::from(*len)
            {
                let _ = text.split_to(5 + usize::from(*len));
                count += 1;
            }
        }
    };
    with_deadline("all renewals are answered", counting).await;
    target.holds("many renewals").await;
}

/// The hash of each password takes 19 MiB of memory.
async fn many_passwords(target: &mut Target) {
    let mut client = Session::to(&target.cluster, target.leader).auth();
    for number in 0..PASSWORDS {
        let add = AuthUserAddRequest {
            name: format!("user {number}"),
            password: "secret".to_owned(),
            ..Default::default()
        };
        client.user_add(add).await.expect("added");
    }
    target.holds("many passwords").await;
}

async fn connect_by_http_2(port: u16) -> SendRequest<Bytes> {
    let connection = tokio::net::TcpStream::connect(("127.0.0.1", port))
        .await
        .expect("the port accepts connections");
    let (client, connection) =
        h2::client::handshake(connection).await.expect("an HTTP/2 connection");
    tokio::spawn(connection);
    client
}
