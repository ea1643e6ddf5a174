//! Remote reads with failover: tries a query on one replica after another, with a timeout that
//! doubles in each round, until one answers.
//!
//! A replica's refusal ends the query only after the round, because another replica may know the
//! query during an upgrade. A waiting query is a long poll without a timeout: it is repeated until
//! it has an answer, also through an outage of its group.

use std::time::Duration;

use bytes::Bytes;
use kontiki_core::{Index, NodeId};
use kontiki_driver::codec::decode;
use kontiki_driver::protocol::{AnyQuery, decode_value, encode_value};
use kontiki_driver::{App, Query, Rejected};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use super::origin::PAUSE_DIVISOR;
use super::{Remote, RemoteCaller};
use crate::app::querying::{CAUSE_OF_PANIC, Queried, QueryCall, WAIT_MAX};
use crate::engine::reads::Consistency;
use crate::error::NotExecuted;
use crate::error::query::QueryError;
use crate::host::messages::{Absence, Reply, Request};

impl<A: App> Remote<A> {
    /// Asks a query, which sees every command that was executed anywhere before this call.
    ///
    /// A [waiting](Query::waiting) query has no timeout. It follows failovers and moves, and waits
    /// through an outage of its group. Drop the future to cancel it.
    ///
    /// # Errors
    /// See [`QueryError`].
    #[doc(alias("read", "linearizable read"))]
    pub async fn query<Q, R>(&self, query: Query<A, Q, R>, argument: Q) -> Result<R, QueryError>
    where
        Q: Serialize + DeserializeOwned,
        R: Serialize + DeserializeOwned,
    {
        self.query_with(Consistency::Linearizable, query, argument).await
    }

    /// Asks a query under another [`Consistency`]. A stale one needs only one replica, which must reach
    /// its index within the call timeout.
    ///
    /// # Errors
    /// See [`QueryError`].
    #[doc(alias("stale read", "follower read"))]
    pub async fn query_with<Q, R>(
        &self,
        consistency: Consistency,
        query: Query<A, Q, R>,
        argument: Q,
    ) -> Result<R, QueryError>
    where
        Q: Serialize + DeserializeOwned,
        R: Serialize + DeserializeOwned,
    {
        // A stopped host fails at once, and a loop of retries must let other tasks run.
        tokio::task::coop::consume_budget().await;
        let call = QueryCall {
            name: query.name().to_owned(),
            argument: encode_value(&argument).map_err(QueryError::Codec)?.into(),
            consistency,
            timeout: self.caller.order.lock().hedge_delay(),
        };
        let wait = if query.may_wait() { WAIT_MAX } else { Duration::ZERO };
        loop {
            match self.caller.query(call.clone(), wait).await {
                Ok(Some(answer)) => return decode_value(&answer).map_err(QueryError::Codec),
                Ok(None) => {}
                Err(QueryError::Unavailable(reason)) if query.may_wait() => {
                    tracing::warn!(group = %self.caller.group, reason, "a waiting query also waits for its group");
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl RemoteCaller {
    /// Asks the replica that has last answered why the command at this index has panicked.
    pub(super) async fn cause_of_panic(&self, index: Index, deadline: Instant) -> Option<Rejected> {
        let call = QueryCall {
            name: CAUSE_OF_PANIC.to_owned(),
            argument: Bytes::new(),
            consistency: Consistency::Stale { at_least: index },
            timeout: Duration::ZERO,
        };
        let host = self.candidates().next()?;
        let request = Request::Query { group: self.group, app: self.app, call };
        match timeout_at(deadline, self.origin.ask(host, request)).await.ok()?.ok()? {
            Reply::Queried(Queried::Answered(cause), _) => decode(&cause).ok(),
            _ => None,
        }
    }

    /// Tries the replicas until the call timeout. Returns `None` if the long poll of a waiting
    /// query has ended without an answer.
    async fn query(
        &self,
        mut call: QueryCall,
        wait: Duration,
    ) -> Result<Option<Bytes>, QueryError> {
        let Self { origin, group, .. } = self;
        let deadline = origin.home.deadline();
        let mut failure = None;
        let mut limit = call.timeout;
        let mut first_limit = Some(self.order.lock().first_hedge_delay());
        while Instant::now() < deadline && !origin.has_stopped() {
            let mut has_replica = false;
            let mut refusal = None;
            for host in self.candidates().filter(|it| origin.is_reachable(*it)) {
                let began = Instant::now();
                if began >= deadline {
                    break;
                }
                call.timeout = first_limit.take().unwrap_or(limit).min(deadline - began);
                match self.query_at(host, &call, deadline, wait).await {
                    None => continue,
                    Some(Queried::Answered(answer)) => return Ok(Some(answer)),
                    Some(Queried::Waiting) => return Ok(None),
                    Some(Queried::OtherApp(app)) => {
                        return Err(QueryError::OtherApp { group: *group, app });
                    }
                    // During an upgrade, another replica may know the query.
                    Some(Queried::Refused(reason)) => refusal = Some(reason),
                    Some(Queried::Failed(reason)) => {
                        failure = Some(format!("on node {host:#}, {reason}"));
                        if began.elapsed() >= call.timeout {
                            self.on_late(host);
                        }
                    }
                }
                has_replica = true;
                self.try_last(host);
            }
            if let Some(reason) = refusal {
                return Err(QueryError::Refused { name: call.name, reason });
            }
            if !has_replica {
                match Box::pin(self.absence(deadline)).await {
                    Some(Absence::NoGroup) => return Err(QueryError::NoGroup(*group)),
                    Some(Absence::Lost) => return Err(QueryError::Lost(*group)),
                    Some(Absence::Elsewhere(host)) => failure = origin.never_reached(host),
                    None => {}
                }
            }
            limit = limit.saturating_mul(2);
            sleep(origin.election_timeout / PAUSE_DIVISOR).await;
        }
        Err(match origin.refusal() {
            Some(NotExecuted::Refused(reason)) => QueryError::Refused { name: call.name, reason },
            _ if origin.has_stopped() => QueryError::Stopped,
            _ => QueryError::Unavailable(format!(
                "it has timed out ({}); check that a majority of the group runs and is reachable, and retry",
                failure.as_deref().unwrap_or("no replica answers")
            )),
        })
    }

    /// Sends the query to one host. Returns `None` if the host has no replica.
    async fn query_at(
        &self,
        host: NodeId,
        call: &QueryCall,
        deadline: Instant,
        wait: Duration,
    ) -> Option<Queried> {
        let request = Request::Query { group: self.group, app: self.app, call: call.clone() };
        let began = Instant::now();
        Some(match timeout_at(deadline + wait, self.origin.ask(host, request)).await {
            Ok(Ok(Reply::Queried(queried, Some(leader)))) => {
                self.on_answered(host, Some(leader));
                queried
            }
            Ok(Ok(Reply::Queried(queried, None))) => {
                self.try_last(host);
                queried
            }
            Ok(Ok(Reply::Invalid(reason))) => Queried::Refused(reason),
            Ok(Ok(Reply::Busy)) => Queried::Failed("the caller exceeds its limits".to_owned()),
            Ok(Ok(_)) => return None,
            // The read has succeeded within its timeout, and the connection broke during the long
            // poll.
            Ok(Err(_)) if !wait.is_zero() && began.elapsed() > call.timeout => Queried::Waiting,
            Ok(Err(error)) => Queried::Failed(error.to_string()),
            Err(_) => Queried::Failed("there is no answer".to_owned()),
        })
    }
}
