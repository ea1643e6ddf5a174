//! Two fields that differ from their own round trip. They must cause no alarm, and hide no other difference.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The labels are so many that a single round trip is sure to change their order.
const LABELS: u8 = 16;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Unstable {
    #[serde(serialize_with = "as_float", deserialize_with = "rounded")]
    seconds: f64,
    labels: Labels,
}

/// A set that is written as a text. Like a hash set, each instance has its own order, but that follows from
/// the seed.
#[derive(Clone, Default)]
struct Labels(Vec<u8>);

impl Unstable {
    pub(super) fn fill(&mut self) {
        self.seconds = 0.1 + 0.2;
        if self.labels.0.is_empty() {
            self.labels = Labels::shuffled((b'a'..b'a' + LABELS).collect());
        }
    }
}

impl Labels {
    fn shuffled(mut labels: Vec<u8>) -> Self {
        labels.sort_by_cached_key(|_| kontiki_platform::random());
        Self(labels)
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&String::from_utf8_lossy(&self.0))
    }
}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|text| Self::shuffled(text.into_bytes()))
    }
}

/// Writes a time as a conversion does.
fn as_float<S: Serializer>(seconds: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(*seconds)
}

fn rounded<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    f64::deserialize(deserializer).map(|seconds| (seconds * 1e9).round() / 1e9)
}
