//! The idempotency key in the entry of a command, with a *fingerprint* (hashes of the command) that
//! tells a retry from another command with the same key.
//!
//! The entry also carries the retention, and the proposer's decision whether the table of keys has
//! space. So all replicas decide alike, whatever their own settings are.

use bytes::Buf;
use kontiki_values::digest::CommandSums;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::app::App;
use kontiki_values::codec::CodecError;

/// The longest key.
const NAME_BYTES_MAX: usize = 128;

/// The key in the entry of a command.
///
/// ```text
///   length u8 │ name │ fingerprint 3 × u64 │ retention ms u64 │ memory bytes u64        little-endian
/// ```
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandKey<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) fingerprint: Fingerprint,
    pub(crate) retention_ms: u64,
    /// The size of the table at which a new key is refused. [`set_verdict`] makes it zero or
    /// unlimited. Entries that 0.1.4 has proposed have the limit itself.
    pub(crate) memory_bytes: u64,
}

/// The reason why a command with a key was not executed. Its number is the whole response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "idempotency")]
pub enum KeyRefusal {
    /// The key belongs to another command.
    Reused = 0xfd,
    /// The keys have reached their limit.
    Full = 0xfc,
}

/// The [sums](CommandSums) of a command: that of its data, the upper halves of those of its names and of its order,
/// and the bits of its names with the upper half of the sum of the whole.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Fingerprint(u64, u64, u64);

impl Fingerprint {
    /// Returns the fingerprint of a command with marks.
    pub(crate) fn of_command(marked: &[u8]) -> Result<Self, CodecError> {
        let CommandSums { data, order, whole, names, name_bits } = CommandSums::of(marked)?;
        Ok(Self(data, names >> 32 << 32 | order >> 32, u64::from(name_bits) << 32 | whole >> 32))
    }

    /// Returns whether this is a retry of the `first` command. Another order makes another command only if
    /// round trips keep it.
    pub(crate) fn repeats(self, first: Self, keeps_order: impl FnOnce() -> bool) -> bool {
        // With further names, a release has added an empty field. With other ones, an untagged variant differs.
        let [own, others] = [self.2 >> 32, first.2 >> 32];
        let has_new_field =
            self.1 >> 32 != first.1 >> 32 && [own, others].contains(&(own | others));
        self.0 == first.0
            && (self.2 == first.2 || has_new_field)
            && (self.1 as u32 == first.1 as u32 || !keeps_order())
    }

    /// Returns the fingerprint of any command that was built from this request. Bytes have no structure.
    pub(crate) fn of_request(request: &[u8]) -> Self {
        Self(xxh3_64(request), 0, 0)
    }

    pub(crate) fn is_of_request(&self) -> bool {
        matches!(self, Self(_, 0, 0))
    }
}

/// Writes the proposer's admission decision into an encoded key: whether the table has space for
/// it. A key that is already in the table needs no space.
pub(crate) fn set_verdict(key: &mut [u8], has_room: bool) {
    let Some((_, rest)) = CommandKey::decode(key) else { return };
    let end = key.len() - rest.len();
    key[end - size_of::<u64>()..end].fill(if has_room { u8::MAX } else { 0 });
}

/// Returns whether a key has from 1 to 128 bytes. An empty one is most likely a missing one.
pub fn is_valid_key(name: &[u8]) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}

impl<'a> CommandKey<'a> {
    /// `name` must be [valid](is_valid_key).
    pub(crate) fn of<A: App>(name: &'a [u8], fingerprint: Fingerprint) -> Self {
        let retention_ms = A::KEY_RETENTION.as_millis().try_into().unwrap_or(u64::MAX);
        Self { name, fingerprint, retention_ms, memory_bytes: A::KEY_MEMORY_BYTES }
    }

    /// Returns `head`, followed by the key.
    pub(crate) fn encode_after(self, head: &[u8]) -> Vec<u8> {
        let Fingerprint(data, halves, whole) = self.fingerprint;
        let numbers = [data, halves, whole, self.retention_ms, self.memory_bytes];
        let numbers = numbers.map(u64::to_le_bytes);
        [head, &[self.name.len() as u8], self.name, numbers.as_flattened()].concat()
    }

    /// Returns the key with which the bytes begin, and the rest.
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (len, rest) = bytes.split_first()?;
        let (name, mut rest) = rest.split_at_checked((*len).into())?;
        let mut next = || rest.try_get_u64_le().ok();
        let fingerprint = Fingerprint(next()?, next()?, next()?);
        let retention_ms = next()?;
        let memory_bytes = next()?;
        is_valid_key(name).then_some((Self { name, fingerprint, retention_ms, memory_bytes }, rest))
    }
}

impl KeyRefusal {
    /// Returns the refusal, if this response is one.
    #[inline]
    pub fn in_response(response: &[u8]) -> Option<Self> {
        [Self::Reused, Self::Full].into_iter().find(|refusal| response == [*refusal as u8])
    }
}
