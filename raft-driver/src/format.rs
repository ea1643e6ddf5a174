//! The format versions of the entries and snapshots of an [`App`](crate::App), for rolling upgrades. This release reads all of
//! them.
//!
//! | format | adds |
//! |---|---|
//! | 1 | values in bincode, which are compared by fields |
//! | 2 | values in the app's encoding, except those with `Some(None)` or the like |
//! | 3 | all values in the app's encoding, which are also compared as a whole; callers outside, and placement |
//! | 4 | the order and the keys of commands, and more commands in flight |
//! | 5 | checks that name the origin of their group, and sessions that close |
//! | 6 | shapes, responses that are compared as a whole, snapshots that name the fields which are not compared, and one hash for a JSON number in all builds |
//!
//! A group moves to the next format when all of its members have reported that they know it.
//!
//! Only this file says which format has which capability. Other files call its methods, and
//! `tests/architecture` checks that they compare no format with a constant.

use crate::codec::Encoding;

/// The format of the new entries and snapshots of a group. Each format includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub struct FormatNumber(pub u8);

/// The number of the newest format, which a member names in its reports.
pub const NEWEST_FORMAT_NUMBER: u8 = FormatNumber::NEWEST.0;

/// The format of the values in new entries and snapshots. Later formats have the values of format 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
#[doc(alias = "wire version")]
pub enum Format {
    One = 1,
    #[default]
    Two = 2,
    Three = 3,
}

impl FormatNumber {
    pub const ONE: Self = Self(1);
    pub const TWO: Self = Self(2);
    pub const THREE: Self = Self(3);
    pub const FOUR: Self = Self(4);
    pub const FIVE: Self = Self(5);
    pub const SIX: Self = Self(6);
    pub const NEWEST: Self = Self::SIX;

    /// Returns whether this release knows no later format.
    #[inline]
    pub fn is_newest(self) -> bool {
        self >= Self::NEWEST
    }

    /// Returns whether commands have a label, and snapshots a header.
    pub fn has_labels(self) -> bool {
        self.values().has_labels()
    }

    /// Returns whether processes that are no members may call the group.
    pub fn serves_callers(self) -> bool {
        self >= Self::THREE
    }

    /// Returns whether all hosts of this root know placement: movable groups, bans and surveys.
    pub fn has_placement(self) -> bool {
        self >= Self::THREE
    }

    /// Returns whether commands may have an order and a key.
    #[inline]
    pub fn has_order_and_keys(self) -> bool {
        self >= Self::FOUR
    }

    /// Returns whether a check may name the origin of its group.
    pub fn names_origin(self) -> bool {
        self >= Self::FIVE
    }

    /// Returns whether a session may be closed, and may choose its lifetime.
    pub fn closes_sessions(self) -> bool {
        self >= Self::FIVE
    }

    /// Returns whether the requests between hosts may carry limits of time and of the backlog.
    pub fn has_timed_requests(self) -> bool {
        self >= Self::FIVE
    }

    /// Returns whether values may have [shapes](crate::codec::shapes), and whether the reader of a response may check it.
    #[inline]
    pub(crate) fn has_shapes(self) -> bool {
        self >= Self::SIX
    }

    /// Returns whether only the first [responses](crate::values::responses) after a check are compared in detail.
    pub(crate) fn has_lean_sums(self) -> bool {
        self >= Self::SIX
    }

    /// Returns whether a state that differs from its own round trip may get a snapshot. A release before
    /// format 6 would compare the fields that have changed.
    pub(crate) fn names_unstable_fields(self) -> bool {
        self >= Self::SIX
    }

    /// Returns whether a number of serde_json is hashed as a [plain one](crate::codec::json).
    #[inline]
    pub(crate) fn has_plain_numbers(self) -> bool {
        self >= Self::SIX
    }

    /// Returns the byte by which a snapshot names this format. The tags leave out 4, which a
    /// [snapshot with rows](crate::tables) has.
    pub(crate) fn snapshot_tag(self) -> u8 {
        self.0 + u8::from(self >= Self::FOUR)
    }

    /// Returns the format of the snapshots with this tag, if this release knows it.
    pub(crate) fn of_snapshot_tag(tag: u8) -> Option<Self> {
        (Self::TWO.0..=Self::NEWEST.0).map(Self).find(|format| format.snapshot_tag() == tag)
    }

    /// Returns the format of the values.
    #[inline]
    pub fn values(self) -> Format {
        if self == Self::ONE { Format::One } else { Format::shared_with(self.0) }
    }
}

impl From<Format> for FormatNumber {
    fn from(format: Format) -> Self {
        Self(format as u8)
    }
}

impl Default for FormatNumber {
    fn default() -> Self {
        Format::default().into()
    }
}

impl Format {
    /// The newest format of values. The format of a group may have a [higher number](NEWEST_FORMAT_NUMBER).
    pub const NEWEST: Self = Self::Three;

    /// Returns the newest format that this release shares with a member that knows `number`.
    pub fn shared_with(number: u8) -> Self {
        if number < Self::Three as u8 { Self::Two } else { Self::NEWEST }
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

    /// Returns the encoding of a value of an app that has chosen `own`. The value may contain `Some(None)` or the like.
    pub(crate) fn encoding(self, own: Encoding, has_some_nothing: bool) -> Encoding {
        match self {
            Self::One => Encoding::Bincode,
            Self::Two if has_some_nothing => Encoding::Bincode,
            Self::Two | Self::Three => own,
        }
    }

    /// Returns whether a value has this encoding only because an earlier release cannot read it in `own`.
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
