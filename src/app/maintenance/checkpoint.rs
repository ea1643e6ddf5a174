//! Checkpoints of on-disk tables: tells the engine up to which index the tables are durable, or
//! that they have failed.
//!
//! The engine may compact the log up to a checkpoint. A call that takes a snapshot requests a
//! checkpoint first.

use std::sync::Arc;

use kontiki_driver::protocol::Replica;

use crate::app::service::{Facts, Service};
use crate::engine::link::Request;
use crate::error::StopReason;

impl Service {
    /// Reports every checkpoint until the replica stops. Releases the rows if the replica was
    /// removed.
    pub(in crate::app) fn follow_tables(self: &Arc<Self>) {
        let weak = Arc::downgrade(self);
        self.link.save.get_or_init(|| {
            Box::new(move || {
                let service = weak.upgrade();
                Box::pin(async move {
                    if let Some(service) = service {
                        service.save().await;
                    }
                })
            })
        });
        let service = Arc::clone(self);
        self.link.platform.spawn(async move {
            let reason = tokio::select! {
                biased;
                reason = service.link.stopped() => reason,
                () = service.report_checkpoints() => return,
            };
            if reason == StopReason::Removed {
                drop(service.blocking(|view| view.change(Replica::release_rows)).await);
            }
        });
    }

    async fn report_checkpoints(&self) {
        let mut reported = None;
        loop {
            let unreported = |Facts { overview, .. }: &Facts| {
                let saved = overview.failure.clone().map(Err).or(overview.durable.map(Ok));
                saved.filter(|it| Some(it) != reported.as_ref())
            };
            let saved = self.until(unreported).await;
            reported = Some(saved.clone());
            self.link.send(Request::Saved(saved)).await;
        }
    }

    /// Writes a checkpoint, and reports its index.
    async fn save(&self) {
        let saved = self.blocking(|view| view.save());
        if let Ok(Some(index)) = saved.await {
            self.link.send(Request::Saved(Ok(index))).await;
        }
    }
}
