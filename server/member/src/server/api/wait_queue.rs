//! A queue of keys with a common prefix, used for locks and elections. The key that was created
//! first holds the lock.
//!
//! ```text
//!   name/a  created at 5   holds the lock
//!   name/c  created at 7   waits until name/a is deleted
//!   name/b  created at 9   waits until name/c is deleted
//! ```
//! Each client has one key, which is named after its lease and deleted with it. A client acquires
//! the lock only after a single read has shown that its key still exists under its lease, and that
//! no older key exists. Deletions that were observed earlier are not sufficient.
//!
//! If a call ends without the lock, it removes its key. Otherwise, the queue would be blocked until
//! the lease expires. The removal needs a quorum, so it can be delayed until after the client has
//! called another node with the same lease. Therefore each call writes the key, and removes it only
//! if no later call has written it.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tonic::{Code, Status};

use super::Api;
use super::auth;
use super::watch::{InternalWatch, Update};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::kv_server::Kv;
use crate::proto::etcdserverpb::lease_server::Lease;
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest, TxnResponse, request_op, response_op,
};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::server::node::backend::{RETRY_PAUSE, stopped};
use crate::store::Caller;

/// The time to live of leases created for requests without one, in seconds. As in etcd.
const LEASE_TTL: i64 = 60;

/// The pause before a failed removal is retried.
const REMOVE_PAUSE: Duration = Duration::from_millis(100);

/// A position in a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub key: Bytes,
    /// The revision at which the key was created. The holder can use it as a fencing token.
    pub created: i64,
    pub lease: i64,
}

/// A key that a call has written to the queue.
struct Entered {
    place: Place,
    /// The revision at which this call wrote the key.
    written: i64,
    header: Option<ResponseHeader>,
}

/// An acquired lock, with the response headers from entering the queue and from acquiring the lock.
#[derive(Clone, Debug)]
pub(crate) struct Acquired {
    pub place: Place,
    pub entered: Option<ResponseHeader>,
    pub taken: Option<ResponseHeader>,
}

/// The keys with a common prefix, and the client that uses them.
#[derive(Clone, Debug)]
pub(crate) struct WaitQueue {
    prefix: Bytes,
    caller: Caller,
}

impl WaitQueue {
    pub fn new(name: &[u8], caller: Caller) -> Self {
        Self { prefix: [name, b"/"].concat().into(), caller }
    }

