//! The state machine: a counter of bytes, the orders or the documents. It has no sessions, and encodes no responses.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use engines_documents::{Archive, Document};
use engines_orders::{Order, Shop};
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, RaftSnapshotBuilder};
use serde::{Deserialize, Serialize};

use crate::{Types, wire};

pub type Snapshot = SnapshotOf<Types, Bytes>;

#[derive(Clone, Copy)]
pub enum Service {
    Counter,
    Orders,
    Documents,
}

#[derive(Serialize, Deserialize)]
pub enum Response {
    Count(u64),
    /// Boxed, so that the responses of the counter stay small.
    Order(Box<Order>),
    Document(Box<Result<Document, String>>),
}

pub struct Machine {
    service: Service,
    count: Arc<AtomicU64>,
    shop: Shop,
    archive: Archive,
    meta: SnapshotMetaOf<Types>,
    snapshot: Option<Snapshot>,
    /// The directory for snapshots, unless the node runs in memory.
    dir: Option<PathBuf>,
}

impl Machine {
    pub fn new(service: Service, dir: Option<PathBuf>) -> Self {
        let meta = SnapshotMetaOf::<Types>::default();
        Self {
            service,
            count: Arc::default(),
            shop: Shop::default(),
            archive: Archive::default(),
            meta,
            snapshot: None,
            dir,
        }
    }

    pub fn service(&self) -> Service {
        self.service
    }

    pub fn count(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.count)
    }

    /// Makes a snapshot of the current state the newest one.
    fn keep(&mut self, state: Bytes) -> Unsaved {
        let snapshot = Snapshot { meta: self.meta.clone(), snapshot: state };
        Unsaved { snapshot: self.snapshot.insert(snapshot).clone(), dir: self.dir.clone() }
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Unsaved;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.meta.last_log_id, self.meta.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut count = self.count.load(Relaxed);
        while let Some((entry, responder)) = entries.try_next().await? {
            self.meta.last_log_id = Some(entry.log_id);
            let mut response = None;
            match (entry.payload, self.service) {
                (EntryPayload::Blank, _) => {}
                (EntryPayload::Normal(command), Service::Counter) => {
                    count += command.0.len() as u64;
                }
                (EntryPayload::Normal(command), Service::Orders) => {
                    let order = self.shop.run(wire::decode(&command.0)?);
                    response = order.map(Box::new).map(Response::Order);
                    count = self.shop.address_bytes();
                }
                (EntryPayload::Normal(command), Service::Documents) => {
                    let stored = self.archive.store(wire::decode_named(&command.0)?);
                    response = Some(Response::Document(Box::new(stored)));
                    count = self.archive.text_bytes();
                }
                (EntryPayload::Membership(members), _) => {
                    let members = StoredMembershipOf::<Types>::new(Some(entry.log_id), members);
                    self.meta.last_membership = members;
                }
            }
            self.count.store(count, Relaxed);
            if let Some(responder) = responder {
                responder.send(response.unwrap_or(Response::Count(count)));
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Unsaved {
        let state = wire::encode_named(&(self.count.load(Relaxed), &self.shop, &self.archive), 0);
        self.keep(state.expect("the state is encodable"))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        state: Bytes,
    ) -> io::Result<()> {
        let (count, shop, archive) = wire::decode_named(&state)?;
        self.count.store(count, Relaxed);
        self.shop = shop;
        self.archive = archive;
        self.meta = meta.clone();
        self.keep(state).build_snapshot().await.map(drop)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshot.clone())
    }
}

/// A snapshot that must be durable before the log is purged. No run restarts a node, so none reads it.
pub struct Unsaved {
    snapshot: Snapshot,
    dir: Option<PathBuf>,
}

impl RaftSnapshotBuilder<Types> for Unsaved {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        if let Some(dir) = self.dir.clone() {
            let Snapshot { meta, snapshot } = &self.snapshot;
            let partial =
                dir.join(format!("snapshot.{}", meta.last_log_id.map_or(0, |id| id.index)));
            let bytes = wire::encode(&(meta, snapshot))?;
            let save = move || {
                let mut file = File::create(&partial)?;
                file.write_all(&bytes)?;
                file.sync_all()?;
                fs::rename(partial, dir.join("snapshot"))?;
                File::open(dir)?.sync_all()
            };
            tokio::task::spawn_blocking(save).await??;
        }
        Ok(self.snapshot.clone())
    }
}
