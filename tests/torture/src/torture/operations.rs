//! Operations and faults that take as long as they need, and their outcomes.

use std::io::Write;
use std::time::Duration;

use kontiki_client::proto::etcdserverpb::{CompactionRequest, PutRequest};
use kontiki_client::{Client, ClientError, Timeouts};
use kontiki_server::admin::Admin;
use kontiki_server::backup::Backup;
use kontiki_server::proto::kontiki::member_change::Change;
use kontiki_server::proto::kontiki::{ChangeMembersRequest, MemberChange, NewMember};

use super::cluster::Cluster;
use super::disk::SmallDisk;
use super::schedule::{Operation, Target};
use super::{damage, disk, until};
use kontiki_server::cli::Failure;

/// Time limit for a graceful shutdown.
const STOP_MAX: Duration = Duration::from_secs(20);
/// Time limit for a node to end after its writes fail or it was removed.
const EXIT_MAX: Duration = Duration::from_secs(60);
pub(super) const TIMEOUTS: Timeouts =
    Timeouts { dial: Duration::from_secs(1), command: Duration::from_secs(20) };
/// Exit codes of `kontiki serve`.
const FAILED: i32 = 1;
const REMOVED: i32 = 3;
/// Number of revisions that compaction keeps.
pub(super) const REVISIONS_KEPT: i64 = 200;

/// The outcome of an operation, in words that the report counts.
pub(crate) type Outcome = Vec<&'static str>;

impl Cluster {
    /// Performs an operation. An error is a fault of the cluster or of the machine.
    pub(crate) async fn perform(
        &mut self,
        operation: &Operation,
        revision: i64,
    ) -> Result<Outcome, Failure> {
        match operation {
            Operation::Restart(target) => self.restart(*target).await,
            Operation::Disk { target, full } => self.fail_disk(*target, *full).await,
            Operation::Corrupt { target, draw } => self.corrupt(*target, *draw).await,
            Operation::Replace { target, id } => {
                let at = self.find(*target).await[0];
                self.replace(at, *id).await?;
                Ok(vec!["replaced"])
            }
            Operation::Transfer(to) => self.transfer(*to).await,
            Operation::Snapshot(target) => self.catch_up_by_snapshot(*target).await,
            Operation::Compact => self.compact(revision - REVISIONS_KEPT).await,
            Operation::Backup(target) => self.back_up(*target).await,
            Operation::Restore { draw, is_told } => self.restore(*draw, *is_told).await,
            Operation::DamageStore { target, draw } => self.damage_store(*target, *draw).await,
        }
    }

    async fn restart(&mut self, target: Target) -> Result<Outcome, Failure> {
        let at = self.find(target).await[0];
        if !self.nodes[at].is_awake() {
            return Ok(vec!["was down"]);
        }
        let was_leader = self.leader().await == Some(at);
        self.nodes[at].terminate();
        self.expect_exit(at, 0, STOP_MAX).await?;
        self.start_node(at);
        Ok(vec![if was_leader { "of the leader" } else { "of a follower" }])
    }

    /// Makes the writes of a node fail. The node must exit, and start again once it can write.
    async fn fail_disk(&mut self, target: Target, full: bool) -> Result<Outcome, Failure> {
        let small = self.nodes.iter().position(|node| node.disk.is_some()).filter(|_| full);
        let at = match small {
            Some(at) => at,
            None => self.find(target).await[0],
        };
        let was_leader = self.leader().await == Some(at);
        let node = &self.nodes[at];
        let writer = if let (Some(_), Some(disk)) = (small, &node.disk) {
            disk.fill().map_err(|error| Failure::new(format!("cannot fill a disk: {error}")))?;
            Some(self.write_large_values(at))
        } else {
            disk::forbid_writes(node.pid().unwrap_or(0)).map_err(Failure::new)?;
            None
        };
        let exit = self.expect_exit(at, FAILED, EXIT_MAX).await;
        if let Some(writer) = writer {
            writer.abort();
        }
        exit?;
        let node = &self.nodes[at];
        if let (Some(_), Some(disk)) = (small, &node.disk) {
            if !node.last_lines(3).contains("No space left") {
                return Err(node.error("does not say that its disk is full"));
            }
            disk.free().map_err(|error| Failure::new(format!("cannot free a disk: {error}")))?;
        }
        self.start_node(at);
        let what = if small.is_some() { "disk full" } else { "all writes fail" };
        Ok(vec![what, if was_leader { "of the leader" } else { "of a follower" }])
    }

