//! Translates between protobuf messages and JSON.
//!
//! Output uses the field names of the `.proto` files, base64 for bytes, strings for 64-bit integers
//! and names for enums, and omits default values. Input may use any form that protobuf's JSON
//! mapping allows. Unknown fields are ignored.

use bytes::{Buf, BytesMut};
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde::de::IgnoredAny;
use serde_json::error::Category;

use super::encode;

const OUT: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .stringify_64_bit_integers(true)
    .skip_default_fields(true);

/// The result of looking for a JSON value at the start of a text.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Split<T> {
    /// The value is complete. Contains its end or its content.
    Complete(T),
    /// The value is incomplete.
    Incomplete,
    /// The text contains only whitespace.
    Empty,
    /// The text is not valid JSON.
    Invalid(String),
}

/// Finds the end of the first JSON value in `text`.
pub(super) fn split(text: &[u8]) -> Split<usize> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    match values.next() {
        None => Split::Empty,
        Some(Ok(_)) => Split::Complete(values.byte_offset()),
        Some(Err(error)) if error.classify() == Category::Eof => Split::Incomplete,
        Some(Err(error)) => Split::Invalid(error.to_string()),
    }
}

/// Removes the first JSON value from `text`, and returns it as an encoded message. An empty text
/// and `null` are messages without fields.
pub(super) fn take_message(
    text: &mut BytesMut,
    descriptor: &MessageDescriptor,
) -> Result<Vec<u8>, String> {
    let len = match split(text) {
        Split::Complete(len) => len,
        Split::Empty => return Ok(Vec::new()),
        Split::Incomplete => return Err("unexpected EOF".to_owned()),
        Split::Invalid(reason) => return Err(reason),
    };
    let read = encode::message(&text[..len], descriptor).map_err(|error| error.to_string());
    text.advance(len);
    read
}

