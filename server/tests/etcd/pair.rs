//! Sends each request to both servers, compares the responses, and collects the differences.

use std::collections::HashMap;
use std::fmt::Debug;

use kontiki_server::proto::etcdserverpb::auth_client::AuthClient;
use kontiki_server::proto::etcdserverpb::{AuthenticateRequest, RangeRequest};
use tonic::metadata::MetadataMap;

use crate::call::{self, Answer, Call, Ids, Metadata};
use crate::known::{KNOWN, Known};
use crate::server::Server;
use crate::text::{difference, shorten};
use crate::web::Web;

/// The maximum number of printed differences. Further ones are usually consequences of the first.
const SHOWN_MAX: usize = 50;

/// An etcd and a Kontiki server that have received the same requests.
pub struct Pair {
    pub etcd: Side,
    pub ours: Side,
    /// The newest revision in etcd's responses.
    pub revision: i64,
    /// The metadata of requests without their own.
    pub metadata: Metadata,
    case: &'static str,
    compared: usize,
    differences: Vec<String>,
    /// The accepted differences, and how often each has occurred.
    known: Vec<(&'static Known, usize)>,
}

/// One of the two servers.
pub struct Side {
    pub server: Server,
    pub ids: Ids,
    /// The tokens of users.
    tokens: HashMap<&'static str, String>,
}

impl Side {
    /// Reads the ids of the server as this user.
    async fn new(server: Server, user: Option<(&'static str, &str)>) -> Self {
        let mut side = Self { server, ids: Ids::default(), tokens: HashMap::new() };
        let metadata = match user {
            Some((name, password)) => {
                side.log_in(name, password).await;
                Metadata::User(name)
            }
            None => Metadata::Nothing,
        };
        side.ids = call::ids(&side.server.channel, side.metadata(metadata)).await;
        side
    }

    async fn ask(&mut self, call: &Call, metadata: Metadata) -> Answer {
        let metadata = self.metadata(metadata);
        let answer = call.ask(&self.server.channel, metadata, self.ids).await;
        self.ids.newest = answer.newest.unwrap_or(self.ids.newest);
        if answer.is_broken {
            self.server.assert_alive();
        }
        answer
    }

    pub fn metadata(&self, metadata: Metadata) -> MetadataMap {
        let mut map = MetadataMap::new();
        match metadata {
            Metadata::Nothing => {}
            Metadata::HasLeader(value) => {
                map.insert("hasleader", value.parse().expect("a value"));
            }
            Metadata::User(name) => {
                let token = self.tokens.get(name).map_or("unknown.1", |token| token);
                map.insert("token", token.parse().expect("a token"));
            }
        }
        map
    }

    async fn log_in(&mut self, name: &'static str, password: &str) {
        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        let mut client = AuthClient::new(self.server.channel.clone());
        let answer = client.authenticate(request).await.expect("the right password").into_inner();
        self.tokens.insert(name, answer.token);
    }

    async fn ask_web(&self, web: &Web) -> String {
        web.ask(&self.server.endpoint(), self.ids).await
    }
}

impl Pair {
    pub async fn new(etcd: Server, ours: Server) -> Self {
        Self::with_user(etcd, ours, None).await
    }

