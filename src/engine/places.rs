//! Lets the snapshots of a host's groups wait for the places that [`Sending`] assigns.

use std::sync::{Arc, Mutex};

use kontiki_core::NodeId;
use kontiki_driver::host::transfers::Sending;
use tokio::sync::oneshot;

use crate::sync::lock;

/// The places of a host for sending snapshots. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Places(Arc<Mutex<Sending<oneshot::Sender<Place>>>>);

/// The place of one transfer, which is freed when it is dropped.
pub(crate) struct Place {
    /// `None` once the place is freed.
    places: Option<Places>,
    host: NodeId,
}

impl Places {
    /// Queues a transfer to a host.
    pub(crate) fn request(&self, host: NodeId) -> oneshot::Receiver<Place> {
        let (waiter, place) = oneshot::channel();
        lock(&self.0).request(host, waiter);
        self.grant();
        place
    }

    fn grant(&self) {
        loop {
            let Some((host, waiter)) = lock(&self.0).grant() else { return };
            // Dropping the place would recurse once for each waiter that is gone.
            if let Err(mut unused) = waiter.send(Place { places: Some(self.clone()), host }) {
                unused.free();
            }
        }
    }
}

impl Place {
    fn free(&mut self) -> Option<Places> {
        self.places.take().inspect(|places| lock(&places.0).release(self.host))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(places) = self.free() {
            places.grant();
        }
    }
}
