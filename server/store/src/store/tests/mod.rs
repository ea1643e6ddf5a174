//! Tests of the store: against a model of etcd's MVCC, and with simulated crashes.

mod alarms;
mod auth;
mod crash;
mod files;
mod flush;
mod glance;
mod lease;
mod memory;
mod merges;
mod model;
mod random;
mod requests;
mod restore;
mod rules;
mod snapshot;
mod space;
mod transfers;
mod view;

use std::time::Duration;

use bytes::Bytes;
use kontiki::machine::{Entry, Payload};
use kontiki::{Index, Term};

use super::{Answer, Caller, HistoryLimits, Options, Response, Store, StoreReader, encode};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest,
};
use crate::proto::kontiki::command::Action;

/// The caller of requests while users are disabled.
pub(super) const ANYONE: &Caller = &Caller::Anonymous;

/// Returns options that cause frequent flushes, so that small tests cover all layers of the store.
pub(super) fn eager() -> Options {
    Options { flush_bytes: 4 << 10, flush_interval: Duration::from_millis(2), cache_bytes: 1 << 20 }
}

/// Returns options that flush only on request.
pub(super) fn lazy() -> Options {
    Options { flush_bytes: 64 << 20, flush_interval: Duration::from_secs(3600), ..eager() }
}

/// A store in a temporary directory, with the log of the entries applied to it.
pub(super) struct Fixture {
    pub directory: tempfile::TempDir,
    pub options: Options,
    pub store: Option<Store>,
    pub reader: Option<StoreReader>,
    pub log: Vec<Entry>,
    pub answers: Vec<Response>,
}

impl Fixture {
    pub fn new(options: Options) -> Self {
        let directory = directory();
        let (store, reader) = Store::open(directory.path(), &options).expect("a fresh store");
        let (store, reader) = (Some(store), Some(reader));
        Self { directory, options, store, reader, log: Vec::new(), answers: Vec::new() }
    }

    pub fn reader(&self) -> &StoreReader {
        self.reader.as_ref().expect("the store is open")
    }

    pub fn store(&mut self) -> &mut Store {
        self.store.as_mut().expect("the store is open")
    }

    /// Applies the commands in one batch.
    pub fn apply(&mut self, actions: Vec<Action>) -> Vec<Response> {
        self.apply_as(ANYONE, actions)
    }

    /// Applies the commands of this caller in one batch.
    pub fn apply_as(&mut self, caller: &Caller, actions: Vec<Action>) -> Vec<Response> {
        let first = self.log.len();
        for action in actions {
            let index = Index(self.log.len() as u64 + 1);
            let payload = Payload::Command(encode(caller, action));
            self.log.push(Entry { index, term: Term(1), payload });
        }
        let mut responses = Vec::new();
        let store = self.store.as_mut().expect("the store is open");
        store.apply(&self.log[first..], &mut responses).expect("the store works");
        self.answers.extend(responses.iter().cloned());
        responses
    }

    pub fn put(&mut self, key: &str, value: &str) -> i64 {
        let response = self.apply(vec![Action::Put(put(key, value))]).remove(0);
        let Ok(Answer::Put(response)) = response else { panic!("{response:?}") };
        response.header.expect("a header").revision
    }

    /// Simulates a crash: reopens the store without a flush, and applies the lost entries again.
    pub fn crash(&mut self) {
        (self.store, self.reader) = (None, None);
        let opened =
            Store::open(self.directory.path(), &self.options).expect("the store opens again");
        let (mut store, reader) = opened;
        let applied = usize::try_from(store.applied().0).expect("small");
        let mut again = Vec::new();
        store.apply(&self.log[applied..], &mut again).expect("the store works");
        assert_eq!(
            again[..],
            self.answers[applied..],
            "applying entries again gives the same results"
        );
        (self.store, self.reader) = (Some(store), Some(reader));
    }
}

/// Creates a directory for a store, in memory if possible: the tests do not depend on the disk.
pub(super) fn directory() -> tempfile::TempDir {
    let memory = tempfile::tempdir_in("/dev/shm");
    memory.or_else(|_| tempfile::tempdir()).expect("a directory")
}

pub(super) fn command(action: Action) -> Payload {
    Payload::Command(encode(ANYONE, action))
}

pub(super) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

pub(super) fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..PutRequest::default() }
}

pub(super) fn delete(key: &str, range_end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: bytes(key), range_end: bytes(range_end), prev_kv: true }
}

pub(super) fn range(key: &str, range_end: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), range_end: bytes(range_end), ..RangeRequest::default() }
}

/// Returns the keys attached to a lease, in order.
pub(super) fn lease_keys(reader: &StoreReader, id: i64) -> Vec<Bytes> {
    let answer = reader.lease_time_to_live(ANYONE, &LeaseTimeToLiveRequest { id, keys: true });
    answer.expect("users are disabled").keys
}

pub(super) fn compact(revision: i64) -> Action {
    Action::Compact(CompactionRequest { revision, physical: false })
}

/// Returns limits for reading history that restrict only the number of events.
pub(super) fn event_limit(events: usize) -> HistoryLimits {
    HistoryLimits { events, bytes: usize::MAX }
}

pub(super) fn txn(success: Vec<Request>) -> TxnRequest {
    let success = success.into_iter().map(|request| RequestOp { request: Some(request) });
    TxnRequest { success: success.collect(), ..TxnRequest::default() }
}
