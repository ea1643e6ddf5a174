//! Writes a number as one of several structs, which differ only in the names or the order of their fields. A replica
//! that reads one with the names of another gets another number, or none.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
enum Halves {
    Down { high: u32, low: u32 },
    Up { low: u32, high: u32 },
    Left { left: u32, right: u32 },
    Right { right: u32, left: u32 },
    Front { front: u32, back: u32 },
    Back { back: u32, front: u32 },
}

pub(super) fn serialize<S: Serializer>(number: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    let high = (number >> 32) as u32;
    let low = *number as u32;
    let halves = match number % 6 {
        0 => Halves::Down { high, low },
        1 => Halves::Up { low, high },
        2 => Halves::Left { left: high, right: low },
        3 => Halves::Right { right: low, left: high },
        4 => Halves::Front { front: high, back: low },
        _ => Halves::Back { back: low, front: high },
    };
    halves.serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let (Halves::Down { high, low }
    | Halves::Up { low, high }
    | Halves::Left { left: high, right: low }
    | Halves::Right { right: low, left: high }
    | Halves::Front { front: high, back: low }
    | Halves::Back { back: low, front: high }) = Halves::deserialize(deserializer)?;
    Ok(u64::from(high) << 32 | u64::from(low))
}
