//! The KV service. Requests are linearizable by default.

use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::Api;
use super::large::respond;
use crate::proto::etcdserverpb::kv_server::Kv;
use crate::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
};
use crate::proto::kontiki::command::Action;
use crate::server::api::streams::disk::Messages;
use crate::server::api::streams::range::OpenRange;
use crate::server::net::limits::{READS_MAX, SCANS_MAX};
use crate::server::node::backend::mismatch;
use crate::store::{
    Answer, Failure, Lookup, is_serializable, only_reads, validate_delete_range, validate_put,
    validate_range, validate_range_parts, validate_txn,
};

impl Kv for Api {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        validate_range(request.get_ref())?;
        let caller = self.caller(&request).await?;
        let request = request.into_inner();
        let read = || async {
            let (term, caller) = (self.applied_term.get(), caller.clone());
            let mut response = if let Some(lookup) = Lookup::of(&request) {
                self.glance(move |state| state.lookup(&caller, &lookup)).await?
            } else {
                let (reader, request) = (self.reader.clone(), request.clone());
                run_read(move || reader.range(&caller, &request)).await?
            };
            self.complete_in(term, &mut response.header);
            Ok(response)
        };
        Ok(respond(if request.serializable {
            read().await?
        } else {
            self.read_store(read).await?
        }))
    }

    type RangeStreamStream = Messages<RangeStreamResponse>;

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        self.require_leader(request.metadata()).await?;
        validate_range_parts(request.get_ref())?;
        let caller = self.caller(&request).await?;
        let request = request.into_inner();
        let is_serializable = request.serializable;
        let open = || OpenRange::open(self, caller.clone(), request.clone());
        let range = if is_serializable { open().await? } else { self.read_store(open).await? };
        Ok(Response::new(range.send()?))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        validate_put(request.get_ref())?;
        let caller = self.caller(&request).await?;
        match self.propose(&caller, Action::Put(request.into_inner())).await? {
            Answer::Put(mut response) => {
                self.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(mismatch(&other)),
        }
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        validate_delete_range(request.get_ref())?;
        let caller = self.caller(&request).await?;
        match self.propose(&caller, Action::DeleteRange(request.into_inner())).await? {
            Answer::DeleteRange(mut response) => {
                self.complete(&mut response.header);
                Ok(respond(response))
            }
            other => Err(mismatch(&other)),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        validate_txn(request.get_ref(), self.config.max_txn_ops)?;
        let caller = self.caller(&request).await?;
        let request = request.into_inner();
        if !only_reads(&request) {
            return match self.propose(&caller, Action::Txn(request)).await? {
                Answer::Txn(mut response) => {
                    self.complete(&mut response.header);
                    Ok(respond(response))
                }
                other => Err(mismatch(&other)),
            };
        }
        let read = || async {
            let term = self.applied_term.get();
            let (reader, caller, request) = (self.reader.clone(), caller.clone(), request.clone());
            let mut response = run_read(move || reader.txn(&caller, request)).await?;
            self.complete_in(term, &mut response.header);
            Ok(response)
        };
        let is_serializable = is_serializable(&request);
        Ok(respond(if is_serializable { read().await? } else { self.read_store(read).await? }))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        let caller = self.caller(&request).await?;
        let request = request.into_inner();
        let (revision, is_physical) = (request.revision, request.physical);
        match self.propose(&caller, Action::Compact(request)).await? {
            Answer::Compact(mut response) => {
                if is_physical {
                    let mut progress = self.reader.progress();
                    let swept = progress.wait_for(|progress| progress.swept >= revision).await;
                    swept.map_err(|_| Status::unavailable("etcdserver: server stopped"))?;
                }
                self.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(mismatch(&other)),
        }
    }
}

/// Runs a read on a blocking thread. At most [`READS_MAX`] reads run concurrently, because watches
/// need such threads too.
pub(crate) async fn run_read<T: Send + 'static, E: Into<Status> + Send + 'static>(
    read: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, Status> {
    static READS: Semaphore = Semaphore::const_new(READS_MAX);
    let permit = READS.acquire().await;
    // The read owns the permit, because it continues even if its client disconnects.
    let done = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        read()
    })
    .await;
    done.map_err(|error| Status::internal(format!("a read failed: {error}")))?.map_err(E::into)
}

/// Runs a read of the whole store on a blocking thread. At most [`SCANS_MAX`] such reads run
/// concurrently.
pub(crate) async fn run_scan<T: Send + 'static>(
    scan: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Status> {
    static SCANS: Semaphore = Semaphore::const_new(SCANS_MAX);
    run_with_permit(&SCANS, scan).await
}

/// Runs `work` on a blocking thread after acquiring a permit from `permits`.
pub(crate) async fn run_with_permit<T: Send + 'static, E: Into<Status> + Send + 'static>(
    permits: &'static Semaphore,
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, Status> {
    let permit = permits.acquire().await;
    run_read(move || {
        let _permit = permit;
        work()
    })
    .await
}
