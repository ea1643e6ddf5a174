//! The elector: candidates rely on their own clock, and a leader stops before another one starts.

use std::sync::Arc;
use std::time::Duration;

use kontiki_client::Client;
use kontiki_client::concurrency::clock::BootInstant;
use kontiki_client::concurrency::elector::{ElectorOptions, LeaderCallbacks, Record};
use kontiki_client::concurrency::{LeaseElector, Token};
use kontiki_client::proto::etcdserverpb::PutRequest;
use kontiki_harness::{eventually, with_deadline};
use std::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::system::Store;
use crate::{client, each_system};

each_system!(
    a_cancelled_leader_releases_the_record,
    a_disconnected_leader_stops_before_another_starts,
    times_in_the_record_are_ignored,
    a_leader_stops_when_another_takes_the_record,
);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Event {
    Started(Token),
    Stopped,
    Leader(String),
}

/// Records all callbacks with their times.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Vec<(BootInstant, Event)>>>);

impl Notes {
    fn note(&self, event: Event) {
        self.0.lock().expect("no panic").push((BootInstant::now(), event));
    }

    fn all(&self) -> Vec<Event> {
        self.0.lock().expect("no panic").iter().map(|(_, event)| event.clone()).collect()
    }

    fn when(&self, holds: impl Fn(&Event) -> bool) -> Option<BootInstant> {
        let notes = self.0.lock().expect("no panic");
        notes.iter().find(|(_, event)| holds(event)).map(|(when, _)| *when)
    }

    fn token(&self) -> Option<Token> {
        self.all().iter().rev().find_map(|event| match event {
            Event::Started(token) => Some(*token),
            Event::Stopped | Event::Leader(_) => None,
        })
    }
}

impl LeaderCallbacks for Notes {
    fn on_started_leading(&mut self, token: Token, until: CancellationToken) {
        assert!(!until.is_cancelled());
        self.note(Event::Started(token));
    }
    fn on_stopped_leading(&mut self) {
        self.note(Event::Stopped);
    }
    fn on_new_leader(&mut self, identity: &str) {
        self.note(Event::Leader(identity.to_owned()));
    }
}

struct Running {
    notes: Notes,
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    fn start(client: &Client, identity: &str) -> Self {
        let times = [3000, 2000, 300].map(Duration::from_millis);
        Self::start_with(client, identity, times)
    }

    fn start_with(client: &Client, identity: &str, times: [Duration; 3]) -> Self {
        let [lease_duration, renew_deadline, retry_period] = times;
        let options = ElectorOptions {
            lease_duration,
            renew_deadline,
            retry_period,
            ..ElectorOptions::new("record", identity)
        };
        let elector = LeaseElector::new(client, options).expect("good options");
        let (notes, cancel) = (Notes::default(), CancellationToken::new());
        let (mut candidate, until) = (notes.clone(), cancel.clone());
        let task = tokio::spawn(async move { elector.run(&mut candidate, until).await });
        Self { notes, cancel, task }
    }

    async fn leads(&self) -> Token {
        eventually("it leads", async || self.notes.token().is_some()).await;
        self.notes.token().expect("checked above")
    }

    async fn end(self) {
        self.cancel.cancel();
        with_deadline("it ends", self.task).await.expect("no panic");
    }
}

async fn record(store: &Store) -> Record {
    let kv = store.client().get("record").await.expect("read").expect("there");
    serde_json::from_slice(&kv.value).expect("a record")
}

