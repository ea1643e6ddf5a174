//! Rewrites the entries of callers that are no members.
//!
//! Such an entry is never proposed as it came. The replica takes the numbers of the session and the
//! decoded command from it, and encodes them with its own label and clock. So a caller can neither
//! move the clock, nor propose a control entry, nor stop replicas with bytes that they cannot read.

use std::panic::{self, AssertUnwindSafe};

use bytes::Bytes;

use super::App;
use super::command::Prepared;
use super::completeness::check_kept;
use super::entry::Label;
use super::format::Format;
use crate::applier::describe;
use crate::codec::{CodecError, Encoding};
use crate::sessions::client::Client;
use crate::sessions::{Frame, Request};

/// Returns the entry to propose. If it has a command, also returns that, and the version that it needs.
pub fn rewrite_entry<A: App>(
    entry: &Bytes,
    format: Format,
    clock_ms: u64,
) -> Result<(Bytes, Option<(u32, Prepared)>), CodecError> {
    if format == Format::One {
        return Err(CodecError("a member still runs an earlier release of Kontiki".into()));
    }
    let label = Label::decode(entry);
    let mut frame = rewrite_frame(&entry.slice(label.map_or(0, |_| Label::BYTES)..), clock_ms)?;
    let Request::Execute { command, .. } = &mut frame.request else {
        return Ok((frame.encode(), None));
    };
    let label = label.ok_or_else(unknown_format)?;
    let (needed, prepared) = without_panic(|| prepare::<A>(label, command, format))?;
    *command = prepared.command.clone();
    Ok((frame.encode_after(prepared.label()), Some((needed, prepared))))
}

/// Returns the frame to propose, which opens a session or has a command.
pub fn rewrite_frame(frame: &Bytes, clock_ms: u64) -> Result<Frame, CodecError> {
    let request = match Frame::decode(frame).ok_or_else(unknown_format)?.request {
        Request::Open { .. } => Request::Open { lifetime_ms: Client::LIFETIME.as_millis() as u64 },
        Request::Tick => return Err(unknown_format()),
        execute @ Request::Execute { .. } => execute,
    };
    Ok(Frame { clock_ms, request })
}

/// Fails unless this release reads the command as the caller has meant it.
fn prepare<A: App>(
    label: Label,
    sent: &[u8],
    format: Format,
) -> Result<(u32, Prepared), CodecError> {
    let command = label.encoding.decode(sent)?;
    let prepared = Prepared::new::<A>(&command, format)??;
    let own = Label::decode(prepared.label()).ok_or_else(unknown_format)?;
    match label.encoding {
        Encoding::MessagePack if own.encoding == label.encoding => {
            check_kept(sent, &prepared.command)?
        }
        Encoding::MessagePack => check_kept(sent, &label.encoding.encode(&command)?)?,
        // The bytes have no names, but the shape is a hash of them.
        Encoding::Bincode if own.shape == label.shape => {}
        Encoding::Bincode => return Err(CodecError("it has other fields or variants".into())),
    }
    Ok((A::version_of(&command), prepared))
}

/// Calls code of the application with the input of a caller.
pub(super) fn without_panic<T>(
    call: impl FnOnce() -> Result<T, CodecError>,
) -> Result<T, CodecError> {
    panic::catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|it| Err(CodecError(describe(&*it))))
}

fn unknown_format() -> CodecError {
    CodecError::decoding("its format is unknown")
}

#[cfg(test)]
mod tests;
