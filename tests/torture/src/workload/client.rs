//! One client of the workload. It records its requests and responses.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kontiki_client::proto::etcdserverpb::response_op::Response;
use kontiki_client::proto::etcdserverpb::{PutRequest, RangeRequest, ResponseHeader, TxnRequest};
use kontiki_client::proto::mvccpb::KeyValue;
use kontiki_client::{Client, ClientError, Timeouts};
use kontiki_testkit::history::register::{Input, Output};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use tokio::sync::watch;
use tokio::time::sleep;

use super::record::{SingleWrite, Value, parse, text};
use super::{KEYS, Mix, Phase, Shared};

/// The client switches to another node after this time.
const TIMEOUTS: Timeouts =
    Timeouts { dial: Duration::from_secs(1), command: Duration::from_secs(3) };
/// Pause between two requests, to limit the load on the machine.
const THINK: Duration = Duration::from_millis(1);
/// Pause before a request to another node.
const PAUSE: Duration = Duration::from_millis(10);
/// Number of requests to a key before another key takes its place. This limits the length of lists
/// and the time to check a history.
const KEY_REQUESTS_MAX: u64 = 400;

/// A client of the workload.
pub(super) struct WorkloadClient {
    number: usize,
    /// The position of the endpoint in use.
    endpoint: usize,
    epoch: u64,
    /// The number of keys of `once` that it has written in this epoch.
    once: u64,
    client: Option<Client>,
    random: Pcg64Mcg,
    shared: Arc<Shared>,
}

impl WorkloadClient {
    pub(super) fn new(number: usize, random: Pcg64Mcg, shared: Arc<Shared>) -> Self {
        Self { number, endpoint: number, epoch: 0, once: 0, client: None, random, shared }
    }

    pub(super) async fn run(mut self, mut phase: watch::Receiver<Phase>) {
        // The last known value of each key.
        let mut seen = Seen::default();
        loop {
            let now = *phase.borrow_and_update();
            match now {
                Phase::End => return,
                Phase::Idle => {
                    self.shared.idle.fetch_add(1, Ordering::SeqCst);
                    let changed = phase.changed().await;
                    self.shared.idle.fetch_sub(1, Ordering::SeqCst);
                    if changed.is_err() {
                        return;
                    }
                    continue;
                }
                Phase::Work(epoch) if epoch != self.epoch => {
                    (self.epoch, self.once, seen) = (epoch, 0, Seen::default());
                }
                Phase::Work(_) => {}
            }
            let is_mixed = self.shared.mix == Mix::All;
            let outcome = if is_mixed && self.random.random_bool(0.8) {
                self.request(&mut seen).await
            } else {
                self.write_once(&phase, now).await
            };
            if let Err(error) = outcome {
                self.shared.lock().on_error(&error);
                self.change_node().await;
            } else if is_mixed && self.random.random_bool(0.03) {
                self.change_node().await;
            } else if is_mixed {
                sleep(THINK).await;
            }
        }
    }

    /// Sends a request for one of the keys that all clients share.
    async fn request(&mut self, seen: &mut Seen) -> Result<(), ClientError> {
        let slot = self.random.random_range(0..2 * KEYS);
        let count = self.shared.requests[slot].fetch_add(1, Ordering::SeqCst);
        let kind = if slot < KEYS { "value" } else { "list" };
        let key = format!(
            "{}/{}/{kind}/{slot}.{}",
            self.shared.name,
            self.epoch,
            count / KEY_REQUESTS_MAX
        );
        let last = seen.of(slot, &key);
        let input = match (self.random.random_range(0..10), slot < KEYS) {
            (0..4, _) => Input::Read,
            (4..7, true) => Input::Write(vec![self.shared.value()]),
            (_, true) => Input::Cas { from: last.clone(), to: vec![self.shared.value()] },
            (_, false) => {
                let mut to = last.clone().unwrap_or_default();
                to.push(self.shared.value());
                Input::Cas { from: last.clone(), to }
            }
        };
        let begin = self.shared.tick();
        let (client, call) = (self.number as u64, input.clone());
        let id = self.shared.lock().record.history.call(client, begin, key.clone(), call);
        let floor = self.shared.revision.load(Ordering::SeqCst);
        let outcome = self.send(&key, &input).await;
        let end = self.shared.tick();
        let mut notes = self.shared.lock();
        match outcome {
            Ok((output, header)) => {
                *last = after(&input, &output);
                notes.record.history.ok(id, end, output.clone());
                match output {
                    Output::Value(_) => notes.counts.reads += 1,
                    Output::Done | Output::Kept(_) => notes.on_write(),
                }
                drop(notes);
                self.note_revision(&key, floor, header.as_ref());
                Ok(())
            }
            // Reads without a response have no effect, so the history omits them.
            Err(error) => {
                if input == Input::Read || !matches!(error, ClientError::Unknown { .. }) {
                    notes.record.history.refused(id);
                }
                Err(error)
            }
        }
    }

