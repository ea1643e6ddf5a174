//! Restores a node from an old copy of its data directory, while another node is stale.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use kontiki_server::cli::Failure;
use tokio::time::sleep;

use super::cluster::Cluster;
use super::operations::Outcome;
use super::{ELECTION_MS, until};

/// The number of entries that the copy and the stale node lack, at least.
const LOST_ENTRIES: u64 = 20;
/// The time for which the restored and the stale node may try to elect a leader.
const ALONE: Duration = Duration::from_millis(4 * ELECTION_MS);

impl Cluster {
    /// Puts an old copy in place of a follower's directory, and then leaves a majority of nodes
    /// that lack acknowledged writes. If `is_told`, the node starts with `--restored` and meets no
    /// one else. Otherwise it meets the leader first.
    pub(crate) async fn restore(&mut self, draw: usize, is_told: bool) -> Result<Outcome, Failure> {
        let count = self.nodes.len();
        let leader = self.wait_for_leader().await?;
        let mut followers: Vec<usize> = (0..count).filter(|at| *at != leader).collect();
        followers.rotate_left(draw % (count - 1));
        let (restored, stale) = (followers[0], &followers[1..=count / 2]);
        let informed: Vec<usize> = [&[leader], &followers[count / 2 + 1..]].concat();
        let id = self.id_of(restored).await?;

        let copy = self.dir().join("copy");
        self.kill(restored);
        replace_contents(&copy, &self.nodes[restored].visible_data_dir())?;
        self.start_node(restored);
        self.kill_all(stale);
        let start = until("a leader reports its log", async || self.leader_status().await).await?;
        until("entries are committed without the stale nodes", async || {
            (self.leader_status().await?.committed > start.last + LOST_ENTRIES).then_some(())
        })
        .await?;

        self.kill(restored);
        replace_contents(&self.nodes[restored].visible_data_dir(), &copy)?;
        self.common.traces.note_restore(id);
        if is_told {
            self.kill_all(&informed);
        }
        self.nodes[restored].is_restored = is_told;
        self.start_node(restored);
        until("the restored node runs", async || {
            let status = self.inspect(restored).await?;
            (is_told || status.leader != 0).then_some(())
        })
        .await?;
        self.nodes[restored].is_restored = false;

        self.kill_all(&informed);
        self.start_all(stale);
        sleep(ALONE).await;
        self.start_all(&informed);
        self.wait_until_repaired(restored).await?;
        Ok(vec![if is_told { "with --restored" } else { "unannounced" }])
    }

    fn kill_all(&mut self, victims: &[usize]) {
        for at in victims {
            self.kill(*at);
        }
    }
}

/// Makes the directory `target` a copy of `source`. `target` may be a mount point.
fn replace_contents(target: &Path, source: &Path) -> Result<(), Failure> {
    let replace = || {
        fs::create_dir_all(target)?;
        for entry in fs::read_dir(target)? {
            let path = entry?.path();
            if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
        }
        copy_into(target, source)
    };
    replace().map_err(|error| Failure::new(format!("cannot copy {}: {error}", source.display())))
}

fn copy_into(target: &Path, source: &Path) -> io::Result<()> {
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        let copy = target.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&copy)?;
            copy_into(&copy, &entry.path())?;
        } else {
            fs::copy(entry.path(), copy)?;
        }
    }
    Ok(())
}
