//! Input validation for external clients: re-encodes the entries of callers that are not members.
//!
//! Such an entry is never proposed as it was received. The replica takes the numbers of the session
//! and the decoded command from it, and encodes them with its own label, clock and limits for
//! idempotency keys. So a caller can neither move the clock, nor propose a control entry, nor stop
//! replicas with bytes that they cannot read. Its sessions are [secret](SecretOpening), so it
//! cannot use those of others either.

use crate::format::Format;
use bytes::Bytes;
use kontiki_values::codec::Codec;
use kontiki_values::codec::Reason;

use kontiki_values::reading::Reading;

use super::App;
use super::command::{Prepared, check_reading};
use super::entry::key::CommandKey;
use super::entry::{Command, Label};
use crate::panics::without_panic;
use crate::sessions::{Closing, Frame, Head, Request, SecretOpening, is_secret};
use kontiki_values::codec::{CodecError, Encoding};

/// The parts of an entry that come from the replica.
#[derive(Clone, Copy, Debug)]
pub struct Stamp {
    /// The estimate of the replicated clock.
    pub clock_ms: u64,
    /// Returns a number that no caller can predict.
    pub random: fn() -> u64,
}

impl Prepared {
    /// Returns the entry to propose to an `App`. If it has a command, also returns the version that the command
    /// needs, and this buffer with the command.
    pub fn rewrite<A: App>(
        mut self,
        entry: &Bytes,
        stamp: Stamp,
    ) -> Result<(Bytes, Option<(u32, Self)>), CodecError> {
        let Some(Command { key, label: Some(label), head, bytes }) = Command::decode(entry) else {
            return Ok((stamp.request(entry).ok_or_else(unknown_format)?, None));
        };
        let head = stamp.head(head)?;
        let needed = without_panic(|| prepare::<A>(&mut self, key, label, bytes))?;
        Ok((self.entry(head), Some((needed, self))))
    }
}

/// Returns the entry to propose to a state machine with sessions.
pub fn rewrite_frame(frame: &Bytes, stamp: Stamp) -> Result<Bytes, CodecError> {
    match Head::decode(frame) {
        Some((head, command)) => Ok([&stamp.head(head)?.encode(), command].concat().into()),
        None => stamp.request(frame).ok_or_else(unknown_format),
    }
}

impl Stamp {
    /// Returns the entry to propose if this one opens a session, or closes a secret one.
    fn request(self, entry: &Bytes) -> Option<Bytes> {
        if let Some(closing) = Closing::decode(entry) {
            return is_secret(closing.session).then(|| closing.encode());
        }
        let Request::Open { lifetime_ms } = Frame::decode(entry)?.request else { return None };
        Some(SecretOpening::new(self.clock_ms, (self.random)(), lifetime_ms).encode())
    }

    /// Fails unless the command is in a secret session.
    fn head(self, head: Head) -> Result<Head, CodecError> {
        if !is_secret(head.session) {
            return Err(CodecError::new("it names the session of a member".into()));
        }
        Ok(Head { clock_ms: self.clock_ms, ..head })
    }
}

/// Fails unless this release reads the command as the caller has meant it. Returns the version that it needs.
fn prepare<A: App>(
    prepared: &mut Prepared,
    key: Option<CommandKey<'_>>,
    label: Label,
    sent: &[u8],
) -> Result<u32, CodecError> {
    let command = label.encoding.decode(sent)?;
    prepared.encode::<A>(&command)??;
    let own = Label::decode(prepared.label()).ok_or_else(unknown_format)?;
    let has_other_usage = own.usage != label.usage;
    // The bytes of bincode have no names, but the usage is a hash of them.
    if label.encoding != Encoding::MessagePack && has_other_usage {
        return Err(CodecError::new("it has other fields or variants".into()));
    }
    // Unlike a command in the log, this one can still be refused for a field that was removed.
    if label.encoding == Encoding::MessagePack
        && (has_other_usage || *prepared.named_command() != *sent)
    {
        check_reading(&Reading::of(sent, &command)?, Format::NEWEST, has_other_usage)?;
    }
    match key {
        Some(key) if key.fingerprint.is_of_request() => {
            prepared.set_fingerprint::<A>(key.name, key.fingerprint)
        }
        Some(key) => prepared.set_key::<A>(key.name, &command)?,
        None => {}
    }
    Ok(A::version_of(&command))
}

fn unknown_format() -> CodecError {
    CodecError::decoding("its format is unknown")
}

#[cfg(test)]
mod tests;
