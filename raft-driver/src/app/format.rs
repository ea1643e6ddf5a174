//! The formats in which a group writes. This release reads all of them.
//!
//! | format | values | comparisons |
//! |---|---|---|
//! | 1 | bincode | by fields |
//! | 2 | the app's encoding, but bincode for a value with `Some(None)` or the like | by fields |
//! | 3 | the app's encoding | by fields, and as a whole |
//!
//! Format 4 has the values of format 3. It adds the order and the keys of commands, and more of them in
//! flight. [`Format`] is released and exhaustive, so a group has a flag for format 4 beside it.
//!
//! A group moves to the next format when all of its members have reported that they know it.

use super::digest::{Rules, Summary};
use crate::codec::Encoding;

/// The number of the newest format, which a member names in its reports.
pub const NEWEST_FORMAT_NUMBER: u8 = 4;

/// The format of the new entries and snapshots of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Format {
    One = 1,
    #[default]
    Two = 2,
    Three = 3,
}

impl Format {
    /// The format of a group whose members all run this release.
    pub const NEWEST: Self = Self::Three;

    /// Returns the newest format that this release shares with a member that knows `number`.
    pub fn shared_with(number: u8) -> Self {
        if number < Self::Three as u8 { Self::Two } else { Self::NEWEST }
    }

    /// Returns the encoding of a value of an app that has chosen `own`.
    pub(super) fn encoding(self, own: Encoding, value: &Summary) -> Encoding {
        match self {
            Self::One => Encoding::Bincode,
            Self::Two if value.has_some_nothing => Encoding::Bincode,
            Self::Two | Self::Three => own,
        }
    }

    /// Returns the rules by which replicas of this version are compared.
    pub(super) fn comparison(self, version: u32) -> Rules {
        match self {
            Self::One | Self::Two => Rules::Format2,
            Self::Three => Rules::Comparison { version },
        }
    }

    /// Returns the rules by which a snapshot names its fields.
    pub(super) fn fields(self) -> Rules {
        match self {
            Self::One | Self::Two => Rules::Format2,
            Self::Three => Rules::Fields,
        }
    }
}
