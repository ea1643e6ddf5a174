//! Detects unknown fields, which serde silently drops while it decodes a value. A node would
//! otherwise execute only a part of a command or a query from a later release.
//!
//! The caller encodes the decoded value again, and this module compares the field paths of the two
//! MessagePack encodings. A value is refused if it was sent with data at a path that the second
//! encoding lacks. Fields that are nil do not count, and neither do positions in arrays.

use std::collections::BTreeMap;

use rmpv::ValueRef;

use crate::codec::CodecError;

/// The most characters of a name in an error.
const NAME_CHARS_MAX: usize = 100;

/// Fails if `sent` has a value besides nil at a path at which `kept` has none. Both are MessagePack.
pub(crate) fn check_kept(mut sent: &[u8], mut kept: &[u8]) -> Result<(), CodecError> {
    if sent == kept {
        return Ok(());
    }
    let sent = rmpv::decode::read_value_ref(&mut sent).map_err(CodecError::decoding)?;
    let kept = rmpv::decode::read_value_ref(&mut kept).map_err(CodecError::decoding)?;
    let mut paths = Paths::default();
    paths.add(&kept);
    let known = paths.steps.len();
    paths.add(&sent);
    if paths.steps.len() == known {
        return Ok(());
    }
    Err(CodecError::new(format!("the field `{}` is unknown", paths.text(known))))
}

/// The number of the parent's path, and a name.
type Step<'a> = (Option<usize>, &'a str);

/// Numbers paths without copying them, so that a long name above many values costs nothing.
#[derive(Default)]
struct Paths<'a> {
    steps: Vec<Step<'a>>,
    numbers: BTreeMap<Step<'a>, usize>,
}

impl<'a> Paths<'a> {
    fn add(&mut self, value: &'a ValueRef<'a>) {
        let mut open = vec![(None, value)];
        while let Some((path, value)) = open.pop() {
            match value {
                ValueRef::Array(items) => open.extend(items.iter().map(|item| (path, item))),
                ValueRef::Map(entries) => {
                    for (key, value) in entries.iter().filter(|(_, it)| *it != ValueRef::Nil) {
                        let name =
                            if let ValueRef::String(key) = key { key.as_str() } else { None };
                        open.push((Some(self.number((path, name.unwrap_or("*")))), value));
                    }
                }
                _ => {}
            }
        }
    }

    fn number(&mut self, step: Step<'a>) -> usize {
        *self.numbers.entry(step).or_insert_with(|| {
            self.steps.push(step);
            self.steps.len() - 1
        })
    }

    fn text(&self, number: usize) -> String {
        let (parent, name) = self.steps[number];
        let parent = parent.map(|it| self.text(it) + ".").unwrap_or_default();
        format!("{parent}{name:.NAME_CHARS_MAX$}")
    }
}
