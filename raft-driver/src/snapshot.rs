//! Writes a snapshot: streams the bytes of a captured state into the snapshot store, in chunks of
//! fixed size, so that memory use does not depend on the state.
//!
//! The snapshot is published, and thereby made durable, only after the whole state was read. An
//! error or a stopping node ends the copy between two chunks, and publishes nothing.

use std::error::Error;
use std::io::{ErrorKind, Read};

use kontiki_core::{Snapshot, SnapshotStore};

use crate::threshold::Threshold;

/// The size of a chunk.
const CHUNK_BYTES: Threshold = Threshold { usual: 256 << 10, shrunk: 1000 };

/// Writes `state` as the snapshot that `snapshot` describes, and makes it durable.
///
/// # Errors
/// Returns an error if the state cannot be read, the snapshot cannot be written, or `is_given_up`
/// returns true.
pub fn build_snapshot(
    store: &dyn SnapshotStore,
    snapshot: &Snapshot,
    mut state: Box<dyn Read + Send>,
    is_given_up: impl Fn() -> bool,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut sink = store.build(snapshot)?;
    let mut chunk = vec![0; CHUNK_BYTES.get()];
    loop {
        if is_given_up() {
            return Err("the node is stopping".into());
        }
        match state.read(&mut chunk) {
            Ok(0) => return sink.publish(),
            Ok(count) => sink.write(&chunk[..count])?,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(Box::new(error)),
        }
    }
}
