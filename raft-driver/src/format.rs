//! The formats of the entries and snapshots of an [`App`](crate::App).
//!
//! **Every call and every new entry has the newest format.** A group with older data first replays its log by
//! the rules under which it was written, because only the user's `apply` can execute that log. Any new control
//! entry then begins the newest format. A snapshot that is due during the replay has the format of its group.
//!
//! | format | adds |
//! |---|---|
//! | 1 | values in bincode; no entry founds the group |
//! | 2 | labels and headers; values in the app's encoding, except those with `Some(None)` or the like |
//! | 3 | all values in the app's encoding; bans of removed groups |
//! | 4 | the order and the keys of commands, and more commands in flight |
//! | 5 | checks that name the origin of their group, and sessions that close |
//! | 6 | shapes |
//! | 7 | digests, keys and sums of rows that are computed from bytes; no digest of the responses; entries that name their timer; records of relays |
//!
//! No replica computes the digest of an earlier format. Such reports still decide rejections.
//!
//! Only this file says which format has which rule. Other files call its methods, and
//! `tests/architecture` checks that they compare no format with a constant.

use kontiki_values::codec::Encoding;

/// The format of a group. Each format includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Format {
    One = 1,
    #[default]
    Two,
    Three,
    Four,
    Five,
    Six,
    Seven,
}

impl Format {
    /// The format that this release writes.
    pub const NEWEST: Self = Self::Seven;

    /// Returns whether the group may take calls.
    #[inline]
    pub fn is_newest(self) -> bool {
        self == Self::NEWEST
    }

    /// Returns whether commands have a label, responses a tag, and snapshots a header.
    #[inline]
    pub(crate) fn has_labels(self) -> bool {
        self >= Self::Two
    }

    /// Returns whether the removal of a group records a ban.
    pub(crate) fn records_bans(self) -> bool {
        self >= Self::Three
    }

    /// Returns whether values may have [shapes](kontiki_values::codec::shapes), and whether the reader of a response may check it.
    #[inline]
    pub(crate) fn has_shapes(self) -> bool {
        self >= Self::Six
    }

    /// Returns whether its writers have checked values by today's rules. An earlier log may have a command or a row
    /// that these rules refuse, and must still replay.
    #[inline]
    pub(crate) fn has_strict_values(self) -> bool {
        self >= Self::Seven
    }

    /// Returns whether keys and rows have the data sums of their bytes.
    pub(crate) fn has_data_sums(self) -> bool {
        self >= Self::Seven
    }

    /// Returns the byte by which a snapshot names this format. The tags leave out 4, which a
    /// [snapshot with rows](crate::tables) has.
    pub(crate) fn snapshot_tag(self) -> u8 {
        self as u8 + u8::from(self >= Self::Four)
    }

    /// Returns the format of the snapshots with this tag, if this release knows it.
    pub(crate) fn of_snapshot_tag(tag: u8) -> Option<Self> {
        let tagged = [Self::Two, Self::Three, Self::Four, Self::Five, Self::Six, Self::Seven];
        tagged.into_iter().find(|format| format.snapshot_tag() == tag)
    }

    /// Returns the encoding of the responses and the snapshots of an app that has chosen `own`.
    #[inline]
    pub(crate) fn encoding(self, own: Encoding) -> Encoding {
        if self.has_labels() { own } else { Encoding::Bincode }
    }
}
