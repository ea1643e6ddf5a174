//! The requests and responses of one epoch, and their check.

use std::collections::BTreeMap;

use kontiki_client::proto::mvccpb::KeyValue;
use kontiki_testkit::history::register::{Input, Output, Register};
use kontiki_testkit::history::{Checked, History, check};

/// The value of a key: one number, or a list.
pub(crate) type Value = Vec<u64>;

/// The client id of the audit.
const AUDITOR: u64 = u64::MAX;

/// A key that was written exactly once and acknowledged.
#[derive(Clone, Debug)]
pub struct SingleWrite {
    /// The key.
    pub key: String,
    /// Its value.
    pub value: String,
    /// The revision of the write. `None` if it was retried, since any of the requests may have
    /// written the key.
    pub(crate) revision: Option<i64>,
}

/// The requests and responses of all clients in one epoch.
#[derive(Default)]
pub struct Record {
    pub(crate) history: History<Register<Value>>,
    /// The writes of new keys.
    pub once: Vec<SingleWrite>,
    /// Violations that were visible in a single response.
    pub found: Vec<String>,
}

/// The result of checking an epoch.
#[derive(Debug, Default)]
pub struct Audit {
    /// The size of the checked history.
    pub checked: Checked,
    /// The history that was checked, with the final reads.
    pub(crate) history: History<Register<Value>>,
    pub(crate) once: usize,
    /// The violations.
    pub found: Vec<String>,
}

/// For each key of a finished epoch, the values that it may have from now on: the last one, and
/// those of requests without a response, which may still be executed.
pub(crate) type PermittedValues = BTreeMap<String, Vec<Option<Value>>>;

impl Record {
    /// Checks the record against the keys that all nodes hold, after the clients have stopped
    /// writing. `now` must be later than all times in the record.
    pub fn audit(
        mut self,
        held: &BTreeMap<String, KeyValue>,
        now: u64,
    ) -> (Audit, PermittedValues) {
        let mut permitted = PermittedValues::new();
        for (key, calls) in self.history.keys() {
            let values = permitted.entry(key.clone()).or_default();
            values.push(held.get(key).map(|kv| parse(&kv.value)));
            for call in calls.into_iter().filter(|call| call.end.is_none()) {
                if let Input::Write(value) | Input::Cas { to: value, .. } = call.input {
                    values.push(Some(value));
                }
            }
        }
        // Treat the final state as one more read.
        for (key, values) in &permitted {
            let id = self.history.call(AUDITOR, now, key.clone(), Input::Read);
            self.history.ok(id, now + 1, Output::Value(values[0].clone()));
        }
        let mut audit = Audit { once: self.once.len(), found: self.found, ..Audit::default() };
        match check(&self.history) {
            Ok(checked) => audit.checked = checked,
            Err(violation) => audit.found.push(violation.to_string()),
        }
        audit.history = self.history;
        audit.found.extend(self.once.iter().filter_map(|once| once.fault(held)));
        permitted.extend(
            self.once.into_iter().map(|once| (once.key, vec![Some(parse(once.value.as_bytes()))])),
        );
        (audit, permitted)
    }
}

impl SingleWrite {
    /// Describes the violation if the write is lost, or was applied twice.
    pub fn fault(&self, held: &BTreeMap<String, KeyValue>) -> Option<String> {
        let Self { key, value, revision } = self;
        let Some(kv) = held.get(key) else {
            return Some(format!("{key} was acknowledged but is lost"));
        };
        let found = (kv.version, kv.create_revision, kv.mod_revision);
        let is_once = revision.is_none_or(|revision| found == (1, revision, revision));
        (!is_once || kv.value != value).then(|| {
            format!(
                "{key} = {value:.40} was acknowledged at revision {revision:?} but is now {:.40}, version {} \
                 at revision {}",
                String::from_utf8_lossy(&kv.value),
                kv.version,
                kv.mod_revision
            )
        })
    }
}

/// Returns the keys of a node by their names.
pub fn by_key(held: Vec<KeyValue>) -> BTreeMap<String, KeyValue> {
    held.into_iter().map(|kv| (String::from_utf8_lossy(&kv.key).into_owned(), kv)).collect()
}

