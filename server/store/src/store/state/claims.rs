//! Notes the keys of holders that keep no queue: locks with a time to live, and records of lease electors.
//!
//! Their keys can have any name, so the store notes a key when it gets a value of their form. The
//! notes are only in memory. Holders write their key with each renewal, so they are found again
//! soon after a restart.

use std::collections::BTreeSet;

use bytes::Bytes;
use kontiki_client::concurrency::ttl_lock::OWNER_PREFIX;

/// The maximum number of noted keys.
const CLAIMS_MAX: usize = 500;
/// The maximum size of a noted key.
const KEY_BYTES_MAX: usize = 1024;
const RECORD_START: &[u8] = br#"{"holderIdentity":"#;

/// The keys whose newest value may name a holder.
#[derive(Default)]
pub(in crate::store) struct Claims(BTreeSet<Bytes>);

impl Claims {
    pub fn on_put(&mut self, key: &[u8], value: &[u8], lease: i64) {
        let is_owner = || value.starts_with(OWNER_PREFIX.as_bytes());
        if !(value.starts_with(RECORD_START) || lease != 0 && is_owner()) {
            self.on_delete(key);
        } else if !self.is_full() && key.len() <= KEY_BYTES_MAX {
            self.0.insert(Bytes::copy_from_slice(key));
        }
    }

    pub fn on_delete(&mut self, key: &[u8]) {
        self.0.remove(key);
    }

    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter()
    }

    /// Returns true if further keys are not noted.
    pub fn is_full(&self) -> bool {
        self.0.len() == CLAIMS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_a_limited_number_of_keys_and_forgets_those_that_change() {
        let mut claims = Claims::default();
        claims.on_put(&[7; KEY_BYTES_MAX + 1], RECORD_START, 0);
        claims.on_put(b"without a lease", OWNER_PREFIX.as_bytes(), 0);
        assert!(claims.0.is_empty());
        (0..CLAIMS_MAX + 1).for_each(|key| claims.on_put(&key.to_be_bytes(), RECORD_START, 0));
        assert_eq!(claims.0.len(), CLAIMS_MAX);
        claims.on_put(&0_usize.to_be_bytes(), b"other", 0);
        claims.on_delete(&1_usize.to_be_bytes());
        assert_eq!(claims.0.len(), CLAIMS_MAX - 2);
    }
}
