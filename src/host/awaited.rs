//! Finds the other members of a group whose only voter was restored from a copy. The group may have
//! grown or moved since the copy, so any host may have a newer replica.

use kontiki_core::{GroupId, NodeId};
use tokio::time::{sleep, timeout};

use super::question::{Question, Reply};
use super::shared::Shared;

impl Shared {
    /// Returns the group's members on the other hosts, once all of those have answered.
    pub(super) async fn awaited_members(&self, group: GroupId) -> Vec<NodeId> {
        let _turn = self.searching.lock().await;
        let (mut earlier, mut logged) = (None, None);
        loop {
            match self.members_elsewhere(group).await {
                // A replica may move between two answers, so two rounds must agree.
                Ok(members) if earlier.as_ref() == Some(&members) => return members,
                Ok(members) => earlier = Some(members),
                Err(reason) => {
                    if logged.as_ref() != Some(&reason) {
                        tracing::warn!(%group, reason, "this host was restored from a copy; the \
                            groups of which it was the only voter wait for all other hosts");
                    }
                    logged = Some(reason);
                    sleep(self.election_timeout).await;
                }
            }
        }
    }

    async fn members_elsewhere(&self, group: GroupId) -> Result<Vec<NodeId>, String> {
        let hosts =
            self.root().link().newest_members().await.map_err(|_| "the root has no leader")?;
        let mut members = Vec::new();
        for host in hosts.membership.members().iter().map(|it| it.id).filter(|id| *id != self.id) {
            match timeout(self.election_timeout, self.ask(host, Question::Member(group))).await {
                Ok(Ok(Reply::Member(member))) => members.extend(member),
                _ => return Err(format!("host {} does not answer", host.get())),
            }
        }
        Ok(members)
    }
}
