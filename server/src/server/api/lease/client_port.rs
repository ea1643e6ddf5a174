//! Forwards queries about leases to a leader of an older release, which takes them only at its
//! advertised client URLs. The Admin service answers the followers of such a release.
//!
//! The leader signs its answer, because its certificate is only verified with `--trusted-ca-file`: a
//! server that poses as the leader must not make a client believe that it still has its lease.

use bytes::{BufMut, Bytes};
use kontiki::NodeId;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

use super::{Api, LeaseQuery};
use crate::proto::kontiki::admin_client::AdminClient;
use crate::proto::kontiki::{LeasesRequest, LeasesResponse};

/// The client for the leader, while no call is using it.
pub(super) type LeaderClient = Mutex<Option<(NodeId, AdminClient<Channel>)>>;

/// A failed query at the client port of the leader.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot ask node {leader} at its client URLs: {reason}; upgrade it, or make its \
     --advertise-client-urls reachable for the other members"
)]
pub(super) struct ClientPortError {
    leader: NodeId,
    reason: String,
}

impl Api {
    /// Requests a number for each lease from `leader`.
    pub(super) async fn query_client_port(
        &self,
        leader: NodeId,
        query: LeaseQuery,
        ids: &[i64],
    ) -> Result<Vec<i64>, ClientPortError> {
        let time_max = self.config.election_timeout;
        let answer = timeout(time_max, self.call_client_port(leader, query, ids)).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {time_max:?}")));
        answer.map_err(|reason| ClientPortError { leader, reason })
    }

    async fn call_client_port(
        &self,
        leader: NodeId,
        query: LeaseQuery,
        ids: &[i64],
    ) -> Result<Vec<i64>, String> {
        let reason = |status: Status| status.message().to_owned();
        let client = self.lease_queries.leader.lock().await.take();
        let mut admin = match client.filter(|(to, _)| *to == leader) {
            Some((_, admin)) => admin,
            None => self.connect_to_client_port(leader).await?,
        };
        let nonce = Bytes::copy_from_slice(&rand::random::<[u8; 16]>());
        let question = LeasesRequest { ids: ids.to_vec(), nonce };
        let request = self.sign(question.clone()).await.map_err(reason)?;
        let answer = match query {
            LeaseQuery::Renew => admin.renew_leases(request).await,
            LeaseQuery::Times => admin.lease_times(request).await,
        };
        let LeasesResponse { numbers, signature } = answer.map_err(reason)?.into_inner();
        if !self.is_signed(&query.encode(&question, &numbers), &signature) {
            return Err("the answer is not signed by a member".to_owned());
        }
        *self.lease_queries.leader.lock().await = Some((leader, admin));
        Ok(numbers)
    }

    /// Connects to the Admin service of a member. Returns the last failure if no URL works.
    async fn connect_to_client_port(&self, member: NodeId) -> Result<AdminClient<Channel>, String> {
        let members = self.reader.members();
        let mut failure = "it has not published any".to_owned();
        for url in members.get(&member.get()).iter().flat_map(|member| &member.client_urls) {
            failure = match url.parse() {
                Ok(endpoint) => match self.lease_queries.access.connect(&endpoint).await {
                    Ok(channel) => return Ok(AdminClient::new(channel)),
                    Err(error) => format!("{url}: {error}"),
                },
                Err(error) => format!("{url}: {error}"),
            };
        }
        Err(failure)
    }
}

impl LeaseQuery {
    /// Encodes a request with its answer, to be signed.
    pub(crate) fn encode(self, request: &LeasesRequest, numbers: &[i64]) -> Vec<u8> {
        let mut bytes = vec![self as u8];
        bytes.put_slice(&request.nonce);
        request.ids.iter().chain(numbers).for_each(|number| bytes.put_i64(*number));
        bytes
    }
}
