//! A host whose data directory is test data. `tests/releases/record` runs this program with the
//! crates of a release, and the tests open the directory with today's crates.
//!
//! Recorded directories depend on these types and commands, so do not change them.

use std::collections::BTreeMap;

use kontiki::host::{Group, Started};
use kontiki::{App, Builder, Context, GroupId, Host, Node, StartError};
use serde::{Deserialize, Serialize};

/// The group whose log has all of its commands, and the one with a snapshot in between.
pub(crate) const WITH_LOG: GroupId = GroupId(1);
pub(crate) const WITH_SNAPSHOT: GroupId = GroupId(2);
pub(crate) const REMOVED: GroupId = GroupId(3);

/// The address of each user. `Some(None)` is one that was cleared, which format 2 writes in bincode.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Profiles {
    pub(crate) emails: BTreeMap<String, Option<Option<String>>>,
}

impl App for Profiles {
    type Command = (String, Option<Option<String>>);
    /// The number of users.
    type Response = usize;

    fn apply(&mut self, _: &Context, (user, email): Self::Command) -> usize {
        self.emails.insert(user, email);
        self.emails.len()
    }
}

pub(crate) async fn start(builder: Builder) -> Result<Host<Profiles>, StartError> {
    fn start_group(group: Group) -> Result<Started, StartError> {
        group.start(Profiles::default())
    }
    builder.segment_bytes(1 << 20).start_host(Profiles::default(), start_group).await
}

/// Writes the directory `host`.
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let host = start(Node::builder(1).data_dir("host")).await?;
    host.root().execute(("root".into(), Some(None))).await?;
    for group in [WITH_LOG, WITH_SNAPSHOT, REMOVED] {
        host.create(group, [1], "profiles").await?;
        let node = host.open::<Profiles>(group).await?;
        node.execute(("anna".into(), Some(Some(format!("anna@{}.example", group.0))))).await?;
        node.execute(("ben".into(), Some(None))).await?;
        if group == WITH_SNAPSHOT {
            node.snapshot().await?;
        }
        node.execute(("cleo".into(), None)).await?;
        node.execute(("dan".into(), Some(None))).await?;
    }
    host.remove(REMOVED).await?;
    host.shutdown().await;
    Ok(())
}