    async fn send(&mut self, key: &str, input: &Input<Value>) -> Result<Answer, ClientError> {
        let key_bytes = Bytes::from(key.to_owned());
        let client = self.client();
        match input {
            Input::Read => {
                let answer =
                    client.range(RangeRequest { key: key_bytes, ..Default::default() }).await?;
                Ok((Output::Value(value_of(answer.kvs)), answer.header))
            }
            Input::Write(value) => {
                let value = text(value).into();
                let request = PutRequest { key: key_bytes, value, ..Default::default() };
                Ok((Output::Done, client.put(request).await?.header))
            }
            Input::Cas { from, to } => {
                let old = from.as_ref().map(|value| text(value).into());
                let answer = client
                    .txn(TxnRequest::compare_and_swap(&key_bytes, old, text(to).into()))
                    .await?;
                let found = match answer.responses.into_iter().next().and_then(|it| it.response) {
                    Some(Response::ResponseRange(found)) => value_of(found.kvs),
                    _ => None,
                };
                let output = if answer.succeeded { Output::Done } else { Output::Kept(found) };
                Ok((output, answer.header))
            }
            Input::Delete => unreachable!("the workload does not delete keys"),
        }
    }

    /// Writes a new key, and retries until the write is acknowledged or the epoch ends.
    async fn write_once(
        &mut self,
        phase: &watch::Receiver<Phase>,
        now: Phase,
    ) -> Result<(), ClientError> {
        self.once += 1;
        let key = format!("{}/{}/once/{}.{}", self.shared.name, self.epoch, self.number, self.once);
        let value = self.new_value();
        let key_bytes = Bytes::from(key.clone());
        let put = PutRequest::new(key_bytes.clone(), value.clone());
        let floor = self.shared.revision.load(Ordering::SeqCst);
        match self.client().put(put).await {
            Ok(answer) => {
                let revision = answer.header.as_ref().map(|header| header.revision);
                self.note_revision(&key, floor, answer.header.as_ref());
                self.acknowledge(SingleWrite { key, value, revision });
                return Ok(());
            }
            Err(error @ ClientError::Unknown { .. }) => self.shared.lock().on_error(&error),
            // The write was not executed.
            Err(error) => return Err(error),
        }
        while *phase.borrow() == now {
            self.change_node().await;
            let request = TxnRequest::compare_and_swap(&key_bytes, None, value.clone().into());
            match self.client().txn(request).await {
                // If the key exists, an earlier attempt has written it. The audit verifies its
                // value.
                Ok(_) => {
                    self.acknowledge(SingleWrite { key, value, revision: None });
                    break;
                }
                Err(error) => self.shared.lock().on_error(&error),
            }
        }
        Ok(())
    }

    fn acknowledge(&self, once: SingleWrite) {
        let mut notes = self.shared.lock();
        notes.on_write();
        notes.record.once.push(once);
    }

    /// Records a violation if a response is older than one that arrived before the request was sent.
    fn note_revision(&self, key: &str, floor: i64, header: Option<&ResponseHeader>) {
        let revision = header.map_or(0, |header| header.revision);
        self.shared.revision.fetch_max(revision, Ordering::SeqCst);
        if revision < floor {
            let found =
                format!("{key}: the response has revision {revision}, expected {floor} or later");
            self.shared.lock().record.found.push(found);
        }
    }

    async fn change_node(&mut self) {
        self.endpoint += 1;
        self.client = None;
        sleep(PAUSE).await;
    }

    /// Returns a unique value, of the size that the mix asks for.
    fn new_value(&mut self) -> String {
        let mut value = text(&[self.shared.value()]);
        while matches!(self.shared.mix, Mix::NewKeys { value_bytes } if value.len() < value_bytes) {
            value += &format!(" {:016x}", self.random.random::<u64>());
        }
        value
    }

    fn client(&mut self) -> &Client {
        self.client.get_or_insert_with(|| {
            let endpoints = self.shared.endpoints.borrow();
            let endpoint = endpoints[self.endpoint % endpoints.len()].clone();
            Client::new(vec![endpoint], TIMEOUTS).without_retries()
        })
    }
}

type Answer = (Output<Value>, Option<ResponseHeader>);

/// The last known value of each key in use.
#[derive(Default)]
struct Seen(Vec<(String, Option<Value>)>);

impl Seen {
    fn of(&mut self, slot: usize, key: &str) -> &mut Option<Value> {
        self.0.resize(2 * KEYS, (String::new(), None));
        let entry = &mut self.0[slot];
        if entry.0 != key {
            *entry = (key.to_owned(), None);
        }
        &mut entry.1
    }
}

fn value_of(found: Vec<KeyValue>) -> Option<Value> {
    found.into_iter().next().map(|kv| parse(&kv.value))
}

/// Returns the value of the key after the request.
fn after(input: &Input<Value>, output: &Output<Value>) -> Option<Value> {
    match (output, input) {
        (Output::Value(value) | Output::Kept(value), _) => value.clone(),
        (Output::Done, Input::Write(value) | Input::Cas { to: value, .. }) => Some(value.clone()),
        (Output::Done, Input::Read | Input::Delete) => None,
    }
}