/// Appends an encoded message to `text` as JSON.
pub(super) fn write(
    message: impl Buf,
    descriptor: &MessageDescriptor,
    text: &mut Vec<u8>,
) -> Result<(), String> {
    let message = DynamicMessage::decode(descriptor.clone(), message);
    let message = message.map_err(|error| error.to_string())?;
    let mut serializer = serde_json::Serializer::new(text);
    message.serialize_with_options(&mut serializer, &OUT).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_client::proto::DESCRIPTORS;
    use kontiki_client::proto::etcdserverpb::compare::TargetUnion;
    use kontiki_client::proto::etcdserverpb::request_op::Request;
    use kontiki_client::proto::etcdserverpb::{
        Compare, MemberAddRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
        WatchCreateRequest,
    };
    use kontiki_client::proto::mvccpb::KeyValue;
    use prost::Message;
    use prost_reflect::DescriptorPool;

    fn descriptor(name: &str) -> MessageDescriptor {
        let pool = DescriptorPool::decode(DESCRIPTORS).expect("descriptors");
        pool.get_message_by_name(name).expect("a message")
    }

    fn read<M: Message + Default>(name: &str, text: &str) -> Result<M, String> {
        let message = take_message(&mut text.into(), &descriptor(name))?;
        Ok(M::decode(&message[..]).expect("a message of that kind"))
    }

    #[test]
    fn parses_all_forms_of_a_request() {
        let expected = RangeRequest {
            key: "foo".into(),
            range_end: "g".into(),
            limit: 9_007_199_254_740_993,
            sort_order: 2,
            sort_target: 3,
            keys_only: true,
            ..RangeRequest::default()
        };
        for text in [
            r#"{"key":"Zm9v","range_end":"Zw==","limit":"9007199254740993","sort_order":"DESCEND",
                "sort_target":"MOD","keys_only":true}"#,
            r#"{"key":"Zm9v","rangeEnd":"Zw==","limit":9007199254740993,"sortOrder":2,
                "sortTarget":3,"keysOnly":true,"unknown":[{}],"revision":null}"#,
        ] {
            assert_eq!(read("etcdserverpb.RangeRequest", text), Ok(expected.clone()), "{text}");
        }
        for nothing in ["", " ", "{}", "null"] {
            assert_eq!(read("etcdserverpb.RangeRequest", nothing), Ok(RangeRequest::default()));
        }
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        assert_eq!(read("etcdserverpb.PutRequest", r#"{"key":"YQ=="} and more"#), Ok(put));
    }

    #[test]
    fn rejects_invalid_requests() {
        for text in [
            r#"{"key":"#,
            "[]",
            "7",
            r#"{"key":"!!"}"#,
            r#"{"key":[]}"#,
            r#"{"key":{}}"#,
            r#"{"limit":"x"}"#,
            r#"{"limit":1.5}"#,
            r#"{"limit":"9223372036854775808"}"#,
            r#"{"sort_order":"WRONG"}"#,
            r#"{"sort_order":"WRONG","unknown":1}"#,
            "garbage",
        ] {
            let read = read::<RangeRequest>("etcdserverpb.RangeRequest", text);
            assert!(read.is_err(), "{text}: {read:?}");
        }
    }

    #[test]
    fn parses_lists_and_nested_messages() {
        let text = r#"{"compare":[{"version":0,"value":null}],"failure":null,"success":[
            {"request_txn":{"success":[{"request_put":{"key":"YQ==","lease":-1,"unknown":[1]}}]}},
            {},
            {"request_range":{"limit":5,"limit":0}}]}"#;
        let op = |request| RequestOp { request: Some(request) };
        let put = PutRequest { key: "a".into(), lease: -1, ..PutRequest::default() };
        let inner = TxnRequest { success: vec![op(Request::RequestPut(put))], ..<_>::default() };
        let expected = TxnRequest {
            compare: vec![Compare {
                target_union: Some(TargetUnion::Version(0)),
                ..<_>::default()
            }],
            success: vec![
                op(Request::RequestTxn(inner)),
                RequestOp::default(),
                op(Request::RequestRange(RangeRequest::default())),
            ],
            failure: Vec::new(),
        };
        assert_eq!(read("etcdserverpb.TxnRequest", text), Ok(expected));

        let text = r#"{"filters":["NODELETE",0,1]}"#;
        let expected = WatchCreateRequest { filters: vec![1, 0, 1], ..<_>::default() };
        assert_eq!(read("etcdserverpb.WatchCreateRequest", text), Ok(expected));
    }

    #[test]
    fn rejects_invalid_lists_and_nested_messages() {
        let deep = r#"{"success":[{"request_txn":"#.repeat(10_000) + "{}" + &"}]}".repeat(10_000);
        for (text, reason) in [
            (r#"{"success":{}}"#, "expected a list for `success`"),
            (r#"{"success":7}"#, "expected a list"),
            (r#"{"success":[[]]}"#, "expected an element of `success`"),
            (r#"{"success":[null]}"#, "invalid type: null"),
            (r#"{"success":[{"request_put":[]}]}"#, "expected a value for `request_put`"),
            (r#"{"success":[{"request_put":{},"request_range":{}}]}"#, "oneof 'request'"),
            (r#"{"compare":[{"version":0,"lease":0}]}"#, "oneof 'target_union'"),
            (r#"{"compare":[{"result":"WRONG"}]}"#, "unrecognized enum value"),
            (&deep, "recursion limit exceeded"),
        ] {
            let error = read::<TxnRequest>("etcdserverpb.TxnRequest", text).expect_err(reason);
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn errors_do_not_quote_long_strings() {
        let long = "A".repeat(1000);
        for text in [
            r#""…""#,
            r#"{"success":"…"}"#,
            r#"{"success":["…"]}"#,
            r#"{"compare":[{"result":"…"}]}"#,
            r#"{"success":[{"request_range":{"keys_only":"…"}}]}"#,
        ] {
            let read = read::<TxnRequest>("etcdserverpb.TxnRequest", &text.replace('…', &long));
            let error = read.expect_err(text);
            assert!(error.len() < 100, "{text}: {error}");
        }
        let text = format!(r#"{{"peerURLs":"{long}"}}"#);
        let error = read::<MemberAddRequest>("etcdserverpb.MemberAddRequest", &text);
        assert!(error.expect_err("not a list").len() < 100);

        let text = format!(r#"{{"peerURLs":["{long}"]}}"#);
        let expected = MemberAddRequest { peer_ur_ls: vec![long.clone()], is_learner: false };
        assert_eq!(read("etcdserverpb.MemberAddRequest", &text), Ok(expected));
        let expected = PutRequest { value: vec![0; 750].into(), ..<_>::default() };
        assert_eq!(
            read("etcdserverpb.PutRequest", &format!(r#"{{"value":"{long}"}}"#)),
            Ok(expected)
        );
    }

    #[test]
    fn writes_responses_like_etcd() {
        let kv = KeyValue {
            key: "foo".into(),
            mod_revision: i64::MAX,
            value: vec![0, 255].into(),
            ..KeyValue::default()
        };
        let answer = RangeResponse { kvs: vec![kv], count: 1, ..RangeResponse::default() };
        let mut text = Vec::new();
        let descriptor = descriptor("etcdserverpb.RangeResponse");
        write(&answer.encode_to_vec()[..], &descriptor, &mut text).expect("it is written");
        assert_eq!(
            String::from_utf8_lossy(&text),
            r#"{"kvs":[{"key":"Zm9v","mod_revision":"9223372036854775807","value":"AP8="}],"count":"1"}"#
        );
    }

    #[test]
    fn detects_complete_and_incomplete_values() {
        for (text, expected) in [
            ("", Split::Empty),
            (" \n", Split::Empty),
            (r#"{"a":"#, Split::Incomplete),
            (r#"{"a":"\"}"#, Split::Incomplete),
            (r#"{"a":1}"#, Split::Complete(7)),
            (r#" {"a":{}} {"#, Split::Complete(9)),
            (r#"{"a":1}{"b":2}"#, Split::Complete(7)),
        ] {
            assert_eq!(split(text.as_bytes()), expected, "{text}");
        }
        assert!(matches!(split(b"{bad"), Split::Invalid(_)));
    }
}
