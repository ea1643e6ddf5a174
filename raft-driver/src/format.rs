//! The formats of the entries and snapshots of an [`App`](crate::App).
//!
//! **Every call and every new entry has the newest format.** A group with older data first replays its log by
//! the rules under which it was written, because only the user's `apply` can execute that log. Any new control
//! entry then begins the newest format. A snapshot that is due during the replay has the format of its group.
//!
//! | format | adds |
//! |---|---|
//! | 1 | values in bincode, which are compared by fields; no entry founds the group |
//! | 2 | labels and headers; values in the app's encoding, except those with `Some(None)` or the like |
//! | 3 | all values in the app's encoding, which are also compared as a whole; bans of removed groups |
//! | 4 | the order and the keys of commands, and more commands in flight |
//! | 5 | checks that name the origin of their group, and sessions that close |
//! | 6 | shapes, responses that are compared as a whole, snapshots that name the fields which are not compared, and one hash for a JSON number in all builds |
//!
//! Only this file says which format has which rule. Other files call its methods, and
//! `tests/architecture` checks that they compare no format with a constant.

use crate::codec::Encoding;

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
}

impl Format {
    /// The format that this release writes.
    pub const NEWEST: Self = Self::Six;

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

    /// Returns whether values are also compared as a whole.
    pub(crate) fn compares_wholes(self) -> bool {
        self >= Self::Three
    }

    /// Returns whether the removal of a group records a ban.
    pub(crate) fn records_bans(self) -> bool {
        self >= Self::Three
    }

    /// Returns whether values may have [shapes](crate::codec::shapes), and whether the reader of a response may check it.
    #[inline]
    pub(crate) fn has_shapes(self) -> bool {
        self >= Self::Six
    }

    /// Returns whether only the first [responses](crate::values::responses) after a check are compared in detail.
    pub(crate) fn has_lean_sums(self) -> bool {
        self >= Self::Six
    }

    /// Returns whether a state that differs from its own round trip may get a snapshot.
    pub(crate) fn names_unstable_fields(self) -> bool {
        self >= Self::Six
    }

    /// Returns whether a number of serde_json is hashed as a [plain one](crate::codec::json).
    #[inline]
    pub(crate) fn has_plain_numbers(self) -> bool {
        self >= Self::Six
    }

    /// Returns the byte by which a snapshot names this format. The tags leave out 4, which a
    /// [snapshot with rows](crate::tables) has.
    pub(crate) fn snapshot_tag(self) -> u8 {
        self as u8 + u8::from(self >= Self::Four)
    }

    /// Returns the format of the snapshots with this tag, if this release knows it.
    pub(crate) fn of_snapshot_tag(tag: u8) -> Option<Self> {
        let tagged = [Self::Two, Self::Three, Self::Four, Self::Five, Self::Six];
        tagged.into_iter().find(|format| format.snapshot_tag() == tag)
    }

    /// Returns the encoding of a value of an app that has chosen `own`. The value may contain `Some(None)` or the like.
    pub(crate) fn encoding(self, own: Encoding, has_some_nothing: bool) -> Encoding {
        match self {
            Self::One => Encoding::Bincode,
            Self::Two if has_some_nothing => Encoding::Bincode,
            _ => own,
        }
    }

    /// Returns whether a value has this encoding only because format 2 cannot express it in `own`.
    #[inline]
    pub(crate) fn is_detour(self, encoding: Encoding, own: Encoding) -> bool {
        self == Self::Two && encoding != own
    }

    /// Returns whether each value is in MessagePack, so that the walk that hashes a value can encode it.
    #[inline]
    pub(crate) fn always_packs(self, own: Encoding) -> bool {
        self >= Self::Three && own == Encoding::MessagePack
    }
}
