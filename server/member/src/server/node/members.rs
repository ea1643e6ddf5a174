//! Membership changes and leadership transfers. The engine accepts them on any node.
//!
//! A change names the configuration on which it is based. If that configuration is no longer
//! current, the change is decided again.

use kontiki::kontiki_core::{Change, ChangeError, ChangeSet, Index, Membership, NodeId};
use kontiki::membership::{ChangeMembershipError, TransferLeadershipError};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::backend::{Backend, RETRY_PAUSE, stopped, timed_out};
use super::refusal;

impl Backend {
    /// Decides on changes to the members, and applies them. Returns the result of `decide` once
    /// this node has the new configuration, or is no longer a member.
    pub(crate) async fn edit<T>(
        &self,
        decide: impl Fn(&Membership) -> Result<(Vec<Change>, T), Status>,
    ) -> Result<T, Status> {
        let deadline = self.deadline();
        loop {
            self.linearizable().await?;
            let seen = self.node.membership().current();
            let (changes, decided) = decide(&seen.membership)?;
            let is_leaving = changes.contains(&Change::Remove(self.id));
            let force = !self.config.strict_reconfig_check;
            let set = ChangeSet { changes, expected: Some(seen.index), force };
            match self.change_members(set).await {
                Ok(_) if is_leaving => return Ok(decided),
                Ok(index) => {
                    self.wait_for_members(index, deadline).await?;
                    return Ok(decided);
                }
                Err(status) if status.code() == Code::Aborted && Instant::now() < deadline => {
                    sleep(RETRY_PAUSE).await;
                }
                Err(status) => return Err(status),
            }
        }
    }

    /// Changes the members. Returns the index of the new configuration.
    pub(crate) async fn change_members(&self, set: ChangeSet) -> Result<Index, Status> {
        use ChangeMembershipError as E;
        self.node.change_membership(set).await.or_else(|error| match error {
            // The change was already made by an earlier request whose response was lost.
            E::Refused(ChangeError::NothingChanges) => Ok(self.node.membership().current().index),
            E::Refused(reason) => Err(refusal::change(reason)),
            E::Stopped => Err(stopped()),
            // No leader in time, an unknown outcome, or a variant added later.
            _ => Err(timed_out()),
        })
    }

    /// Transfers leadership to this member, or to the most suitable one. Returns the new leader.
    pub(crate) async fn transfer(&self, to: Option<NodeId>) -> Result<u64, Status> {
        use TransferLeadershipError as E;
        match self.node.transfer_leadership(to).await {
            Ok(leader) => Ok(leader.get()),
            Err(E::NotLeader { .. } | E::Busy | E::TimedOut) => Err(timed_out()),
            Err(E::Stopped) => Err(stopped()),
            Err(reason) => Err(refusal::transfer(&reason)),
        }
    }

    /// Waits until this node has the configuration at `index`.
    async fn wait_for_members(&self, index: Index, deadline: Instant) -> Result<(), Status> {
        let mut members = self.node.membership();
        while members.current().index < index {
            match timeout_at(deadline, members.changed()).await {
                Ok(Some(_)) => {}
                Ok(None) => return Err(stopped()),
                Err(_) => return Err(timed_out()),
            }
        }
        Ok(())
    }
}