/// Returns the keys of earlier epochs that have changed since.
pub(crate) fn changed_since(
    permitted: &PermittedValues,
    held: &BTreeMap<String, KeyValue>,
) -> Vec<String> {
    let changed = |(key, allowed): (&String, &Vec<Option<Value>>)| {
        let now = held.get(key).map(|kv| parse(&kv.value));
        let is_allowed = allowed.contains(&now);
        (!is_allowed)
            .then(|| format!("{key} changed from {:?} to {now:?} after its epoch", allowed[0]))
    };
    permitted.iter().filter_map(changed).collect()
}

/// Formats a value: numbers separated by commas.
pub(crate) fn text(value: &[u64]) -> String {
    value.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Parses a value written by [`text`]. Anything else becomes a value that no client writes.
pub(crate) fn parse(bytes: &[u8]) -> Value {
    let text = String::from_utf8_lossy(bytes);
    text.split(',').map(|number| number.parse().unwrap_or(u64::MAX)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(keys: &[(&str, &str, i64)]) -> BTreeMap<String, KeyValue> {
        let kv = |(key, value, version): &(&str, &str, i64)| {
            let kv = KeyValue {
                key: (*key).to_owned().into(),
                value: (*value).to_owned().into(),
                version: *version,
                create_revision: 5,
                mod_revision: 4 + version,
                ..KeyValue::default()
            };
            ((*key).to_owned(), kv)
        };
        keys.iter().map(kv).collect()
    }

    /// Two appends to one list. The first has a response; the second has one if `second` is set.
    fn record(second: Option<u64>) -> Record {
        let mut record = Record::default();
        let append = |from: Option<Value>, to| Input::Cas { from, to };
        let first = record.history.call(1, 1, "list".to_owned(), append(None, vec![7]));
        record.history.ok(first, 2, Output::Done);
        let id = record.history.call(2, 3, "list".to_owned(), append(Some(vec![7]), vec![7, 8]));
        if let Some(end) = second {
            record.history.ok(id, end, Output::Done);
        }
        record
    }

    #[test]
    fn accepts_acknowledged_writes_that_exist() {
        let (audit, permitted) = record(Some(4)).audit(&held(&[("list", "7,8", 2)]), 10);
        assert_eq!(audit.found, Vec::<String>::new());
        assert_eq!((audit.checked.keys, audit.checked.calls), (1, 3));
        assert_eq!(changed_since(&permitted, &held(&[("list", "7,8", 2)])), Vec::<String>::new());
        assert_eq!(changed_since(&permitted, &held(&[("list", "7", 1)])).len(), 1);
        assert_eq!(changed_since(&permitted, &held(&[])).len(), 1);
    }

    #[test]
    fn finds_an_acknowledged_append_that_is_missing() {
        for lost in [&[("list", "7", 1)][..], &[], &[("list", "8", 1)]] {
            let (audit, _) = record(Some(4)).audit(&held(lost), 10);
            assert_eq!(audit.found.len(), 1, "{lost:?}");
            assert!(audit.found[0].contains("list"), "{:?}", audit.found);
        }
    }

    /// The append may be executed now, later or never.
    #[test]
    fn an_append_without_a_response_may_have_any_outcome() {
        for outcome in [&[("list", "7", 1)][..], &[("list", "7,8", 2)]] {
            let (audit, permitted) = record(None).audit(&held(outcome), 10);
            assert_eq!(audit.found, Vec::<String>::new(), "{outcome:?}");
            let late = changed_since(&permitted, &held(&[("list", "7,8", 2)]));
            assert_eq!(late, Vec::<String>::new());
        }
        let (audit, _) = record(None).audit(&held(&[("list", "8", 2)]), 10);
        assert_eq!(audit.found.len(), 1, "the first append was acknowledged");
    }

    #[test]
    fn finds_a_single_write_that_is_lost_or_repeated() {
        let audit = |held: &BTreeMap<_, _>| {
            let once =
                SingleWrite { key: "once".to_owned(), value: "7".to_owned(), revision: Some(5) };
            let record = Record { once: vec![once], ..Record::default() };
            record.audit(held, 10).0.found.len()
        };
        assert_eq!(audit(&held(&[("once", "7", 1)])), 0);
        for wrong in [&[][..], &[("once", "8", 1)], &[("once", "7", 2)]] {
            assert_eq!(audit(&held(wrong)), 1, "{wrong:?}");
        }
    }
}
