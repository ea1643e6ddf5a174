//! Compares watches with a simple model for random operations.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use super::*;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::server::api::watch::queue::{Change, Content};

const BOUNDS: Bounds = Bounds { replies: 4, bytes: 600 };

#[derive(Clone, Debug)]
enum Start {
    Now,
    Past(i64),
    Future(i64),
}

#[derive(Clone, Debug)]
enum Operation {
    Put(u8, u8),
    Delete(u8, u8),
    Txn(u8, u8, u8),
    Compact(i64),
    Flush,
    Create { client: usize, key: u8, end: u8, start: Start, kinds: u8, previous: bool },
    Cancel(usize, i64),
    RequestProgress(usize),
    Dispatch,
    ReadHistory,
    Read(usize, u8),
}

fn operation() -> impl Strategy<Value = Operation> {
    let (key, client) = (0_u8..6, 0_usize..3);
    let start = prop_oneof![
        3 => Just(Start::Now),
        3 => (0_i64..30).prop_map(Start::Past),
        1 => (1_i64..8).prop_map(Start::Future),
    ];
    let create = (client.clone(), key.clone(), 0_u8..8, start, 0_u8..8, any::<bool>());
    prop_oneof![
        16 => (key.clone(), any::<u8>()).prop_map(|(key, value)| Operation::Put(key, value)),
        3 => (key.clone(), key.clone()).prop_map(|(key, end)| Operation::Delete(key, end)),
        4 => (key.clone(), key.clone(), key).prop_map(|(a, b, c)| Operation::Txn(a, b, c)),
        1 => (0_i64..12).prop_map(Operation::Compact),
        2 => Just(Operation::Flush),
        5 => create.prop_map(|(client, key, end, start, kinds, previous)| {
            Operation::Create { client, key, end, start, kinds, previous }
        }),
        1 => (client.clone(), 0_i64..6).prop_map(|(client, id)| Operation::Cancel(client, id)),
        2 => client.clone().prop_map(Operation::RequestProgress),
        10 => Just(Operation::Dispatch),
        5 => Just(Operation::ReadHistory),
        12 => (client, 1_u8..5).prop_map(|(client, count)| Operation::Read(client, count)),
    ]
}

/// An expected event, with the previous value.
#[derive(Clone, Debug, PartialEq)]
struct Expected {
    revision: i64,
    key: u8,
    put: Option<KeyValue>,
    before: Option<KeyValue>,
}

#[derive(Debug)]
struct ExpectedWatch {
    keys: Keys,
    from: i64,
    puts: bool,
    deletions: bool,
    previous: bool,
    received: Vec<Arc<Change>>,
    /// Canceled, by the client or by a compaction.
    is_ended: bool,
}

impl ExpectedWatch {
    fn wants(&self, event: &Expected) -> bool {
        let key = name(event.key).into_bytes();
        let holds = match &self.keys {
            Keys::One(one) => one[..] == key[..],
            Keys::Range(start, end) => {
                use crate::server::api::watch::ranges::End;
                start[..] <= key[..]
                    && match end {
                        End::Before(end) => key[..] < end[..],
                        End::Unbounded => true,
                    }
            }
        };
        let kind = if event.put.is_some() { self.puts } else { self.deletions };
        holds && kind && event.revision >= self.from
    }
}

fn name(key: u8) -> String {
    format!("k{key}")
}

struct Simulation {
    node: Node,
    content: BTreeMap<u8, KeyValue>,
    history: Vec<Expected>,
    compacted: i64,
    clients: Vec<Client>,
    watches: Vec<BTreeMap<i64, ExpectedWatch>>,
    /// The revisions of unanswered progress requests, and the revision of the last answer.
    asked: Vec<Vec<i64>>,
    answered: Vec<i64>,
    /// Watches whose creation is not confirmed yet, in order.
    creating: Vec<Vec<ExpectedWatch>>,
}

impl Simulation {
    fn new() -> Self {
        let node = Node::new();
        let clients: Vec<_> = (0..3).map(|_| node.client(BOUNDS)).collect();
        Self {
            node,
            content: BTreeMap::new(),
            history: Vec::new(),
            compacted: -1,
            clients,
            watches: (0..3).map(|_| BTreeMap::new()).collect(),
            asked: vec![Vec::new(); 3],
            answered: vec![0; 3],
            creating: (0..3).map(|_| Vec::new()).collect(),
        }
    }

    fn revision(&self) -> i64 {
        self.node.reader.revision()
    }

    fn happen(&mut self, key: u8, value: Option<String>, revision: i64) {
        let before = self.content.get(&key).cloned();
        let put = value.map(|value| KeyValue {
            key: name(key).into(),
            create_revision: before.as_ref().map_or(revision, |kv| kv.create_revision),
            mod_revision: revision,
            version: before.as_ref().map_or(1, |kv| kv.version + 1),
            value: value.into(),
            lease: 0,
        });
        match &put {
            Some(kv) => drop(self.content.insert(key, kv.clone())),
            None => drop(self.content.remove(&key)),
        }
        self.history.push(Expected { revision, key, put, before });
    }

