//! Questions to the nodes of a store, each through a client of its own. No function waits or retries.

use kontiki_client::proto::etcdserverpb::RangeRequest;
use kontiki_client::proto::mvccpb::KeyValue;
use kontiki_client::{Client, ClientError, Options, prefix_end};

use crate::Serve;

impl Serve {
    /// Returns a client of this node that sends each request once.
    pub fn client(&self, options: impl Into<Options>) -> Client {
        Client::new(vec![self.endpoint().parse().expect("an address")], options).without_retries()
    }
}

/// Returns the position of the leader, if all nodes answer and agree that it is one of them.
pub async fn agreed_leader(nodes: &[Client]) -> Option<usize> {
    let mut statuses = Vec::new();
    for node in nodes {
        statuses.push(node.status().await.ok()?);
    }
    let first = statuses.first()?;
    let mut views = statuses.iter().map(|status| (status.leader, status.raft_term));
    let mut ids = statuses.iter().map(|status| status.header.unwrap_or_default().member_id);
    let is_agreed = views.all(|view| view == (first.leader, first.raft_term));
    ids.position(|id| id == first.leader).filter(|_| is_agreed)
}

/// Returns the revision and the hash of all nodes, if they answer and have reached the same revision.
///
/// # Errors
/// Describes the hashes if they differ.
pub async fn common_hash(nodes: &[Client]) -> Option<Result<(i64, u32), String>> {
    let mut positions = Vec::new();
    let mut hashes = Vec::new();
    for node in nodes {
        let revision = node.status().await.ok()?.header?.revision;
        let hashed = node.hash_kv(revision).await.ok()?;
        // A compaction changes the hash without a new revision.
        positions.push((revision, hashed.compact_revision));
        hashes.push(hashed.hash);
    }
    positions.dedup();
    let [(revision, _)] = positions[..] else { return None };
    Some(if hashes.iter().all(|hash| *hash == hashes[0]) {
        Ok((revision, hashes[0]))
    } else {
        Err(format!(
            "the replicas have diverged: at revision {revision} the hashes are {hashes:08x?}"
        ))
    })
}

/// Reads all keys with a prefix from the local state of a node, in pages. Also returns their revision.
///
/// # Errors
/// A request has failed.
pub async fn read_local(node: &Client, prefix: &str) -> Result<(i64, Vec<KeyValue>), ClientError> {
    const PAGE: i64 = 256;
    let mut request = RangeRequest {
        key: if prefix.is_empty() { "\0" } else { prefix }.to_owned().into(),
        range_end: prefix_end(prefix.as_bytes()).into(),
        serializable: true,
        limit: PAGE,
        ..RangeRequest::default()
    };
    let mut all: Vec<KeyValue> = Vec::new();
    loop {
        let page = node.range(request.clone()).await?;
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        all.extend(page.kvs);
        match all.last() {
            Some(last) if page.more => request.key = [&last.key[..], &[0]].concat().into(),
            Some(_) | None => return Ok((request.revision, all)),
        }
    }
}