    /// Compares servers with users. Requests without other metadata are those of this user.
    pub async fn with_user(etcd: Server, ours: Server, user: Option<(&'static str, &str)>) -> Self {
        let known = KNOWN.iter().map(|known| (known, 0)).collect();
        let (etcd, ours) = (Side::new(etcd, user).await, Side::new(ours, user).await);
        let metadata = user.map_or(Metadata::Nothing, |(name, _)| Metadata::User(name));
        let revision = 1;
        let (case, compared, differences) = ("", 0, Vec::new());
        Self { etcd, ours, revision, metadata, case, compared, differences, known }
    }

    /// Sets the name of the test case for the following requests.
    pub fn case(&mut self, name: &'static str) {
        self.case = name;
    }

    /// Sends a request to both servers, and compares the responses.
    pub async fn ask(&mut self, call: impl Into<Call>) {
        self.ask_with(self.metadata, call).await;
    }

    pub async fn ask_with(&mut self, metadata: Metadata, call: impl Into<Call>) {
        let call = call.into();
        let (etcd, ours) =
            tokio::join!(self.etcd.ask(&call, metadata), self.ours.ask(&call, metadata));
        self.compared += 1;
        self.revision = self.revision.max(etcd.revision.unwrap_or(0));
        if etcd.text != ours.text {
            self.on_difference(&call, metadata, &etcd.text, &ours.text);
        }
    }

    /// Logs in on both servers, for requests with the metadata of this user.
    pub async fn log_in(&mut self, name: &'static str, password: &str) {
        self.etcd.log_in(name, password).await;
        self.ours.log_in(name, password).await;
    }

    /// Sends an HTTP request to both servers, and compares the responses.
    pub async fn ask_web(&mut self, web: Web) {
        let (etcd, ours) = tokio::join!(self.etcd.ask_web(&web), self.ours.ask_web(&web));
        self.compared += 1;
        if etcd != ours {
            self.on_difference(&web, Metadata::Nothing, &etcd, &ours);
        }
    }

    /// Compares two responses to the same request.
    pub fn compare(&mut self, what: &str, etcd: &str, ours: &str) {
        self.compared += 1;
        if etcd != ours {
            self.on_difference(&what, Metadata::Nothing, etcd, ours);
        }
    }

    /// Compares all current keys.
    pub async fn dump(&mut self) {
        self.ask(all_keys(0)).await;
    }

    /// Compares all keys at each of the newest `count` revisions.
    pub async fn dump_history(&mut self, count: i64) {
        for revision in (self.revision - count + 1).max(1)..=self.revision {
            self.ask(all_keys(revision)).await;
        }
    }

    /// Kills and restarts both servers.
    pub async fn restart(&mut self) {
        self.etcd.server.restart().await;
        self.ours.server.restart().await;
    }

    fn on_difference(&mut self, request: &impl Debug, metadata: Metadata, etcd: &str, ours: &str) {
        let request = format!("{request:?}");
        let matches = |known: &Known| {
            known.case == self.case
                && request.contains(known.request)
                && etcd.contains(known.etcd)
                && ours.contains(known.ours)
        };
        if let Some((_, met)) = self.known.iter_mut().find(|(known, _)| matches(known)) {
            *met += 1;
            return;
        }
        let beside = match metadata {
            Metadata::Nothing => String::new(),
            Metadata::HasLeader(value) => format!(" with hasleader: {value}"),
            Metadata::User(name) => format!(" by {name}"),
        };
        let number = self.compared;
        let shown = format!(
            "{}, request {number}:{beside}\n  {}\n{}",
            self.case,
            shorten(&request),
            difference(etcd, ours)
        );
        self.differences.push(shown);
    }

    /// Returns the etcd server, and stops the other one.
    pub fn into_etcd(self) -> Server {
        self.assert_equal();
        self.etcd.server
    }

    /// Prints a summary. Panics if there are unexpected differences, or if an accepted one did not
    /// occur.
    pub fn finish(self) {
        self.assert_equal();
        if let Some((known, _)) = self.known.iter().find(|(_, met)| *met == 0) {
            panic!("remove this difference from known.rs, it no longer occurs: {}", known.reason);
        }
    }

    /// Prints a summary, and panics if there are unexpected differences.
    pub fn assert_equal(&self) {
        eprintln!("{} requests compared", self.compared);
        for (known, met) in &self.known {
            eprintln!("accepted difference, {met} times in {}: {}", known.case, known.reason);
        }
        let count = self.differences.len();
        for difference in self.differences.iter().take(SHOWN_MAX) {
            eprintln!("\n{difference}");
        }
        assert!(count == 0, "{count} answers differ; up to {SHOWN_MAX} are above");
    }
}

fn all_keys(revision: i64) -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..RangeRequest::default() }
}