    fn act(&mut self, operation: Operation) -> Result<(), TestCaseError> {
        let next = self.revision() + 1;
        match operation {
            Operation::Put(key, value) => {
                let value = "v".repeat(usize::from(value));
                self.happen(key, Some(value.clone()), next);
                self.node.put(&name(key), &value);
            }
            Operation::Delete(key, end) => {
                let gone: Vec<u8> = self.content.range(key..end.max(key)).map(|it| *it.0).collect();
                gone.into_iter().for_each(|key| self.happen(key, None, next));
                let (key, end) = (name(key), name(end.max(key)));
                if key < end {
                    self.node.apply(Action::DeleteRange(delete(&key, &end)));
                }
            }
            Operation::Txn(a, b, c) => {
                let mut keys = vec![a];
                keys.extend((b != a).then_some(b));
                let mut requests = Vec::new();
                for key in &keys {
                    self.happen(*key, Some("t".to_owned()), next);
                    requests.push(Request::RequestPut(put(&name(*key), "t")));
                }
                if !keys.contains(&c) {
                    if self.content.contains_key(&c) {
                        self.happen(c, None, next);
                    }
                    requests.push(Request::RequestDeleteRange(delete(&name(c), "")));
                }
                self.node.apply(txn(requests));
            }
            Operation::Compact(back) => {
                let revision = self.revision() - back;
                if revision > self.compacted && revision > 0 {
                    self.compacted = revision;
                    self.node.apply(compact(revision));
                }
            }
            Operation::Flush => self.node.store.flush().expect("the store works"),
            Operation::Create { client, key, end, start, kinds, previous } => {
                self.create(client, key, end, &start, kinds, previous);
            }
            Operation::Cancel(client, id) => {
                if !self.clients[client].queue.is_full() {
                    self.node.hub.blocking_lock().cancel(self.clients[client].stream, id);
                }
            }
            Operation::RequestProgress(client) => {
                if !self.clients[client].queue.is_full() {
                    let revision = self.revision();
                    self.asked[client].push(revision);
                    self.node.hub.blocking_lock().request_progress(self.clients[client].stream);
                }
            }
            Operation::Dispatch => {
                self.node.hub.dispatch_new(RunOn::Thread).expect("the store works");
            }
            Operation::ReadHistory => {
                self.node.hub.read_history(RunOn::Thread).expect("the store works");
            }
            Operation::Read(client, count) => {
                for _ in 0..count {
                    let Some(reply) = self.node.read(&self.clients[client]) else { break };
                    self.on_reply(client, reply)?;
                }
            }
        }
        for client in &self.clients {
            let (replies, bytes) = client.queue.weight();
            // At most two answers to progress requests and one large reply can exceed the limits.
            prop_assert!(replies <= BOUNDS.replies + 2, "{replies} replies wait");
            prop_assert!(bytes <= BOUNDS.bytes + (64 << 10), "{bytes} bytes wait");
        }
        Ok(())
    }

    fn create(
        &mut self,
        client: usize,
        key: u8,
        end: u8,
        start: &Start,
        kinds: u8,
        previous: bool,
    ) {
        if self.clients[client].queue.is_full() {
            return;
        }
        let revision = self.revision();
        let start = match start {
            Start::Now => 0,
            Start::Past(back) => (revision - back).max(1),
            Start::Future(ahead) => revision + ahead,
        };
        let end = match end {
            6 => String::new(),
            7 => "\0".to_owned(),
            end => name(end),
        };
        let options = WatchOptions {
            puts: kinds != 0,
            deletions: kinds != 1,
            previous,
            ..WatchOptions::default()
        };
        let create = Create { options, ..create(&name(key), &end, start) };
        if let Some(keys) = create.keys.clone() {
            let from = if start == 0 { revision + 1 } else { start };
            let (puts, deletions) = (options.puts, options.deletions);
            let (received, is_ended) = (Vec::new(), false);
            let watch = ExpectedWatch { keys, from, puts, deletions, previous, received, is_ended };
            self.creating[client].push(watch);
        }
        self.node.hub.blocking_lock().create(self.clients[client].stream, create);
    }

