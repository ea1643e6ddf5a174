//! The Election service. Candidates lead in the order in which they arrived.

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::Api;
use super::wait_queue::{self, Place, WaitQueue};
use super::watch::Update;
use crate::proto::etcdserverpb::ResponseHeader;
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::proto::v3electionpb::election_server::Election;
use crate::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

/// The number of leader changes buffered for a slow client.
const LEADERS_AHEAD: usize = 4;

impl Election for Api {
    /// Waits until the client is the leader, or until it gives up.
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let caller = self.caller(&request).await?;
        let CampaignRequest { name, lease, value } = request.into_inner();
        let expired = "election: session is expired";
        let queue = WaitQueue::new(&name, caller);
        let acquired = queue.acquire(self, lease, Some(value), expired).await?;
        let Place { key, created: rev, lease } = acquired.place;
        let leader = Some(LeaderKey { name, key, rev, lease });
        Ok(Response::new(CampaignResponse { header: acquired.entered, leader }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let caller = self.caller(&request).await?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let mut place = place(leader)?;
        if place.lease == 0 {
            place.lease = wait_queue::grant(self, &caller).await?;
        }
        let header = wait_queue::proclaim(self, &caller, &place, value).await?;
        let header = Some(header.ok_or_else(wait_queue::stale)?);
        Ok(Response::new(ProclaimResponse { header }))
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let caller = self.caller(&request).await?;
        let queue = WaitQueue::new(&request.into_inner().name, caller);
        let (kv, header) = queue.first(self).await?;
        let kv = Some(kv.ok_or_else(|| Status::unknown("election: no leader"))?);
        Ok(Response::new(LeaderResponse { header, kv }))
    }

    type ObserveStream = ReceiverStream<Result<LeaderResponse, Status>>;

    /// Streams the leader and its proclamations. Sends nothing while there is no leader.
    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let caller = self.caller(&request).await?;
        let queue = WaitQueue::new(&request.into_inner().name, caller);
        let (leaders, receiver) = mpsc::channel(LEADERS_AHEAD);
        let api = self.clone();
        tokio::spawn(async move {
            let observed = tokio::select! {
                observed = observe(&api, &queue, &leaders) => observed,
                () = leaders.closed() => return,
            };
            if let Err(status) = observed {
                // Ignore the error: the client has disconnected.
                drop(leaders.send(Err(status)).await);
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        let caller = self.caller(&request).await?;
        let place = place(request.into_inner().leader)?;
        let header = wait_queue::leave(self, &caller, &place).await?;
        Ok(Response::new(ResignResponse { header }))
    }
}

type Leaders = mpsc::Sender<Result<LeaderResponse, Status>>;

/// Sends the current and each later leader, until the client disconnects.
async fn observe(api: &Api, queue: &WaitQueue, leaders: &Leaders) -> Result<(), Status> {
    loop {
        let (leader, header) = queue.first(api).await?;
        let next = header.as_ref().map_or(0, |header| header.revision) + 1;
        let mut follow = queue.follow(api, next).await;
        let mut current = leader.as_ref().map(|kv| kv.key.clone());
        if let Some(leader) = leader
            && !send_leader(leaders, header, leader).await
        {
            return Ok(());
        }
        // The first candidate in an empty queue becomes the leader. Ignore the others until the
        // leader resigns.
        'reign: loop {
            let Update::Events(events) = follow.next().await? else { break };
            for Event { r#type, kv, .. } in events {
                let Some(kv) = kv else { continue };
                if current.get_or_insert_with(|| kv.key.clone()) != &kv.key {
                    continue;
                }
                if r#type == i32::from(EventType::Delete) {
                    break 'reign;
                }
                if !send_leader(leaders, api.header(kv.mod_revision), kv).await {
                    return Ok(());
                }
            }
        }
    }
}

/// Returns true if the client is still connected.
async fn send_leader(leaders: &Leaders, header: Option<ResponseHeader>, kv: KeyValue) -> bool {
    leaders.send(Ok(LeaderResponse { header, kv: Some(kv) })).await.is_ok()
}

fn place(leader: Option<LeaderKey>) -> Result<Place, Status> {
    let missing = || Status::unknown("\"leader\" field must be provided");
    let LeaderKey { key, rev: created, lease, .. } = leader.ok_or_else(missing)?;
    Ok(Place { key, created, lease })
}
