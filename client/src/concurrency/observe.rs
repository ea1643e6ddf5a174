//! Observation of an election or a lock. The holder is always the oldest key of the queue.
//!
//! **Guarantees.** Each observation was true at its revision, including "no holder". No change is
//! omitted, unless history was compacted while the observer was disconnected. The observation may
//! be outdated when it arrives, and the holder may not know of its own leadership yet.
//!
//! **Cost.** One watch, and memory for the keys of all candidates.

use std::collections::{BTreeMap, VecDeque};

use crate::proto::etcdserverpb::{RangeRequest, WatchCreateRequest};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use crate::{Client, ClientError, WatchError, Watcher};
use bytes::Bytes;

use crate::concurrency::fence::{Fence, Token};
use crate::concurrency::metrics::{Kind, Meter};
use crate::concurrency::queue;

/// The holder of an election or a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The holder's key and token.
    pub fence: Fence,
    /// The value that the holder has published.
    pub value: Bytes,
    /// The lease of the holder's session.
    pub lease: i64,
}

/// The holder from a revision on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The revision of the store at which the holder changed.
    pub revision: i64,
    /// The holder; `None` if there is none.
    pub holder: Option<Holder>,
}

/// The error of an [`Observer`].
#[derive(Debug, thiserror::Error)]
pub enum ObserveError {
    /// The watch has ended permanently.
    #[error(transparent)]
    Watch(WatchError),
    /// No endpoint answers. Call [`Observer::next`] again to continue.
    #[error(transparent)]
    Store(#[from] ClientError),
}

/// Reports the changes of one election or lock.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    prefix: Bytes,
    candidates: Candidates,
    watcher: Option<Watcher>,
    /// Observations that were not returned yet.
    pending: VecDeque<Observation>,
    meter: Meter,
}

/// The keys of an election at one revision.
#[derive(Debug, Default)]
struct Candidates {
    by_key: BTreeMap<Bytes, KeyValue>,
    last_reported: Option<Option<Holder>>,
}

impl From<KeyValue> for Holder {
    fn from(kv: KeyValue) -> Self {
        let fence = Fence::new(kv.key, Token::of_revision(kv.create_revision));
        Self { fence, value: kv.value, lease: kv.lease }
    }
}

impl Observer {
    pub(crate) async fn open(client: &Client, name: &str) -> Result<Self, ClientError> {
        let mut observer = Self {
            client: client.clone(),
            prefix: queue::prefix(name),
            candidates: Candidates::default(),
            watcher: None,
            pending: VecDeque::new(),
            meter: client.meters.meter(Kind::Election, name),
        };
        observer.reread().await?;
        Ok(observer)
    }

    /// Returns the current holder on the first call, and then each change in the order of
    /// revisions. Waits while there is none. Cancel safe.
    ///
    /// # Errors
    /// Fails if the watch is rejected, or if no endpoint answers after a compaction.
    pub async fn next(&mut self) -> Result<Observation, ObserveError> {
        loop {
            if let Some(observation) = self.pending.pop_front() {
                self.meter.observed(observation.holder.as_ref().map_or(&[], |it| &it.value));
                return Ok(observation);
            }
            let Some(watcher) = &mut self.watcher else {
                self.reread().await?;
                continue;
            };
            match watcher.next().await {
                Ok(changes) => self.pending.extend(self.candidates.apply(changes.events)),
                Err(WatchError::Compacted { .. }) => self.watcher = None,
                Err(error) => return Err(ObserveError::Watch(error)),
            }
        }
    }

    /// Reads all candidates, and watches from the next revision.
    async fn reread(&mut self) -> Result<(), ClientError> {
        let answer = self.client.range(RangeRequest::prefix(self.prefix.clone())).await?;
        let revision = answer.header.map_or(0, |header| header.revision);
        let watch = WatchCreateRequest::prefix(self.prefix.clone()).from_revision(revision + 1);
        self.watcher = Some(self.client.watch(watch).await?);
        self.candidates.by_key = answer.kvs.into_iter().map(|kv| (kv.key.clone(), kv)).collect();
        self.pending.extend(self.candidates.report(revision));
        Ok(())
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        // The last observation would become outdated.
        self.meter.observed(b"");
    }
}

impl Candidates {
    /// Applies events. Those of one revision are one step.
    fn apply(&mut self, events: Vec<Event>) -> Vec<Observation> {
        let mut observations = Vec::new();
        let mut events = events.into_iter().peekable();
        while let Some(event) = events.next() {
            let deletes = event.r#type() == EventType::Delete;
            let Some(kv) = event.kv else { continue };
            let revision = kv.mod_revision;
            if deletes {
                self.by_key.remove(&kv.key);
            } else {
                self.by_key.insert(kv.key.clone(), kv);
            }
            let next = events.peek().and_then(|event| event.kv.as_ref());
            if next.is_none_or(|next| next.mod_revision != revision) {
                observations.extend(self.report(revision));
            }
        }
        observations
    }

    /// Returns the holder if it differs from the last report.
    fn report(&mut self, revision: i64) -> Option<Observation> {
        // Keys of one transaction have the same creation revision. Like the server, take the
        // smaller key.
        let first = self.by_key.values().min_by_key(|kv| kv.create_revision);
        let holder = first.cloned().map(Holder::from);
        if self.last_reported.as_ref() == Some(&holder) {
            return None;
        }
        self.last_reported = Some(holder.clone());
        Some(Observation { revision, holder })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, created: i64, revision: i64, value: &'static str) -> Event {
        let kv = KeyValue {
            key: Bytes::from_static(key.as_bytes()),
            value: Bytes::from_static(value.as_bytes()),
            create_revision: created,
            mod_revision: revision,
            ..KeyValue::default()
        };
        Event { r#type: EventType::Put.into(), kv: Some(kv), prev_kv: None }
    }

    fn delete(key: &'static str, revision: i64) -> Event {
        Event { r#type: EventType::Delete.into(), ..put(key, 0, revision, "") }
    }

    fn observations(events: Vec<Event>) -> Vec<(i64, Option<String>)> {
        let value = |holder: Holder| String::from_utf8_lossy(&holder.value).into_owned();
        let observations = Candidates::default().apply(events).into_iter();
        observations.map(|seen| (seen.revision, seen.holder.map(value))).collect()
    }

    #[test]
    fn the_oldest_key_is_the_holder() {
        let events = vec![
            put("e/b", 2, 2, "b"),
            put("e/a", 3, 3, "a"),  // waits
            put("e/b", 2, 4, "b2"), // proclaims
            put("e/a", 3, 5, "a2"), // still waits
            delete("e/b", 6),
            delete("e/a", 7),
        ];
        let name = |name: &str| Some(name.to_owned());
        let expected = [(2, name("b")), (4, name("b2")), (6, name("a2")), (7, None)];
        assert_eq!(observations(events), expected);
    }

    #[test]
    fn events_of_one_revision_are_one_step() {
        let events = vec![
            put("e/a", 2, 2, "a"),
            delete("e/a", 3),
            put("e/b", 3, 3, "b"), // same transaction as the deletion
        ];
        let expected = [(2, Some("a".to_owned())), (3, Some("b".to_owned()))];
        assert_eq!(observations(events), expected);
    }

    #[test]
    fn a_recreated_key_with_the_same_value_is_reported() {
        let events = vec![put("e/a", 2, 2, "a"), delete("e/a", 3), put("e/a", 4, 4, "a")];
        let holder = Some("a".to_owned());
        assert_eq!(observations(events), [(2, holder.clone()), (3, None), (4, holder)]);
    }
}
