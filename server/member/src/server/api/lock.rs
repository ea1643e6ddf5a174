//! The Lock service. Clients get a lock in the order in which they asked for it.

use tonic::{Request, Response, Status};

use super::Api;
use super::auth;
use super::wait_queue::WaitQueue;
use crate::proto::etcdserverpb::DeleteRangeRequest;
use crate::proto::etcdserverpb::kv_server::Kv;
use crate::proto::v3lockpb::lock_server::Lock;
use crate::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

impl Lock for Api {
    /// Waits until the client holds the lock, or until it gives up.
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let caller = self.caller(&request).await?;
        let LockRequest { name, lease } = request.into_inner();
        let expired = "mutex: session is expired";
        let lock = WaitQueue::new(&name, caller).acquire(self, lease, None, expired).await?;
        Ok(Response::new(LockResponse { header: lock.taken, key: lock.place.key }))
    }

    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        let caller = self.caller(&request).await?;
        let key = request.into_inner().key;
        let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        let deleted = Kv::delete_range(self, auth::request(&caller, delete)).await?;
        Ok(Response::new(UnlockResponse { header: deleted.into_inner().header }))
    }
}