    /// Writes large values until the space that the node has preallocated is used up.
    fn write_large_values(&self, except: usize) -> tokio::task::JoinHandle<()> {
        let node = &self.nodes[(except + 1) % self.nodes.len()];
        let client = node.client.clone();
        tokio::spawn(async move {
            for number in 0..u64::MAX {
                let (key, value) = (format!("large/{}", number % 4), vec![number as u8; 512 << 10]);
                let request = PutRequest { key: key.into(), value: value.into(), ..<_>::default() };
                // Ignore errors: the values are not checked.
                let _ = client.put(request).await;
            }
        })
    }

    /// Waits until a node exits, and checks its exit code.
    async fn expect_exit(
        &mut self,
        at: usize,
        code: i32,
        patience: Duration,
    ) -> Result<(), Failure> {
        let node = &mut self.nodes[at];
        let found = node.exit_within(patience).await.map_err(Failure::new)?;
        self.links.set_process(node.number, None);
        if found != Some(code) {
            return Err(node.error(&format!("has exited with {found:?} instead of {code}")));
        }
        Ok(())
    }

    /// Damages the log of a node. Its peers must repair it, or it must ask to be replaced.
    async fn corrupt(&mut self, target: Target, draw: u64) -> Result<Outcome, Failure> {
        let at = self.find(target).await[0];
        self.kill(at);
        let raft = self.nodes[at].visible_data_dir().join("raft");
        let flipped = damage::flip_a_bit(&raft, draw);
        let flipped =
            flipped.map_err(|error| Failure::new(format!("cannot flip a bit: {error}")))?;
        let log_start = self.nodes[at].log().len();
        self.start_node(at);
        if flipped.is_none() {
            return Ok(vec!["log too short"]);
        }
        let repaired = until("a damaged node is repaired or exits", async || {
            if self.nodes[at].has_exited() {
                return Some(false);
            }
            let status = self.inspect(at).await?;
            (status.repair_target.is_none() && status.leader != 0).then_some(true)
        });
        let (repaired, node) = (repaired.await?, &self.nodes[at]);
        if repaired {
            let has_found_damage = node.log()[log_start..].contains("is damaged at byte");
            return Ok(vec![if has_found_damage { "repaired" } else { "without effect" }]);
        }
        if !node.last_lines(3).contains("member replace") {
            return Err(node.error("is damaged and has exited"));
        }
        self.replace(at, draw | 1).await?;
        Ok(vec!["beyond repair, replaced"])
    }

    /// Damages a file of a node's store. The node must serve the right data afterwards.
    async fn damage_store(&mut self, target: Target, draw: u64) -> Result<Outcome, Failure> {
        let at = self.find(target).await[0];
        self.kill(at);
        let damaged = damage::damage_a_file(&self.nodes[at].visible_data_dir().join("store"), draw);
        let how =
            damaged.map_err(|error| Failure::new(format!("cannot damage a store: {error}")))?;
        self.start_node(at);
        self.wait_until_repaired(at).await?;
        // Let the node read every block now, so that no second store is damaged at the same time.
        let client = Client::new(vec![self.nodes[at].client_url()], TIMEOUTS);
        until("a node reads its whole store", async || client.defragment().await.ok()).await?;
        self.wait_until_repaired(at).await?;
        Ok(vec![how])
    }

    /// Waits until a node has applied everything that is committed now, and may lead again.
    pub(super) async fn wait_until_repaired(&self, at: usize) -> Result<(), Failure> {
        let leader = until("a leader reports its log", async || self.leader_status().await).await?;
        let repaired = until("a node is repaired", async || {
            let status = self.inspect(at).await?;
            let has_caught_up = status.leader != 0 && status.applied >= leader.committed;
            (has_caught_up && status.repair_target.is_none()).then_some(())
        });
        repaired.await.map_err(|_| self.nodes[at].error("is not repaired in time"))
    }

