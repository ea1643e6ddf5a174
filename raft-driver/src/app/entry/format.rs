//! The format versions of entries and snapshots, for rolling upgrades. This release reads all of
//! them.
//!
//! | format | adds |
//! |---|---|
//! | 1 | values in bincode, which are compared by fields |
//! | 2 | values in the app's encoding, except those with `Some(None)` or the like |
//! | 3 | all values in the app's encoding, which are also compared as a whole |
//! | 4 | the order and the keys of commands, and more commands in flight |
//! | 5 | checks that name the origin of their group, and sessions that close |
//! | 6 | snapshots that name the fields which are not compared, and one hash for a JSON number in all builds |
//!
//! A group moves to the next format when all of its members have reported that they know it.

use crate::codec::Encoding;
use crate::values::digest::{Rules, Summary};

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

    /// Returns whether commands may have an order and a key.
    #[inline]
    pub fn has_order_and_keys(self) -> bool {
        self >= Self::FOUR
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

    /// Returns the rules by which replicas of this version are compared.
    pub(crate) fn comparison(self, version: u32) -> Rules {
        match self.values() {
            Format::One | Format::Two => Rules::Format2,
            Format::Three => {
                Rules::Comparison { version, has_plain_numbers: self.has_plain_numbers() }
            }
        }
    }

    /// Returns the rules by which a snapshot names its fields.
    pub(crate) fn fields(self) -> Rules {
        match self.values() {
            Format::One | Format::Two => Rules::Format2,
            Format::Three if self.has_plain_numbers() => Rules::Fields,
            Format::Three => Rules::Format3,
        }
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
    /// The format of a group whose members all run this release.
    pub const NEWEST: Self = Self::Three;

    /// Returns the newest format that this release shares with a member that knows `number`.
    pub fn shared_with(number: u8) -> Self {
        if number < Self::Three as u8 { Self::Two } else { Self::NEWEST }
    }

    /// Returns the encoding of a value of an app that has chosen `own`.
    pub(crate) fn encoding(self, own: Encoding, value: &Summary) -> Encoding {
        match self {
            Self::One => Encoding::Bincode,
            Self::Two if value.has_some_nothing => Encoding::Bincode,
            Self::Two | Self::Three => own,
        }
    }

    /// Returns whether each value is in MessagePack, so that the walk that hashes a value can encode it.
    #[inline]
    pub(crate) fn always_packs(self, own: Encoding) -> bool {
        self >= Self::Three && own == Encoding::MessagePack
    }
}