    /// Enters the queue and waits for the lock. Leaves the queue if the client disconnects.
    ///
    /// # Errors
    /// Fails with the message `expired` if the key is deleted during the wait.
    pub async fn acquire(
        self,
        api: &Api,
        lease: i64,
        value: Option<Bytes>,
        expired: &'static str,
    ) -> Result<Acquired, Status> {
        let (mut answer, receiver) = oneshot::channel();
        let api = api.clone();
        // Use a separate task, so that the key is removed even if the call is dropped.
        tokio::spawn(async move {
            let Entered { place, written, header } = match self.enter(&api, lease, value).await {
                Ok(entered) => entered,
                Err(status) => return drop(answer.send(Err(status))),
            };
            let taken = tokio::select! {
                taken = self.wait(&api, &place, expired) => Some(taken),
                () = answer.closed() => None,
            };
            let acquired = |taken| Acquired { place: place.clone(), entered: header, taken };
            let is_acquired = matches!(taken, Some(Ok(_)));
            let is_delivered = taken.is_some_and(|taken| answer.send(taken.map(acquired)).is_ok());
            // If the node stops, keep the client's position. The client will continue on another
            // node.
            let stays = lease != 0 && *api.hub.stopping().borrow();
            if !(is_acquired && is_delivered || stays) {
                remove_eventually(&api, &place.key, written).await;
            }
        });
        receiver.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Writes the key. If an earlier call with this lease created it, it keeps its position.
    async fn enter(&self, api: &Api, lease: i64, value: Option<Bytes>) -> Result<Entered, Status> {
        let lease = if lease == 0 { grant(api, &self.caller).await? } else { lease };
        let key = Bytes::from([&self.prefix[..], format!("{lease:x}").as_bytes()].concat());
        loop {
            let put = put(&key, value.clone().unwrap_or_default(), lease);
            let found = self.commit_idempotent(
                api,
                TxnRequest {
                    compare: vec![is_created_at(&key, 0)],
                    success: vec![put],
                    failure: vec![get(&key)],
                },
            );
            let found = found.await?;
            let Some(kv) = (!found.succeeded).then(|| first_of(&found)).flatten() else {
                let written = revision(found.header.as_ref());
                let place = Place { key, created: written, lease };
                return Ok(Entered { place, written, header: found.header });
            };
            let place = Place { key: key.clone(), created: kv.create_revision, lease };
            let value = value.clone().unwrap_or(kv.value);
            if let Some(header) = proclaim(api, &self.caller, &place, value).await? {
                let written = revision(Some(&header));
                return Ok(Entered { place, written, header: found.header });
            }
            // The earlier call has removed the key in the meantime. Retry.
        }
    }

    /// Waits until there is no older key.
    async fn wait(
        &self,
        api: &Api,
        place: &Place,
        expired: &'static str,
    ) -> Result<Option<ResponseHeader>, Status> {
        loop {
            let seen = self.commit_idempotent(
                api,
                TxnRequest {
                    compare: vec![is_created_at(&place.key, place.created), is_under(place)],
                    success: vec![self.predecessor(place)],
                    failure: vec![],
                },
            );
            let seen = seen.await?;
            if !seen.succeeded {
                // The lease has expired, or the key was deleted.
                return Err(Status::unknown(expired));
            }
            let Some(predecessor) = first_of(&seen) else { return Ok(seen.header) };
            let next = revision(seen.header.as_ref()) + 1;
            let follow = InternalWatch::new(&api.hub, self.caller.clone()).await;
            let follow = follow.watch(&predecessor.key, &[], next).await;
            let mut follow = follow.watch(&place.key, &[], next).await;
            until_deleted(&mut follow).await?;
        }
    }

    /// Returns the holder of the lock, if there is one.
    pub async fn first(
        &self,
        api: &Api,
    ) -> Result<(Option<KeyValue>, Option<ResponseHeader>), Status> {
        let range = RangeRequest {
            limit: 1,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..self.all()
        };
        let request = auth::request(&self.caller, range);
        let found = Kv::range(api, request).await?.into_inner();
        Ok((found.kvs.into_iter().next(), found.header))
    }

    /// Watches all keys of the queue.
    pub async fn follow(&self, api: &Api, start: i64) -> InternalWatch {
        let RangeRequest { key, range_end, .. } = self.all();
        InternalWatch::new(&api.hub, self.caller.clone()).await.watch(&key, &range_end, start).await
    }

    fn all(&self) -> RangeRequest {
        // The prefix ends with a slash. The range ends before the next character.
        let name = &self.prefix[..self.prefix.len() - 1];
        let range_end = Bytes::from([name, &[b'/' + 1]].concat());
        RangeRequest { key: self.prefix.clone(), range_end, ..RangeRequest::default() }
    }

    /// Returns a request for the last key that is older than this one.
    fn predecessor(&self, place: &Place) -> RequestOp {
        op(request_op::Request::RequestRange(RangeRequest {
            limit: 1,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Create.into(),
            max_create_revision: place.created - 1,
            ..self.all()
        }))
    }

    /// Commits an idempotent transaction. Retries while the outcome is unknown.
    async fn commit_idempotent(
        &self,
        api: &Api,
        request: TxnRequest,
    ) -> Result<TxnResponse, Status> {
        let deadline = api.deadline();
        loop {
            match commit(api, &self.caller, request.clone()).await {
                Err(status)
                    if status.code() == Code::Unavailable
                        && tokio::time::Instant::now() < deadline
                        && !*api.hub.stopping().borrow() =>
                {
                    sleep(RETRY_PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }
}

/// Updates the value of a key. Returns `None` if the key no longer exists.
pub(crate) async fn proclaim(
    api: &Api,
    caller: &Caller,
    place: &Place,
    value: Bytes,
) -> Result<Option<ResponseHeader>, Status> {
    let done = commit(
        api,
        caller,
        TxnRequest {
            compare: vec![is_created_at(&place.key, place.created)],
            success: vec![put(&place.key, value, place.lease)],
            failure: vec![],
        },
    );
    let done = done.await?;
    Ok(if done.succeeded { done.header } else { None })
}

/// Deletes a key, unless it was created again by another client.
pub(crate) async fn leave(
    api: &Api,
    caller: &Caller,
    place: &Place,
) -> Result<Option<ResponseHeader>, Status> {
    remove(api, caller, &place.key, is_created_at(&place.key, place.created)).await
}

/// Removes the key, unless it was written again after revision `written`. Retries until the node
/// stops. The node does this by itself, because the client may have lost its permission.
async fn remove_eventually(api: &Api, key: &Bytes, written: i64) {
    let only_if = is_written_at(key, written);
    while let Err(status) = remove(api, &Caller::Node, key, only_if.clone()).await {
        if *api.hub.stopping().borrow() {
            tracing::warn!(%status, ?key, "cannot remove a key from its queue");
            return;
        }
        sleep(REMOVE_PAUSE).await;
    }
}

async fn remove(
    api: &Api,
    caller: &Caller,
    key: &Bytes,
    only_if: Compare,
) -> Result<Option<ResponseHeader>, Status> {
    let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
    let request = TxnRequest {
        compare: vec![only_if],
        success: vec![op(request_op::Request::RequestDeleteRange(delete))],
        failure: vec![],
    };
    Ok(commit(api, caller, request).await?.header)
}

/// Grants a lease for a request without one.
pub(crate) async fn grant(api: &Api, caller: &Caller) -> Result<i64, Status> {
    let request = auth::request(caller, LeaseGrantRequest { ttl: LEASE_TTL, id: 0 });
    Ok(Lease::lease_grant(api, request).await?.into_inner().id)
}

/// Returns the error for a client that is not the leader.
pub(crate) fn stale() -> Status {
    Status::unknown("election: not leader")
}

async fn until_deleted(follow: &mut InternalWatch) -> Result<(), Status> {
    let is_deletion = |event: &Event| event.r#type() == EventType::Delete;
    loop {
        match follow.next().await? {
            Update::Events(events) if !events.iter().any(is_deletion) => {}
            Update::Events(_) | Update::Lost => return Ok(()),
        }
    }
}

async fn commit(api: &Api, caller: &Caller, request: TxnRequest) -> Result<TxnResponse, Status> {
    Ok(Kv::txn(api, auth::request(caller, request)).await?.into_inner())
}

/// Returns the first key in the response to a transaction with a single range.
fn first_of(answer: &TxnResponse) -> Option<KeyValue> {
    match answer.responses.first()?.response.as_ref()? {
        response_op::Response::ResponseRange(range) => range.kvs.first().cloned(),
        _ => None, // Not reached: the request was a range.
    }
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn op(request: request_op::Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn get(key: &Bytes) -> RequestOp {
    let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    op(request_op::Request::RequestRange(range))
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> RequestOp {
    let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
    op(request_op::Request::RequestPut(put))
}

fn is_created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        range_end: Bytes::new(),
    }
}

fn is_written_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..is_created_at(key, 0)
    }
}

fn is_under(place: &Place) -> Compare {
    Compare {
        target: CompareTarget::Lease.into(),
        target_union: Some(TargetUnion::Lease(place.lease)),
        ..is_created_at(&place.key, 0)
    }
}
