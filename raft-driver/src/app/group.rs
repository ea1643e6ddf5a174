//! The replicated metadata of a group: its bootstrap phase, format, versions, rejections and
//! idempotency keys.
//!
//! ```text
//!              Found
//!    New ─────────────────────────────────────────────▶ Founded
//!     └──▶ Unconverted ────────────────────────────────────▲
//!       an entry of format 1      Convert
//! ```
//! A founded (bootstrapped) group has [format](crate::format) 2 or a later one.
//!
//! The format only rises. This file also splits the initial state into entries, and keeps three
//! records:
//!
//! - The list of [shapes](kontiki_values::codec::shapes). It follows from the bytes of the log alone, whatever the types of
//!   a release are, and whether or not it has executed the commands.
//! - For each *usage* (a hash of the fields in which a command has data), the lowest version that
//!   has proposed it. An earlier release learns from that whether it understands all commands so
//!   far.
//! - The replicated clock and the time of day at the last *check*, an entry at which replicas
//!   compare digests. The first check after a restore advances the clock by the time since then.
//!
//! | module | job |
//! |---|---|
//! | `registry` | registers the id of each group once, in the root of the hosts |
//! | `keys` | executes a command once while the group remembers its idempotency key |
//! | `relays` | records which consumers of an outbox may have got a wrong event |

pub(super) mod keys;
pub(super) mod registry;
pub(super) mod relays;

use std::collections::BTreeMap;
use std::io::{self, Read};

use kontiki_core::Entry;
use serde::{Deserialize, Serialize};

use super::entry::{Command, Control, FirstPart, Label, origin_in};
use super::supervisor::Rejections;
use crate::format::Format;
use keys::Keys;
use kontiki_values::codec::shapes::Shapes;
use registry::Registry;
use relays::Relays;

/// The gap in terms that counts as a restore if a check names no origin, as before format 5. A founder that
/// restores late causes such a gap too, but those entries must keep the effect that they have had.
const UNNAMED_RESTORE_TERMS: u64 = 1 << 20;
/// An upper bound on the lag of the replicated clock in an idle group.
const CLOCK_LAG_MS: u64 = 30_000;
/// The most usages that are told apart.
const USAGES_MAX: usize = 256;

/// The stage of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[doc(alias = "bootstrap")]
pub enum Phase {
    /// The group has no state yet.
    #[default]
    New,
    /// The group was founded in format 1, and may have members that know no other.
    Unconverted,
    /// The group uses format 2 or a later one.
    Founded,
}

/// The metadata of a group. Snapshots of format 1 contain none of it, so it counts only from
/// `Founded` on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) phase: Phase,
    /// The format. A snapshot stores it in its first bytes.
    #[serde(skip)]
    pub(super) format: Format,
    pub(super) active_version: u32,
    /// The index of the last entry that a later release may not be able to execute: a change of the
    /// phase or of the active version, or a command in format 1 after the conversion.
    pub(super) changed_at: u64,
    /// The version that each member has last reported.
    pub(super) versions: BTreeMap<u64, u32>,
    /// Empty except in a snapshot. The supervisor of a replica keeps this record.
    pub(super) rejections: Rejections,
    /// For each usage, the lowest version that has proposed it.
    #[serde(rename = "shapes")]
    usages: BTreeMap<u32, u32>,
    /// The highest version that has proposed a usage beyond the limit.
    #[serde(rename = "other_shapes")]
    other_usages: u32,
    anchor: Option<Anchor>,
    #[serde(default, skip_serializing_if = "Registry::is_empty")]
    pub(super) registry: Registry,
    #[serde(default, skip_serializing_if = "Keys::is_empty")]
    pub(super) keys: Keys,
    /// The shapes of structs whose names later commands may leave out.
    #[serde(default, skip_serializing_if = "Shapes::is_empty")]
    pub(super) listed: Shapes,
    #[serde(default, skip_serializing_if = "Relays::is_empty")]
    pub(super) relays: Relays,
}

/// The replicated clock and the time of day at the last check.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Anchor {
    term: u64,
    clock_ms: u64,
    unix_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<u64>,
}