async fn a_cancelled_leader_releases_the_record(store: &Store) {
    // A retry period of two seconds gives it time to release.
    let a = Running::start_with(&store.client(), "a", [12, 8, 2].map(Duration::from_secs));
    let first = a.leads().await;
    let held = record(store).await;
    assert_eq!((&held.holder_identity[..], held.lease_duration_seconds), ("a", 12));
    let b = Running::start(&store.client(), "b");
    eventually("b sees a", async || b.notes.all() == [Event::Leader("a".to_owned())]).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(b.notes.token(), None, "a renews");
    let renewed = record(store).await;
    assert_eq!(renewed.acquire_time, held.acquire_time);
    assert!(renewed.renew_time > held.renew_time);

    let notes = a.notes.clone();
    a.end().await;
    assert_ne!(record(store).await.holder_identity, "a", "released before the lease expired");
    let second = b.leads().await;
    assert!(second > first);
    let own = Event::Leader("a".to_owned());
    assert_eq!(notes.all(), [own, Event::Started(first), Event::Stopped]);
    let taken = record(store).await;
    assert_eq!(taken.holder_identity, "b");
    assert_eq!(taken.lease_transitions, held.lease_transitions + 1);
    b.end().await;
    // It waits for its release only for a retry period, which a slow disk can outlast.
    eventually("it is released", async || record(store).await.holder_identity.is_empty()).await;
}

async fn a_disconnected_leader_stops_before_another_starts(store: &Store) {
    let proxy = store.proxy().await;
    // The call that hangs begins before the renew deadline, and would end long after it.
    let times = [8, 5, 4].map(Duration::from_secs);
    let slow_client = client(&[proxy.port()]);
    let a = Running::start_with(&slow_client, "a", times);
    let first = a.leads().await;
    let b = Running::start(&store.client(), "b");
    eventually("b sees a", async || !b.notes.all().is_empty()).await;
    proxy.hold();
    let held_at = BootInstant::now();
    let second = b.leads().await;
    let stopped = a.notes.when(|event| *event == Event::Stopped).expect("a has stopped");
    let started = b.notes.when(|event| matches!(event, Event::Started(_))).expect("b has started");
    assert!(stopped < started, "two leaders at the same time");
    assert!(stopped.since(held_at) < times[0], "it stopped after its renew deadline");
    assert!(second > first);
    proxy.open();
    eventually("a sees b", async || a.notes.all().last() == Some(&Event::Leader("b".to_owned())))
        .await;
    assert_eq!(a.notes.all().iter().filter(|event| **event == Event::Stopped).count(), 1);
}

/// Times in the record may be far in the future or in the past. A candidate still waits for the
/// lease duration, measured from when it first saw the record.
async fn times_in_the_record_are_ignored(store: &Store) {
    for year in ["1970", "2970"] {
        let time = format!("{year}-01-01T00:00:00.000000Z");
        let other = Record {
            holder_identity: "other".to_owned(),
            lease_duration_seconds: 2,
            acquire_time: time.clone(),
            renew_time: time,
            lease_transitions: 41,
        };
        let value = serde_json::to_vec(&other).expect("a record");
        let written_at = BootInstant::now();
        store.client().put(PutRequest::new("record", value)).await.expect("written");
        // A write that takes longer than the retry period is repeated, as a further transition.
        let a = Running::start_with(&store.client(), "a", [10, 8, 1].map(Duration::from_secs));
        a.leads().await;
        let started = a.notes.when(|event| matches!(event, Event::Started(_))).expect("started");
        assert!(started.since(written_at) >= Duration::from_secs(2), "too early: {year}");
        assert_eq!(record(store).await.lease_transitions, 42);
        a.end().await;
    }
}

async fn a_leader_stops_when_another_takes_the_record(store: &Store) {
    let deadline = Duration::from_secs(20);
    let times = [deadline * 2, deadline, Duration::from_millis(300)];
    let a = Running::start_with(&store.client(), "a", times);
    a.leads().await;
    let other = Record { holder_identity: "other".to_owned(), ..record(store).await };
    let value = serde_json::to_vec(&other).expect("a record");
    let taken_at = BootInstant::now();
    store.client().put(PutRequest::new("record", value)).await.expect("written");
    eventually("it stops", async || a.notes.all().contains(&Event::Stopped)).await;
    let stopped = a.notes.when(|event| *event == Event::Stopped).expect("stopped");
    assert!(stopped.since(taken_at) < deadline, "it must stop with its next renewal");
    eventually("it sees who leads", async || {
        a.notes.all().last() == Some(&Event::Leader("other".to_owned()))
    })
    .await;
}