    /// Replaces a member by a new one.
    async fn replace(&mut self, at: usize, id: u64) -> Result<(), Failure> {
        let old = self.id_of(at).await?;
        let mut new = self.new_node();
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != at);
        let members = others.map(|(_, node)| node.as_member()).chain([new.as_member()]);
        new.serve.members = members.collect::<Vec<_>>().join(",");
        new.joins = true;
        if self.nodes[at].disk.is_some() {
            new.disk = SmallDisk::mount(&new.serve.data_dir).await.ok();
        }
        let add = NewMember { id, peer_urls: vec![new.peer_url()] };
        let changes = [Change::AddVoter(add), Change::Remove(old)];
        let change = |change: &Change| MemberChange { change: Some(change.clone()) };
        let request = ChangeMembersRequest {
            changes: changes.iter().map(change).collect(),
            expected: None,
            force: false,
        };
        until("a member is replaced", async || {
            if self.states().await?.contains_key(&id) {
                return Some(()); // An earlier attempt succeeded without an answer.
            }
            let client = Client::new(self.endpoints.borrow().clone(), TIMEOUTS);
            client.change_members(request.clone()).await.ok().map(|_| ())
        })
        .await?;
        self.nodes.push(new);
        let last = self.nodes.len() - 1;
        self.add_proxy(last)?;
        self.start_node(last);
        until("the new member is a voter and the old one is removed", async || {
            let states = self.states().await?;
            let is_done = !states.contains_key(&old) && states.values().all(|it| it == "voter");
            is_done.then_some(())
        })
        .await?;
        self.discard(at).await
    }

    /// Waits until a removed node exits, and deletes its data.
    async fn discard(&mut self, at: usize) -> Result<(), Failure> {
        if !self.nodes[at].has_exited() {
            self.expect_exit(at, REMOVED, EXIT_MAX).await?;
        }
        let mut old = self.nodes.swap_remove(at);
        self.links.set_process(old.number, None);
        self.links.remove(old.number);
        self.publish_endpoints();
        if let Some(disk) = old.disk.take() {
            disk.unmount().await;
        }
        // If this fails, the files are deleted with the whole directory.
        let _ = std::fs::remove_dir_all(&old.serve.data_dir);
        Ok(())
    }

    /// Returns the state of each member as the leader reports it.
    async fn states(&self) -> Option<std::collections::BTreeMap<u64, String>> {
        let status = self.leader_status().await?;
        Some(status.members.into_iter().map(|member| (member.id, member.state)).collect())
    }

    /// Returns the id of a member, even if its process does not run.
    pub(super) async fn id_of(&self, at: usize) -> Result<u64, Failure> {
        let url = self.nodes[at].peer_url();
        until("the leader reports the members", async || {
            let status = self.leader_status().await?;
            let mut members = status.members.into_iter();
            Some(members.find(|member| member.peer_urls.contains(&url))?.id)
        })
        .await
    }

    async fn transfer(&self, to: Option<usize>) -> Result<Outcome, Failure> {
        let to = match to {
            None => 0,
            Some(at) => match self.inspect(at % self.nodes.len()).await {
                Some(status) => status.member_id,
                None => return Ok(vec!["was down"]),
            },
        };
        let client = Client::new(self.endpoints.borrow().clone(), TIMEOUTS);
        Ok(vec![match client.transfer_leadership(to).await {
            Ok(_) => "done",
            Err(ClientError::Refused(_)) => "refused",
            Err(ClientError::Unknown { .. } | ClientError::Unreachable(_)) => "unknown",
        }])
    }

    /// Stops a node until the leader has truncated the entries that the node needs next.
    async fn catch_up_by_snapshot(&mut self, target: Target) -> Result<Outcome, Failure> {
        let at = self.find(target).await[0];
        let last =
            until("a node reports its last index", async || Some(self.inspect(at).await?.last));
        let last = last.await?;
        self.kill(at);
        let base = until("the leader truncates its log", async || {
            let base = self.leader_status().await?.base;
            (base > last).then_some(base)
        });
        let base = base.await?;
        self.start_node(at);
        until("a node catches up by a snapshot", async || {
            (self.inspect(at).await?.applied >= base).then_some(())
        })
        .await?;
        Ok(vec!["caught up"])
    }

    pub(crate) async fn compact(&self, revision: i64) -> Result<Outcome, Failure> {
        if revision <= 0 {
            return Ok(vec!["too early"]);
        }
        let at = self.leader().await.unwrap_or(0);
        let request = CompactionRequest { revision, physical: false };
        let answer = self.nodes[at].client.compact(request).await;
        Ok(vec![if answer.is_ok() { "done" } else { "refused or unknown" }])
    }

    /// Takes a backup. If it completes, it must be intact.
    async fn back_up(&self, target: Target) -> Result<Outcome, Failure> {
        let at = self.find(target).await[0];
        let path = self.dir().join("backup");
        let client = Client::new(vec![self.nodes[at].client_url()], TIMEOUTS);
        let Ok(mut pieces) = client.snapshot().await else { return Ok(vec!["no answer"]) };
        let mut file = std::fs::File::create(&path).map_err(Failure::new)?;
        loop {
            match tokio::time::timeout(TIMEOUTS.command, pieces.message()).await {
                Ok(Ok(Some(piece))) => file.write_all(&piece.blob).map_err(Failure::new)?,
                Ok(Ok(None)) => break,
                Ok(Err(_)) | Err(_) => return Ok(vec!["no answer"]),
            }
        }
        let backup = Backup::open(&path);
        backup.map_err(|error| Failure::new(format!("a backup is damaged: {error}")))?;
        Ok(vec!["intact"])
    }
}
