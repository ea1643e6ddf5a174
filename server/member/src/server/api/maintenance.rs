//! The Maintenance service: status, alarms, defragmentation, hashes, backups and leadership
//! transfer.

use kontiki::NodeId;
use tonic::{Request, Response, Status};

use super::Api;
use super::kv::{run_read, run_scan};
use super::streams::backup;
use crate::backup::Source;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::downgrade_request::DowngradeAction;
use crate::proto::etcdserverpb::maintenance_server::Maintenance;
use crate::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    DowngradeInfo, DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest,
    HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, SnapshotResponse,
    StatusRequest, StatusResponse,
};
use crate::proto::kontiki::command::Action;
use crate::server::api::streams::disk::Messages;
use crate::server::node::backend::mismatch;
use crate::server::node::readiness::{NOT_CAUGHT_UP, Phase, awaited_founders};
use crate::server::node::refusal;
use crate::store::{Answer, Failure};

/// The version of etcd whose API this server has. Clients derive from it which features they can
/// use.
pub(crate) const API_VERSION: &str = "3.7.4";
/// The version of etcd's cluster and of its storage that belongs to [`API_VERSION`].
pub(crate) const CLUSTER_VERSION: &str = "3.7.0";

impl Maintenance for Api {
    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        self.require_user(&request).await?;
        // The header comes first, so that its term is not newer than the status.
        let header = self.newest_header();
        let (status, size) = (self.node.status(), self.reader.size());
        let leader = status.leadership.leader.map_or(0, |leader| leader.get());
        let mut errors = errors(&status);
        if let Some(refusal) = self.checks.refusal() {
            errors.push(refusal.to_owned());
        } else if leader != 0 && self.phase() != Phase::CaughtUp {
            errors.push(NOT_CAUGHT_UP.to_owned());
        }
        errors.extend(self.reader.alarms().into_iter().map(format_alarm));
        Ok(Response::new(StatusResponse {
            header,
            version: API_VERSION.into(),
            db_size: signed(size.bytes),
            leader,
            raft_index: status.committed.0,
            raft_term: status.leadership.term.0,
            raft_applied_index: status.applied.0,
            errors,
            // Compression can make the tables smaller than the retained data.
            db_size_in_use: signed(size.bytes_in_use.min(size.bytes)),
            is_learner: status.members.membership.is_learner(self.id),
            storage_version: CLUSTER_VERSION.into(),
            db_size_quota: self.config.quota_backend_bytes.map_or(-1, signed),
            // There is never a downgrade in progress.
            downgrade_info: Some(DowngradeInfo::default()),
        }))
    }

    /// Reads and changes alarms through the log, so that a list contains all alarms raised before
    /// the request.
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let caller = self.caller(&request).await?;
        let request = request.into_inner();
        AlarmAction::try_from(request.action).map_err(|_| refusal::unknown_method())?;
        match self.propose(&caller, Action::Alarm(request)).await? {
            Answer::Alarm(mut response) => {
                self.complete(&mut response.header);
                Ok(Response::new(response))
            }
            other => Err(mismatch(&other)),
        }
    }

    /// Defragments the local store, after it has applied every acknowledged compaction. Operators
    /// typically compact once, and then defragment every node.
    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.admin(&request).await?;
        self.catch_up().await?;
        let reader = self.reader.clone();
        run_scan(move || Ok(reader.defragment()?)).await?;
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    /// Returns a hash of the whole store, including the leases and users, which do not belong to any
    /// revision.
    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        self.admin(&request).await?;
        let reader = self.reader.clone();
        let hash = run_scan(move || reader.hash(None)).await?;
        let (header, hash) = (self.header(hash.revision), hash.hash ^ hash.leases ^ hash.auth);
        Ok(Response::new(HashResponse { header, hash }))
    }

    /// Returns a hash of the keys at one revision, for comparing members. The value differs from
    /// that of etcd, because the storage formats differ.
    async fn hash_kv(
        &self,
        request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        self.admin(&request).await?;
        let (reader, revision) = (self.reader.clone(), request.into_inner().revision);
        let hash = run_scan(move || reader.hash(Some(revision))).await?;
        Ok(Response::new(HashKvResponse {
            header: self.newest_header(),
            hash: hash.hash,
            compact_revision: hash.compacted,
            hash_revision: hash.revision,
        }))
    }

    type SnapshotStream = Messages<SnapshotResponse>;

    /// Sends a backup of the local store. Unless there is no quorum, it contains every write
    /// acknowledged before the request.
    async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let caller = self.admin(&request).await?;
        let permit = backup::BackupPermit::acquire()?;
        self.catch_up().await?;
        // A new member has just learned of the users.
        self.reader.auth().access(&caller)?.check_admin()?;
        // Read the revision first, so that the snapshot contains it.
        let header = self.newest_header();
        let reader = self.reader.clone();
        let snapshot = run_read(move || reader.backup().map_err(Failure::Store)).await?;
        let expected = self.reader.version_bytes();
        let source = Source::of(self.cluster_id, &self.node.membership().current().membership);
        Ok(Response::new(permit.send(snapshot, source, header, expected)))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        self.admin(&request).await?;
        // As in etcd, only the leader accepts this request. The Admin service accepts it on any
        // node.
        if !self.node.leadership().current().is_leader() {
            return Err(refusal::not_leader());
        }
        let target = NodeId::new(request.into_inner().target_id).ok_or_else(refusal::bad_target)?;
        if target != self.id {
            self.transfer(Some(target)).await?;
        }
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    /// Rejects all downgrades, because etcd cannot read the data of this store.
    async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        self.admin(&request).await?;
        let DowngradeRequest { action, version } = request.into_inner();
        match DowngradeAction::try_from(action) {
            Ok(DowngradeAction::Validate | DowngradeAction::Enable) if is_version(&version) => {
                Err(Status::invalid_argument("etcdserver: invalid downgrade target version"))
            }
            Ok(DowngradeAction::Validate | DowngradeAction::Enable) => {
                let message = "etcdserver: wrong downgrade target version format";
                Err(Status::invalid_argument(message))
            }
            // As in etcd, this succeeds without a downgrade in progress.
            Ok(DowngradeAction::Cancel) => {
                let header = self.newest_header();
                let version = CLUSTER_VERSION.trim_end_matches(".0").to_owned();
                Ok(Response::new(DowngradeResponse { header, version }))
            }
            Err(_) => Err(refusal::unknown_method()),
        }
    }
}

