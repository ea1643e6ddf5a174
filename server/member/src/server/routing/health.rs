//! Health checks for monitoring: `/health` as in etcd 3.5, and `/livez` and `/readyz` with
//! individual checks.
//!
//! | check | `/livez` | `/readyz` | fails when |
//! |---|---|---|---|
//! | `data_corruption` | | ✓ | this node is rebuilding its store or is suspect, or the CORRUPT alarm is active |
//! | `serializable_read` | ✓ | ✓ | this node cannot read its own store |
//! | `linearizable_read` | | ✓ | no leader or quorum confirms that the store is up to date |
//! | `non_learner` | | ✓ | this node is a learner, which refuses most requests |

use std::fmt::Write;

use bytes::Bytes;
use http::{Response, StatusCode};
use serde::Serialize;
use tokio::time::timeout_at;
use tonic::Status;
use tonic::body::Body;

use super::page::{self, TEXT, page};
use crate::proto::etcdserverpb::kv_server::Kv;
use crate::proto::etcdserverpb::{AlarmType, RangeRequest};
use crate::server::api::{Api, auth};
use crate::server::node::backend::timed_out;
use crate::store::Caller;

/// The body of `/health`.
#[derive(Serialize)]
struct Health {
    health: &'static str,
    reason: String,
}

/// A single health check.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

/// The checks of `/livez`. If one fails, restart the process.
pub(crate) const LIVE: &[Check] = &[Check::SerializableRead];
/// The checks of `/readyz`. If one fails, do not send clients to this node.
pub(crate) const READY: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

impl Check {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    async fn run(self, api: &Api) -> Result<(), String> {
        let done = match self {
            Self::DataCorruption => {
                if let Some(refusal) = api.checks.refusal() {
                    return Err(refusal.to_owned());
                }
                let corrupt = AlarmType::Corrupt.as_str_name();
                return match alarms(api).contains(&corrupt) {
                    true => Err(format!("alarm activated: {corrupt}")),
                    false => Ok(()),
                };
            }
            Self::SerializableRead => read(api, true).await,
            Self::LinearizableRead => read(api, false).await,
            Self::NonLearner => {
                return match api.node.status().members.membership.is_learner(api.id) {
                    true => Err("not supported for learner".to_owned()),
                    false => Ok(()),
                };
            }
        };
        done.map_err(|status| format!("range error: {}", status.message()))
    }
}

/// Responds to `/health`. Checks the alarms, then the leader, then a read. With
/// `serializable=true`, checks only the local node. `exclude=NOSPACE` ignores that alarm.
pub(crate) async fn health(api: &Api, query: &str) -> Response<Body> {
    let problem = find_problem(api, query).await;
    api.metrics.on_health_check(problem.is_none());
    let health = if problem.is_none() { "true" } else { "false" };
    let status = Health { health, reason: problem.unwrap_or_default() };
    let text = serde_json::to_string(&status).unwrap_or_default();
    match status.health {
        "true" => page(TEXT, text),
        _ => page::error(StatusCode::SERVICE_UNAVAILABLE, &text),
    }
}

async fn find_problem(api: &Api, query: &str) -> Option<String> {
    let error = |status: Status| format!("RANGE ERROR:{}", status.message());
    if let Some(refusal) = api.checks.refusal() {
        return Some(error(Status::unavailable(refusal)));
    }
    let excluded: Vec<&str> = values(query, "exclude").collect();
    if let Some(alarm) = alarms(api).into_iter().find(|alarm| !excluded.contains(alarm)) {
        return Some(format!("ALARM {alarm}"));
    }
    let is_serializable = values(query, "serializable").any(|value| value == "true");
    if !is_serializable && api.node.leadership().current().leader.is_none() {
        return Some("RAFT NO LEADER".to_owned());
    }
    read(api, is_serializable).await.err().map(error)
}

/// Runs checks, and responds with `ok` or the failed checks. `verbose` reports all checks, and
/// `exclude=NAME` skips one.
pub(crate) async fn run_checks(api: &Api, checks: &[Check], query: &str) -> Response<Body> {
    let excluded: Vec<&str> = values(query, "exclude").collect();
    let (mut report, mut is_healthy) = (String::new(), true);
    for check in checks {
        let name = check.name();
        let line = if excluded.contains(&name) {
            format!("[+]{name} excluded: ok")
        } else {
            match check.run(api).await {
                Ok(()) => format!("[+]{name} ok"),
                Err(reason) => {
                    is_healthy = false;
                    format!("[-]{name} failed: {reason}")
                }
            }
        };
        // Writing to a string cannot fail.
        let _ = writeln!(report, "{line}");
    }
    if !is_healthy {
        return page::error(StatusCode::SERVICE_UNAVAILABLE, report.trim_end());
    }
    let is_verbose = query.split('&').any(|pair| pair.split('=').next() == Some("verbose"));
    if !is_verbose {
        report.clear();
    }
    page(TEXT, report + "ok\n")
}

/// Returns all values of a query parameter.
fn values<'a>(query: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.filter(move |(key, _)| *key == name).map(|(_, value)| value)
}

/// Returns the names of the active alarms from the local store, because the check must work without
/// the other nodes.
fn alarms(api: &Api) -> Vec<&'static str> {
    api.reader.alarms().iter().map(|alarm| alarm.alarm().as_str_name()).collect()
}

/// Reads a single key, which need not exist.
async fn read(api: &Api, serializable: bool) -> Result<(), Status> {
    let key = Bytes::from_static(b"\0");
    let range = RangeRequest { key, limit: 1, keys_only: true, serializable, ..Default::default() };
    let answer = api.range(auth::request(&Caller::Node, range));
    timeout_at(api.deadline(), answer).await.map_err(|_| timed_out())?.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_all_values_of_a_query_parameter() {
        let values = |query| values(query, "exclude").collect::<Vec<_>>();
        assert_eq!(values("exclude=NOSPACE&exclude=CORRUPT"), ["NOSPACE", "CORRUPT"]);
        assert_eq!(values("verbose&excluded=NOSPACE"), [""; 0]);
        assert_eq!(values(""), [""; 0]);
    }
}
