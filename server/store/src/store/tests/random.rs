//! Random requests to the store and to the model, with crashes and flushes in between.

use proptest::collection::vec;
use proptest::prelude::*;

use super::model::Model;
use super::requests::{action, range, read_txn};
use super::{ANYONE, Fixture, eager, event_limit, lazy, lease_keys};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest};
use crate::proto::kontiki::command::Action;
use crate::proto::mvccpb::Event;
use crate::store::requests::write::header;
use crate::store::{
    Failure, KvError, Options, StoreReader, validate_delete_range, validate_put,
    validate_range_parts, validate_txn,
};

#[derive(Clone, Debug)]
enum Step {
    Apply(Vec<Action>),
    Range(RangeRequest),
    Txn(TxnRequest),
    Events(i64),
    Flush,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => vec(action(), 1..6).prop_map(Step::Apply),
        6 => range().prop_map(Step::Range),
        2 => read_txn().prop_map(Step::Txn),
        1 => (0i64..40).prop_map(Step::Events),
        1 => Just(Step::Flush),
        1 => Just(Step::Crash),
    ]
}

pub(super) fn is_valid(action: &Action) -> bool {
    match action {
        Action::Put(request) => validate_put(request).is_ok(),
        Action::DeleteRange(request) => validate_delete_range(request).is_ok(),
        Action::Txn(request) => validate_txn(request, 128).is_ok(),
        Action::LeaseGrant(_) | Action::LeaseRevoke(_) | Action::LeaseCheckpoint(_) => true,
        Action::Compact(_) | Action::Alarm(_) | Action::SetMember(_) => true,
        Action::Auth(_) | Action::HashCheck(_) | Action::HashReport(_) => true,
    }
}

pub(super) fn kv_result<T>(result: Result<T, Failure>) -> Result<T, KvError> {
    result.map_err(|failure| match failure {
        Failure::Refused(error) => error,
        Failure::Store(error) => panic!("the store failed: {error}"),
    })
}

/// Answers a range request from small parts.
fn in_parts(reader: &StoreReader, request: &RangeRequest) -> Result<RangeResponse, Failure> {
    let mut parts = reader.range_parts(ANYONE, request)?;
    let mut response = RangeResponse { header: header(parts.revision()), ..Default::default() };
    while !parts.is_complete() {
        let kvs = parts.next(60)?;
        assert!((1..=2).contains(&kvs.len()), "two keys exceed the size of a part");
        response.kvs.extend(kvs);
    }
    (response.count, response.more) = parts.finish()?;
    Ok(response)
}

/// Reads all events in small batches.
pub(super) fn events(reader: &StoreReader, mut from: i64) -> Result<Vec<Event>, KvError> {
    let mut all: Vec<Event> = Vec::new();
    loop {
        let some = kv_result(reader.events(from, event_limit(3)))?;
        let Some(last) = some.events.last().and_then(|event| event.kv.as_ref()) else {
            return Ok(all);
        };
        assert_eq!(
            some.until.max(last.mod_revision),
            some.until,
            "`until` covers all returned events"
        );
        from = some.until + 1;
        all.extend(some.events);
    }
}

/// Checks that the store has the leases of the model with the same attached keys.
pub(super) fn check_leases(reader: &StoreReader, model: &Model) -> Result<(), TestCaseError> {
    let leases = reader.leases();
    let flat = leases.iter().map(|(id, it)| (*id, it.ttl, it.remaining, it.granted_at.0));
    prop_assert_eq!(flat.collect::<Vec<_>>(), model.leases());
    for id in -1..5 {
        let expected = if leases.contains_key(&id) { model.lease_keys(id) } else { vec![] };
        prop_assert_eq!(lease_keys(reader, id), expected);
    }
    Ok(())
}

fn run(options: Options, steps: Vec<Step>) -> Result<(), TestCaseError> {
    let mut model = Model::new();
    let mut fixture = Fixture::new(options);
    for step in steps {
        match step {
            Step::Apply(mut actions) => {
                actions.retain(is_valid);
                let expected: Vec<_> = actions.iter().map(|action| model.apply(action)).collect();
                prop_assert_eq!(fixture.apply(actions), expected);
            }
            Step::Range(request) => {
                let expected = model.range(&request);
                if validate_range_parts(&request).is_ok() {
                    let parts = kv_result(in_parts(fixture.reader(), &request));
                    prop_assert_eq!(parts, expected.clone());
                }
                let answer = kv_result(fixture.reader().range(ANYONE, &request));
                prop_assert_eq!(answer, expected);
            }
            Step::Txn(request) => {
                let answer = kv_result(fixture.reader().txn(ANYONE, request.clone()));
                prop_assert_eq!(answer, model.read_txn(&request));
            }
            Step::Events(from) => {
                prop_assert_eq!(events(fixture.reader(), from), model.events(from));
            }
            Step::Flush => {
                fixture.store().flush().expect("the store works");
            }
            Step::Crash => fixture.crash(),
        }
        prop_assert_eq!(fixture.reader().revision(), model.revision());
        prop_assert_eq!(fixture.reader().keys(), model.keys());
        check_leases(fixture.reader(), &model)?;
    }
    // A store that was never reopened, flushed or swept must have the same content.
    let hash = kv_result(fixture.reader().hash(None));
    let mut other = Fixture::new(lazy());
    let mut responses = Vec::new();
    other.store().apply(&fixture.log, &mut responses).expect("the store works");
    prop_assert_eq!(responses, fixture.answers);
    prop_assert_eq!(kv_result(other.reader().hash(None)), hash);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "slow: writes and merges many files"]
    fn matches_the_model_with_frequent_flushes(steps in vec(step(), 1..40)) {
        run(eager(), steps)?;
    }

    #[test]
    fn matches_the_model_with_explicit_flushes(steps in vec(step(), 1..40)) {
        run(lazy(), steps)?;
    }
}