    fn on_reply(&mut self, client: usize, reply: Reply) -> Result<(), TestCaseError> {
        let id = reply.watch_id;
        let messages = self.node.messages(reply.clone(), NO_LIMITS);
        match reply.content {
            Content::Created => {
                let watch = self.creating[client].remove(0);
                self.watches[client].insert(id, watch);
            }
            Content::Refused(_) => prop_assert_eq!(id, -1),
            Content::Denied(_, error) => panic!("users are disabled: {error}"),
            Content::Events(changes, format) => {
                let compacted = self.compacted;
                let watch =
                    self.watches[client].get_mut(&id).expect("confirmed before the first event");
                prop_assert!(!watch.is_ended, "events after the end");
                prop_assert_eq!(format.previous, watch.previous);
                let last = watch.received.last().map_or(0, |last| last.revision());
                prop_assert!(changes[0].revision() > last, "a revision is split");
                prop_assert!(reply.revision >= changes[changes.len() - 1].revision());
                match messages {
                    Ok(messages) => {
                        prop_assert_eq!(messages[0].events.len(), changes.len());
                        for event in &messages[0].events {
                            prop_assert_eq!(
                                check(event, &self.history, compacted, format.previous),
                                ""
                            );
                        }
                    }
                    // A real stream ends here.
                    Err(_) => prop_assert!(format.previous && changes[0].revision() < compacted),
                }
                watch.received.extend(changes);
            }
            Content::Canceled => {
                let watch = self.watches[client].get_mut(&id).expect("the watch exists");
                watch.is_ended = true;
                self.check(client, id, None)?;
            }
            Content::Compacted(compacted) => {
                prop_assert_eq!(reply.revision, 0);
                self.check(client, id, None)?;
                let watch = self.watches[client].get_mut(&id).expect("the watch exists");
                watch.is_ended = true;
                // The first missing event must be before the compacted revision.
                let missing = self.history.iter().filter(|event| watch.wants(event));
                let missing = missing.map(|event| event.revision).nth(watch.received.len());
                let from = watch.received.last().map_or(watch.from, |last| last.revision() + 1);
                prop_assert!(from < compacted && compacted <= self.compacted, "{missing:?}");
            }
            Content::Progress => {
                prop_assert_eq!(id, -1);
                // Requests that arrive while another one is pending are answered together with it.
                let asked = self.asked[client].remove(0);
                prop_assert!(reply.revision >= asked);
                self.answered[client] = reply.revision;
                let ids: Vec<i64> = self.watches[client].keys().copied().collect();
                for id in ids {
                    self.check(client, id, Some(reply.revision))?;
                }
            }
        }
        Ok(())
    }

    /// Checks that the received events are a prefix of the expected ones, and that they are
    /// complete up to `until`.
    fn check(&self, client: usize, id: i64, until: Option<i64>) -> Result<(), TestCaseError> {
        let watch = &self.watches[client][&id];
        let expected = self.history.iter().filter(|event| watch.wants(event));
        let expected: Vec<_> = expected.map(|event| (event.revision, event.key)).collect();
        let received = watch.received.iter().map(|it| {
            let key = std::str::from_utf8(it.key()).expect("a name");
            (it.revision(), key[1..].parse::<u8>().expect("a number"))
        });
        let received: Vec<_> = received.collect();
        prop_assert!(expected.starts_with(&received), "got {received:?}, expected {expected:?}");
        if let Some(until) = until.filter(|_| !watch.is_ended) {
            let due = expected.iter().filter(|(revision, _)| *revision <= until).count();
            prop_assert!(
                received.len() >= due,
                "got {received:?}, expected {expected:?} up to {until}"
            );
            prop_assert!(watch.from <= until + 1, "the watch has not started");
        }
        Ok(())
    }

    /// Reads and checks all remaining replies.
    fn finish(mut self) -> Result<(), TestCaseError> {
        loop {
            self.node.settle();
            let mut is_ended = true;
            for client in 0..self.clients.len() {
                while let Some(reply) = self.node.read(&self.clients[client]) {
                    self.on_reply(client, reply)?;
                    is_ended = false;
                }
            }
            if is_ended {
                break;
            }
        }
        for client in 0..self.clients.len() {
            prop_assert!(self.creating[client].is_empty(), "a response is missing");
            for id in self.watches[client].keys() {
                let watch = &self.watches[client][id];
                let until = Some(self.revision()).filter(|it| watch.from <= it + 1);
                self.check(client, *id, until)?;
            }
            let mut running = self.watches[client].values().filter(|watch| !watch.is_ended);
            if running.all(|watch| watch.from <= self.revision() + 1) {
                let answered = self.answered[client];
                prop_assert!(self.asked[client].iter().all(|asked| *asked <= answered));
            }
        }
        Ok(())
    }
}

/// Returns the error in a received event, or an empty string.
fn check(it: &Event, history: &[Expected], compacted: i64, with_previous: bool) -> &'static str {
    let kv = it.kv.as_ref();
    let named = |event: &&Expected| {
        kv.is_some_and(|kv| event.revision == kv.mod_revision && name(event.key) == kv.key)
    };
    let Some(event) = history.iter().find(named) else { return "unknown event" };
    let is_same = match &event.put {
        Some(put) => kv == Some(put),
        None => kv.is_some_and(|kv| kv.version == 0 && kv.create_revision == 0),
    };
    let before = match &it.prev_kv {
        Some(kv) => with_previous && event.before.as_ref() == Some(kv),
        None => !with_previous || event.before.is_none() || event.revision <= compacted,
    };
    match (is_same, before) {
        (true, true) => "",
        (false, _) => "wrong event",
        (true, false) => "wrong previous value",
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]
    #[test]
    #[ignore = "slow: tries many random cases"]
    fn every_watch_receives_its_events_in_order_and_once(
        operations in prop::collection::vec(operation(), 1..150),
    ) {
        let mut simulation = Simulation::new();
        for operation in operations {
            simulation.act(operation)?;
        }
        simulation.finish()?;
    }
}
