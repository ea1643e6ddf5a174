//! Transactions.
//!
//! A transaction is evaluated in three steps: evaluate the compares to select the branches, check
//! all operations of these branches, then perform them. The last step cannot be rejected, so a
//! transaction never takes effect partially.

use std::cmp::Ordering;

use bytes::Bytes;

use super::range;
use super::write::{Writer, check_put, header};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    Compare, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp, TxnRequest,
    TxnResponse,
};
use crate::store::error::{Failure, KvError, StoreError};
use crate::store::model::format::Version;
use crate::store::model::span::Span;
use crate::store::state::{NEWEST, State};

/// A transaction whose compares have been evaluated: the operations of the selected branch.
pub(super) struct Plan {
    succeeded: bool,
    steps: Vec<PlanItem>,
}

enum PlanItem {
    Operation(Request),
    Txn(Plan),
}

impl Plan {
    /// Evaluates the compares and selects the branches, including those of nested transactions.
    pub fn new(state: &State, request: TxnRequest) -> Result<Self, Failure> {
        let succeeded = holds(state, &request.compare)?;
        let branch = if succeeded { request.success } else { request.failure };
        let step = |operation: RequestOp| match operation.request {
            None => Err(KvError::KeyNotFound.into()),
            Some(Request::RequestTxn(nested)) => Ok(PlanItem::Txn(Self::new(state, nested)?)),
            Some(request) => Ok(PlanItem::Operation(request)),
        };
        let steps = branch.into_iter().map(step).collect::<Result<_, Failure>>()?;
        Ok(Self { succeeded, steps })
    }

    /// Checks that every operation can be performed. As in etcd, the first one that cannot determines
    /// the error.
    pub fn check(&self, state: &State) -> Result<(), Failure> {
        self.steps.iter().try_for_each(|step| match step {
            PlanItem::Operation(Request::RequestPut(put)) => check_put(state, put),
            PlanItem::Operation(Request::RequestRange(range)) => match range.revision {
                0 => Ok(()),
                revision if revision > state.mark.revision => Err(KvError::FutureRevision.into()),
                revision if revision < state.mark.compacted => Err(KvError::Compacted.into()),
                _ => Ok(()),
            },
            PlanItem::Operation(_) => Ok(()),
            PlanItem::Txn(nested) => nested.check(state),
        })
    }

    /// Performs the operations. Each one sees the effects of those before it.
    pub fn perform(self, writer: &mut Writer<'_>) -> Result<TxnResponse, StoreError> {
        self.run(&mut |operation| {
            Ok(match operation {
                Request::RequestRange(request) => read(writer.state, &request)?,
                Request::RequestPut(request) => Response::ResponsePut(writer.put(request)?),
                Request::RequestDeleteRange(request) => {
                    Response::ResponseDeleteRange(writer.delete_range(&request)?)
                }
                Request::RequestTxn(_) => unreachable!("a plan holds its transactions as plans"),
            })
        })
    }

    /// Performs the operations of a read-only transaction.
    pub fn read(self, state: &State) -> Result<TxnResponse, StoreError> {
        self.run(&mut |operation| match operation {
            Request::RequestRange(request) => read(state, &request),
            _ => unreachable!("the transaction only reads"),
        })
    }

    fn run(
        self,
        perform: &mut impl FnMut(Request) -> Result<Response, StoreError>,
    ) -> Result<TxnResponse, StoreError> {
        let step = |step: PlanItem| {
            let response = match step {
                PlanItem::Operation(operation) => perform(operation)?,
                PlanItem::Txn(nested) => Response::ResponseTxn(nested.run(perform)?),
            };
            Ok(ResponseOp { response: Some(response) })
        };
        let responses = self.steps.into_iter().map(step).collect::<Result<_, StoreError>>()?;
        // Only the outermost header has a revision, which the caller sets.
        let header = Some(ResponseHeader::default());
        Ok(TxnResponse { header, succeeded: self.succeeded, responses })
    }
}

/// Returns true if both branches of the transaction contain only ranges.
pub fn only_reads(request: &TxnRequest) -> bool {
    all_ranges(request, &|_| true)
}

/// Returns true if a [read-only](only_reads) transaction may be answered from local state, because
/// all its ranges are serializable.
pub fn is_serializable(request: &TxnRequest) -> bool {
    all_ranges(request, &|range| range.serializable)
}