/// Returns the problems of this node as messages.
fn errors(status: &kontiki::status::Status) -> Vec<String> {
    let mut errors = Vec::new();
    if status.leadership.leader.is_none() {
        errors.push("etcdserver: no leader".to_owned());
    }
    if status.is_storage_stalled {
        errors.push("the log disk is stalled".to_owned());
    }
    if let Some(repair_target) = status.repair_target {
        let missing = repair_target.last.index;
        errors
            .push(format!("the log is corrupt or an old copy, repairing entries up to {missing}"));
    }
    errors.extend(status.conflicts.iter().cloned());
    errors.extend(awaited_founders(status));
    if status.leadership.leader.is_none() {
        errors.extend(status.unrecorded_voters.iter().map(|voter| {
            format!(
                "member {voter} has missed the first election, and counts only after the others have \
                 recorded its disk; start the other members"
            )
        }));
    }
    if let Some(voters) = &status.awaited_voters {
        let voters = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        errors.push(format!(
            "this member was restored from a copy and waits for the voters {voters}; start them, \
             remove those that are gone, or without a majority stop \
             this member and run kontiki recover --force-new-cluster --data-dir=DIR"
        ));
    }
    errors
}

/// Formats an alarm like etcd's status.
fn format_alarm(alarm: AlarmMember) -> String {
    let kind = AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |kind| kind.as_str_name());
    format!("memberID:{} alarm:{kind}", alarm.member_id)
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// Returns true for version numbers with two or three parts. The third part can have a suffix.
fn is_version(text: &str) -> bool {
    let mut parts = text.splitn(3, '.');
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    let is_first = parts.next().is_some_and(is_number);
    let is_second = parts.next().is_some_and(is_number);
    let is_third = parts.next().is_none_or(|part| {
        let number = part.split(['-', '+']).next().unwrap_or_default();
        is_number(number)
    });
    is_first && is_second && is_third
}

#[cfg(test)]
mod tests {
    use super::is_version;

    #[test]
    fn accepts_versions_with_two_or_three_numbers() {
        for text in ["3.4", "3.4.0", "03.4", "3.4.1-rc.0", "3.4.1+git"] {
            assert!(is_version(text), "{text}");
        }
        for text in ["", "x", "3", "3.", ".4", "v3.4", "3.4.x", "3.4-rc", "3.4.0.0", "3.4."] {
            assert!(!is_version(text), "{text}");
        }
    }
}