impl Group {
    /// Returns a group that has no state yet.
    pub(super) fn unfounded() -> Self {
        Self { phase: Phase::New, ..Self::new(Format::Two, 1, 0) }
    }

    pub(super) fn new(format: Format, active_version: u32, changed_at: u64) -> Self {
        Self {
            phase: if format.has_labels() { Phase::Founded } else { Phase::Unconverted },
            format,
            active_version,
            changed_at,
            versions: BTreeMap::new(),
            rejections: Rejections::default(),
            usages: BTreeMap::new(),
            other_usages: 0,
            anchor: None,
            registry: Registry::default(),
            keys: Keys::default(),
            listed: Shapes::default(),
            relays: Relays::default(),
        }
    }

    /// Begins a format, unless the group has a later one.
    pub(super) fn begin_format(&mut self, format: Format) {
        if self.phase == Phase::Founded {
            self.format = self.format.max(format);
        }
    }

    /// Lists the shapes that a command names, whether or not it is executed.
    #[inline]
    pub(super) fn learn_shapes(&mut self, command: Command<'_>) {
        if command.has_shapes() {
            self.listed.learn(command.bytes);
        }
    }

    #[inline]
    pub(super) fn on_command(&mut self, Label { version, usage, .. }: Label) {
        if let Some(lowest) = self.usages.get_mut(&usage) {
            *lowest = version.min(*lowest);
        } else if self.usages.len() < USAGES_MAX {
            self.usages.insert(usage, version);
        } else {
            self.other_usages = self.other_usages.max(version);
        }
    }

    /// Returns the lowest version that is known to understand all commands so far.
    pub(super) fn version_of_commands(&self) -> u32 {
        self.usages.values().copied().fold(self.other_usages, u32::max)
    }

    /// Returns the replicated clock after a check.
    ///
    /// A restored group has lost the time since its backup, during which its clock ran on. It adds
    /// the difference in the time of day, which is the only evidence that is left.
    pub(super) fn clock_at_check(&mut self, check: &Entry, clock_ms: u64, unix_ms: u64) -> u64 {
        let term = check.term.0;
        let origin = origin_in(check);
        let restored = self.anchor.filter(|anchor| match anchor.origin.zip(origin) {
            Some((earlier, present)) => earlier != present,
            None => term.saturating_sub(anchor.term) >= UNNAMED_RESTORE_TERMS,
        });
        let clock_ms = restored.map_or(clock_ms, |anchor| {
            let lost_ms = unix_ms.saturating_sub(anchor.unix_ms).saturating_add(CLOCK_LAG_MS);
            clock_ms.max(anchor.clock_ms.saturating_add(lost_ms))
        });
        self.anchor = Some(Anchor { term, clock_ms, unix_ms, origin });
        clock_ms
    }

    /// Returns the time of day at the last check.
    pub(super) fn checked_unix_ms(&self) -> Option<u64> {
        self.anchor.map(|anchor| anchor.unix_ms)
    }
}

/// Splits an initial state into the entries that bootstrap a group.
#[doc(alias = "bootstrap")]
pub struct Founding {
    pub(super) image: Box<dyn Read + Send>,
    pub(super) attempt: u64,
    pub(super) version: u32,
    pub(super) state: u64,
    pub(super) offset: u64,
}

impl Founding {
    /// Lets the group start with an earlier version than that of this release.
    #[must_use]
    pub fn with_version(self, version: u32) -> Self {
        Self { version: version.min(self.version), ..self }
    }

    /// Returns the next entry, with at most `bytes_max` of the state, and whether it is the last.
    ///
    /// # Errors
    /// The state cannot be encoded.
    pub fn next_entry(&mut self, bytes_max: usize) -> io::Result<(Control, bool)> {
        let mut part = Vec::new();
        self.image.by_ref().take(bytes_max as u64).read_to_end(&mut part)?;
        let Self { attempt, version, state, offset, .. } = *self;
        let is_last = part.len() < bytes_max;
        self.offset += part.len() as u64;
        let part = FirstPart { attempt, offset, is_last, version, state, part: part.into() };
        Ok((Control::FoundInFormat3(part), is_last))
    }
}