fn all_ranges(request: &TxnRequest, holds: &impl Fn(&RangeRequest) -> bool) -> bool {
    request.success.iter().chain(&request.failure).all(|operation| match &operation.request {
        Some(Request::RequestRange(range)) => holds(range),
        Some(Request::RequestTxn(nested)) => all_ranges(nested, holds),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) | None => false,
    })
}

/// Returns the keys that a read-only transaction may read, each with its revision.
pub(in crate::store) fn selections(request: &TxnRequest) -> Vec<(Span, i64)> {
    let compared = |compare: &Compare| (Span::new(&compare.key, &compare.range_end), NEWEST);
    let mut all: Vec<_> = request.compare.iter().map(compared).collect();
    for operation in request.success.iter().chain(&request.failure) {
        match &operation.request {
            Some(Request::RequestRange(range)) => all.push(selection(range)),
            Some(Request::RequestTxn(nested)) => all.extend(selections(nested)),
            Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) | None => {}
        }
    }
    all
}

fn selection(request: &RangeRequest) -> (Span, i64) {
    let at = if request.revision > 0 { request.revision } else { NEWEST };
    (Span::new(&request.key, &request.range_end), at)
}

/// Answers a read-only transaction.
pub(in crate::store) fn read_only(
    state: &State,
    request: TxnRequest,
) -> Result<TxnResponse, Failure> {
    let plan = Plan::new(state, request)?;
    plan.check(state)?;
    let mut response = plan.read(state)?;
    response.header = header(state.mark.revision);
    Ok(response)
}

fn read(state: &State, request: &RangeRequest) -> Result<Response, StoreError> {
    let (span, at) = selection(request);
    let response: RangeResponse = range::answer(state.select(span, at), request)?;
    Ok(Response::ResponseRange(response))
}

fn holds(state: &State, compares: &[Compare]) -> Result<bool, StoreError> {
    for compare in compares {
        if !compare_holds(state, compare)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns true if the compare holds for every key in its range.
fn compare_holds(state: &State, compare: &Compare) -> Result<bool, StoreError> {
    let selection = state.select(Span::new(&compare.key, &compare.range_end), NEWEST);
    let base = std::sync::Arc::clone(&selection.base);
    let mut found = false;
    for row in selection.rows() {
        let (_, version) = row?;
        found = true;
        let ordering = match target(compare) {
            Some(CompareTarget::Value) => base.value(&version)?.cmp(&wanted_value(compare)),
            target => compare_number(compare, target, Some(&version)),
        };
        if !accepts(compare, ordering) {
            return Ok(false);
        }
    }
    if found {
        return Ok(true);
    }
    // A missing key compares like one with all numbers zero, but has no value to compare.
    let target = target(compare);
    Ok(target != Some(CompareTarget::Value)
        && accepts(compare, compare_number(compare, target, None)))
}

fn target(compare: &Compare) -> Option<CompareTarget> {
    CompareTarget::try_from(compare.target).ok()
}

/// Compares a number of the version with the one in the request. A missing number, or one for
/// another target, counts as zero.
fn compare_number(
    compare: &Compare,
    target: Option<CompareTarget>,
    version: Option<&Version>,
) -> Ordering {
    let found = version.map_or(0, |version| match target {
        Some(CompareTarget::Version) => version.version,
        Some(CompareTarget::Create) => version.create,
        Some(CompareTarget::Mod) => version.modified.main,
        Some(CompareTarget::Lease) => version.lease,
        // An unknown target compares as equal, as in etcd.
        Some(CompareTarget::Value) | None => 0,
    });
    let wanted = match (target, &compare.target_union) {
        (Some(CompareTarget::Version), Some(TargetUnion::Version(wanted)))
        | (Some(CompareTarget::Create), Some(TargetUnion::CreateRevision(wanted)))
        | (Some(CompareTarget::Mod), Some(TargetUnion::ModRevision(wanted)))
        | (Some(CompareTarget::Lease), Some(TargetUnion::Lease(wanted))) => *wanted,
        _ => 0,
    };
    found.cmp(&wanted)
}

fn wanted_value(compare: &Compare) -> Bytes {
    match &compare.target_union {
        Some(TargetUnion::Value(value)) => value.clone(),
        _ => Bytes::new(),
    }
}

/// Returns true if the ordering is the expected one. As in etcd, an unknown comparison operator
/// accepts any ordering.
fn accepts(compare: &Compare, ordering: Ordering) -> bool {
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Err(_) => true,
    }
}
