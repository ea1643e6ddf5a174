//! Encodes JSON as a protobuf message while the JSON is parsed.
//!
//! The encoder builds no tree of the text, because a tree can take up to a hundred times the size
//! of the text. It skips unknown fields, and encodes each number, string or boolean separately.
//! Protobuf allows this: a message is the concatenation of its fields, and a list is the
//! concatenation of its elements.

use std::collections::BTreeMap;
use std::{fmt, iter};

use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use serde::de::value::MapDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};
use serde_json::Value;

/// The maximum length of a string that an error quotes. Numbers and the names of enums are shorter.
const QUOTED_BYTES_MAX: usize = 64;

/// Encodes the JSON value in `text` as a message. `null` is a message without fields.
pub(super) fn message(text: &[u8], descriptor: &MessageDescriptor) -> serde_json::Result<Vec<u8>> {
    serde_json::Deserializer::from_slice(text).deserialize_any(Object(descriptor))
}

/// Encodes an object as a message.
struct Object<'a>(&'a MessageDescriptor);

impl<'de> Visitor<'de> for Object<'_> {
    type Value = Vec<u8>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_unit<E: Error>(self) -> Result<Vec<u8>, E> {
        Ok(Vec::new())
    }

    // The default method would quote the whole string.
    fn visit_str<E: Error>(self, _: &str) -> Result<Vec<u8>, E> {
        Err(Error::invalid_type(Unexpected::Other("string"), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Vec<u8>, A::Error> {
        let Self(descriptor) = self;
        let mut fields = BTreeMap::new();
        while let Some(name) = object.next_key::<String>()? {
            let by_name = || descriptor.get_field_by_name(&name);
            if let Some(field) = descriptor.get_field_by_json_name(&name).or_else(by_name) {
                let value = if field.is_list() { Field::List } else { Field::Single };
                fields.insert(field.number(), object.next_value_seed(value(&field))?);
            } else {
                object.next_value::<IgnoredAny>()?;
            }
        }
        // A field that is `null` has no bytes, and does not count as a member of a oneof.
        fields.retain(|_, encoded| !encoded.is_empty());
        for oneof in descriptor.oneofs() {
            if oneof.fields().filter(|field| fields.contains_key(&field.number())).count() > 1 {
                let name = oneof.name();
                return Err(Error::custom(format!("multiple fields provided for oneof '{name}'")));
            }
        }
        Ok(fields.into_values().collect::<Vec<_>>().concat())
    }
}

/// Encodes a value as a field of a message, including the field's number.
#[derive(Clone, Copy)]
enum Field<'a> {
    /// The value of a field that is not repeated.
    Single(&'a FieldDescriptor),
    /// The value of a repeated field.
    List(&'a FieldDescriptor),
    /// An element of a repeated field.
    Element(&'a FieldDescriptor),
}

impl Field<'_> {
    /// Encodes the field as the only one of its message. `prost_reflect` checks the type of the
    /// value, and decodes base64 and the names of enums.
    fn scalar<E: Error>(self, value: impl Into<Value>) -> Result<Vec<u8>, E> {
        let (field, value) = match self {
            Self::Single(field) | Self::List(field) => (field, value.into()),
            Self::Element(field) => (field, Value::Array(vec![value.into()])),
        };
        let object = MapDeserializer::new(iter::once((field.json_name(), value)));
        let message = DynamicMessage::deserialize(field.parent_message().clone(), object);
        Ok(message.map_err(E::custom)?.encode_to_vec())
    }
}

impl<'de> DeserializeSeed<'de> for Field<'_> {
    type Value = Vec<u8>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Vec<u8>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Vec<u8>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Single(field) => write!(formatter, "a value for `{}`", field.name()),
            Self::List(field) => write!(formatter, "a list for `{}`", field.name()),
            Self::Element(field) => write!(formatter, "an element of `{}`", field.name()),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Vec<u8>, A::Error> {
        if let Self::Single(field) | Self::Element(field) = self
            && let Kind::Message(descriptor) = field.kind()
        {
            let (message, mut encoded) = (Object(&descriptor).visit_map(object)?, Vec::new());
            prost::encoding::bytes::encode(field.number(), &message, &mut encoded);
            return Ok(encoded);
        }
        Err(Error::invalid_type(Unexpected::Map, &self))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<u8>, A::Error> {
        let Self::List(field) = self else {
            return Err(Error::invalid_type(Unexpected::Seq, &self));
        };
        let mut encoded = Vec::new();
        while let Some(element) = list.next_element_seed(Self::Element(field))? {
            encoded.extend(element);
        }
        Ok(encoded)
    }

    fn visit_unit<E: Error>(self) -> Result<Vec<u8>, E> {
        self.scalar(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Vec<u8>, E> {
        self.scalar(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Vec<u8>, E> {
        self.scalar(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Vec<u8>, E> {
        self.scalar(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Vec<u8>, E> {
        self.scalar(value)
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Vec<u8>, E> {
        let is_text = matches!(self, Self::Single(field) | Self::Element(field)
            if matches!(field.kind(), Kind::String | Kind::Bytes));
        if !is_text && value.len() > QUOTED_BYTES_MAX {
            return Err(Error::invalid_type(Unexpected::Other("long string"), &self));
        }
        self.scalar(value)
    }
}
