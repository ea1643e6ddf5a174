//! Lease requests of the test client.

use kontiki_server::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest,
};
use tonic::Code;

use super::client::answered;
use super::{Client, ClientError, until};

impl Client {
    /// Grants a lease with this id, and retries until it exists.
    pub(crate) async fn grant_with_retry(&mut self, id: i64, ttl: i64) {
        until("a lease is granted", async || {
            match self.0.lease_grant(LeaseGrantRequest { id, ttl }).await {
                Ok(granted) => assert_eq!((granted.id, granted.ttl), (id, ttl)),
                Err(ClientError::Refused(status)) => {
                    assert_eq!(status.message(), "etcdserver: lease already exists");
                }
                Err(_) => return None,
            }
            Some(())
        })
        .await;
    }

    pub(crate) async fn revoke(&mut self, id: i64) -> Result<(), ClientError> {
        self.0.lease_revoke(id).await.map(drop)
    }

    /// Renews a lease once. Returns its TTL, or 0 if the lease does not exist.
    pub(crate) async fn keep_alive(&mut self, id: i64) -> Result<i64, ClientError> {
        match self.0.keep_alive_once(id).await {
            Ok(kept) => Ok(kept.ttl_s),
            Err(ClientError::Refused(status)) if status.code() == Code::NotFound => Ok(0),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn time_to_live(
        &mut self,
        id: i64,
    ) -> Result<LeaseTimeToLiveResponse, ClientError> {
        self.0.lease_time_to_live(LeaseTimeToLiveRequest { id, keys: true }).await
    }

    pub(crate) async fn leases(&mut self) -> Result<Vec<i64>, ClientError> {
        Ok(self.0.leases().await?.leases.iter().map(|lease| lease.id).collect())
    }

    /// Writes a key that is attached to a lease, and retries until the write is acknowledged.
    pub(crate) async fn attach_with_retry(&mut self, key: &str, lease: i64) {
        let request = PutRequest { key: key.to_owned().into(), lease, ..PutRequest::default() };
        until("a key is attached", async || answered(self.0.put(request.clone()).await)).await;
    }
}
