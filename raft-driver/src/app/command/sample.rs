//! Truncates a large command to a sample with the same fields and variants.
//!
//! The engine asks the members whether they can decode a command. Sending a sample avoids sending
//! the whole command twice.
//!
//! The sample is used only if it still decodes, and has every field that the command has.

use kontiki_values::codec::Codec;
use std::collections::BTreeSet;

use rmpv::ValueRef;
use rmpv::decode::read_value_ref_with_max_depth;

use crate::app::App;
use crate::app::command::{Prepared, decode_command};
use kontiki_values::codec::Encoding;

/// The size up to which a command serves as its own sample.
const COMMAND_BYTES_MAX: usize = 16 << 10;
/// The lengths to which values are shortened. Values of a fixed length are rarely longer.
const TEXT_BYTES_MAX: usize = 256;
const ITEMS_MAX: usize = 64;
/// The deepest recursion of `rmpv`, which counts each level twice. Its default overflows the stack of a debug
/// build on Arm.
const RECURSION_MAX: usize = 256;

impl Prepared {
    /// Returns a shorter command that uses the same fields. `None` if this one is short or very deep, or
    /// if its type accepts no shortened one.
    pub fn sample<A: App>(&self) -> Option<Self> {
        if self.command().len() <= COMMAND_BYTES_MAX {
            return None;
        }
        let whole =
            Encoding::MessagePack.encode(&decode_command::<A>(&self.labelled()).ok()?).ok()?;
        let mut value = read_value_ref_with_max_depth(&mut &whole[..], RECURSION_MAX).ok()?;
        shorten(&mut value);
        let mut short = Vec::new();
        rmpv::encode::write_value_ref(&mut short, &value).ok()?;
        let command = Encoding::MessagePack.decode(&short).ok()?;
        let sample = Self::new::<A>(&command).ok()?.ok()?;
        let facts: BTreeSet<_> = sample.facts().iter().collect();
        self.facts().iter().all(|fact| facts.contains(fact)).then_some(sample)
    }
}

fn shorten(value: &mut ValueRef<'_>) {
    match value {
        ValueRef::String(text) => {
            if let Some(whole) = text.into_str() {
                *text = whole[..whole.floor_char_boundary(TEXT_BYTES_MAX)].into();
            }
        }
        ValueRef::Binary(bytes) => *bytes = &bytes[..bytes.len().min(TEXT_BYTES_MAX)],
        ValueRef::Array(items) => {
            items.truncate(ITEMS_MAX);
            items.iter_mut().for_each(shorten);
        }
        ValueRef::Map(entries) => {
            entries.truncate(ITEMS_MAX);
            entries.iter_mut().for_each(|(_, value)| shorten(value));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::sessions::Context;

    #[derive(Serialize, Deserialize)]
    struct Sink;

    impl App for Sink {
        type Command = Vec<Result<String, u8>>;
        type Response = ();

        fn apply(&mut self, _: &Context, _: Self::Command) {}
    }

    #[test]
    fn a_sample_is_short_and_lacks_no_variant() {
        let sample = |command: &Vec<_>| {
            let whole = Prepared::new::<Sink>(command).expect("encoded");
            decode_command::<Sink>(&whole.expect("decoded").sample::<Sink>()?.labelled()).ok()
        };
        let mut command = vec![Ok("€".repeat(1000)); 100];
        assert_eq!(sample(&command), Some(vec![Ok("€".repeat(85)); 64]));
        command.push(Err(1));
        assert_eq!(sample(&command), None);
    }
}
