//! The Lease service. Leases are granted and revoked through the log, and renewed by the lessor
//! of the leader.

mod forward;
pub(super) mod renewals;

use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::Api;
use super::auth::Client;
use super::kv::run_read;
use super::large::respond;
use crate::proto::etcdserverpb::lease_server::Lease;
use crate::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use crate::proto::kontiki::LeaseRevoke;
use crate::proto::kontiki::command::Action;
use crate::server::node::backend::mismatch;
use crate::store::Answer;
pub(super) use forward::LeaseQuery;
pub(crate) use renewals::LeaseQueries;
use renewals::PendingQuery;

/// The maximum number of concurrent renewals in a stream.
const RENEWALS_MAX: usize = 1024;
/// The maximum number of responses buffered for a client.
const ANSWERS_MAX: usize = 64;

impl Lease for Api {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        let caller = self.caller(&request).await?;
        let LeaseGrantRequest { ttl, id } = request.into_inner();
        // Apply the minimum here: settings can differ between nodes, but the effect of a log entry
        // cannot.
        let ttl = ttl.max(self.lease_ttl_min());
        let id = if id == 0 { rand::random_range(1..=i64::MAX) } else { id };
        let grant = Action::LeaseGrant(LeaseGrantRequest { ttl, id });
        match self.propose(&caller, grant).await? {
            Answer::LeaseGrant(mut response) => {
                self.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(mismatch(&other)),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        let caller = self.caller(&request).await?;
        let revoke = LeaseRevoke { id: request.into_inner().id, expired: None };
        match self.propose(&caller, Action::LeaseRevoke(revoke)).await? {
            Answer::LeaseRevoke(_, mut response) => {
                self.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(mismatch(&other)),
        }
    }

    type LeaseKeepAliveStream = ReceiverStream<Result<LeaseKeepAliveResponse, Status>>;

    /// Renews leases concurrently, and responds in the order of the requests.
    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        self.require_leader(request.metadata()).await?;
        let wants_leader = self.wants_leader(request.metadata());
        let client = Client::of(&request);
        let mut requests = request.into_inner();
        let (started, mut renewals) = mpsc::channel(RENEWALS_MAX);
        let (answers, receiver) = mpsc::channel(ANSWERS_MAX);
        let api = self.clone();
        tokio::spawn(async move {
            // Ends when the client stops sending or disconnects.
            while let Some(Ok(request)) = requests.next().await {
                let renewal = api.begin_renewal(&client, request).await;
                let is_last = renewal.is_err();
                if started.send((request.id, renewal)).await.is_err() || is_last {
                    return;
                }
            }
        });
        let api = self.clone();
        tokio::spawn(async move {
            let ends = api.stream_ends(wants_leader);
            tokio::pin!(ends);
            loop {
                let answer = tokio::select! {
                    status = &mut ends => Err(status),
                    renewal = renewals.recv() => match renewal {
                        Some((id, renewal)) => api.kept_alive(id, renewal).await,
                        None => return,
                    },
                };
                let is_last = answer.is_err();
                if answers.send(answer).await.is_err() || is_last {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        let caller = self.caller(&request).await?;
        let request = request.into_inner();
        let left = self.lease_time(request.id).await?;
        let reader = self.reader.clone();
        let mut response = run_read(move || reader.lease_time_to_live(&caller, &request)).await?;
        match left {
            Some(left) => response.ttl = left.min(response.ttl),
            // The leader has revoked the lease, but this node may not have applied that yet.
            None => {
                let LeaseTimeToLiveResponse { header, id, .. } = response;
                response = LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
            }
        }
        self.complete(&mut response.header);
        Ok(respond(response))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        self.require_leader(request.metadata()).await?;
        let caller = self.caller(&request).await?;
        self.linearizable().await?;
        let reader = self.reader.clone();
        let mut response = run_read(move || reader.lease_leases(&caller)).await?;
        self.complete(&mut response.header);
        Ok(respond(response))
    }
}

impl Api {
    /// Returns the minimum time to live in seconds, as in etcd. A lease must outlast the election
    /// of a new leader.
    fn lease_ttl_min(&self) -> i64 {
        let least = self.config.election_timeout * 3 / 2;
        let seconds = least.as_secs() + u64::from(least.subsec_nanos() > 0);
        i64::try_from(seconds).unwrap_or(i64::MAX)
    }

    /// Starts to renew a lease if the caller may do so. Credentials can expire during the stream.
    async fn begin_renewal(
        &self,
        client: &Client,
        request: LeaseKeepAliveRequest,
    ) -> Result<PendingQuery, Status> {
        let caller = self.caller_in_stream(client, &request).await?;
        let id = request.id;
        let lease = self.glance(move |it| it.check_renewal(&caller, id).map(|()| it.lease(id)));
        let ttl = lease.await?.map(|lease| lease.ttl);
        client.end_request(&Status::ok(""));
        self.renew(id, ttl).await
    }

    async fn kept_alive(
        &self,
        id: i64,
        renewal: Result<PendingQuery, Status>,
    ) -> Result<LeaseKeepAliveResponse, Status> {
        let ttl = self.answered(renewal?).await?;
        let header = self.newest_header();
        Ok(LeaseKeepAliveResponse { header, id, ttl })
    }
}
