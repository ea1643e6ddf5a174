//! Writes MessagePack as JSON while it is read, so that a state of any size needs little memory.

use std::fmt;
use std::io::{self, Read, Write};

use kontiki::codec::unpack;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};

/// Writes the value in MessagePack with which `packed` begins.
pub(super) fn transcode(packed: &mut dyn Read, json: &mut dyn Write) -> io::Result<()> {
    unpack(packed, Json { into: json, prefix: "" }).map_err(io::Error::other)
}

/// Returns bytes as a text if they are one, and otherwise as `{"hex": ...}`.
pub(super) fn of_bytes(bytes: &[u8]) -> Value {
    let is_text = |text: &&str| text.chars().all(|sign| !sign.is_control() || sign.is_whitespace());
    if let Some(text) = str::from_utf8(bytes).ok().filter(is_text) {
        return text.into();
    }
    json!({ "hex": hex::encode(bytes) })
}

/// Returns the replicated clock in seconds.
pub(super) fn of_time(clock_ms: u64) -> String {
    format!("{}.{:03}", clock_ms / 1000, clock_ms % 1000)
}

/// Writes a prefix and a value.
struct Json<'a> {
    into: &'a mut dyn Write,
    prefix: &'static str,
}

impl Json<'_> {
    fn text<E: Error>(&mut self, text: &str) -> Result<(), E> {
        self.into.write_all(text.as_bytes()).map_err(E::custom)
    }

    fn scalar<E: Error>(self, value: impl serde::Serialize) -> Result<(), E> {
        serde_json::to_writer(self.into, &value).map_err(E::custom)
    }

    fn part(&mut self, prefix: &'static str) -> Json<'_> {
        Json { into: self.into, prefix }
    }
}

impl<'de> DeserializeSeed<'de> for Json<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(mut self, value: D) -> Result<(), D::Error> {
        self.text(self.prefix)?;
        value.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Json<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.scalar(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.scalar(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.scalar(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.scalar(value)
    }

    fn visit_f32<E: Error>(self, value: f32) -> Result<(), E> {
        if value.is_finite() { self.scalar(value) } else { self.scalar(value.to_string()) }
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        if value.is_finite() { self.scalar(value) } else { self.scalar(value.to_string()) }
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        self.scalar(value)
    }

    fn visit_bytes<E: Error>(self, value: &[u8]) -> Result<(), E> {
        self.scalar(of_bytes(value))
    }

    fn visit_some<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        value.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        self.text("[")?;
        let mut separator = "";
        while elements.next_element_seed(self.part(separator))?.is_some() {
            separator = ",";
        }
        self.text("]")
    }

    /// A key that is no text becomes the text of its JSON.
    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        self.text("{")?;
        let mut separator = "";
        let mut key = Vec::new();
        while entries.next_key_seed(Json { into: &mut key, prefix: "" })?.is_some() {
            self.text(separator)?;
            match String::from_utf8_lossy(&key) {
                text if text.starts_with('"') => self.text(&text)?,
                other => self.part("").scalar(other)?,
            }
            entries.next_value_seed(self.part(":"))?;
            separator = ",";
            key.clear();
        }
        self.text("}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transcoded(mut packed: &[u8]) -> io::Result<String> {
        let mut json = Vec::new();
        transcode(&mut packed, &mut json).map(|()| String::from_utf8(json).expect("text"))
    }

    #[test]
    fn every_key_becomes_a_text_and_bytes_stay_readable() {
        // {7: [nil, -1], ["a\"", true]: bytes "hi", "n": bytes 00 ff}
        let packed = b"\x83\x07\x92\xc0\xff\x92\xa2a\"\xc3\xc4\x02hi\xa1n\xc4\x02\x00\xff";
        let json = r#"{"7":[null,-1],"[\"a\\\"\",true]":"hi","n":{"hex":"00ff"}}"#;
        assert_eq!(transcoded(packed).expect("valid"), json);
        assert_eq!(transcoded(b"\xca\x7f\xc0\x00\x00").expect("valid"), r#""NaN""#);
        assert!(transcoded(&packed[..packed.len() - 1]).is_err());
    }
}
