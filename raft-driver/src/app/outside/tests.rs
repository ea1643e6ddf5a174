use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::*;
use crate::app::contract::query::{AnyQuery, Query, encode_value};
use crate::app::entry::Control;
use crate::sessions::Context;

#[derive(Serialize, Deserialize)]
struct Release<C, const VERSION: u32, const IS_BINCODE: bool = false>(PhantomData<C>);

impl<C, const VERSION: u32, const IS_BINCODE: bool> App for Release<C, VERSION, IS_BINCODE>
where
    C: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    const VERSION: u32 = VERSION;
    const ENCODING: Encoding = if IS_BINCODE { Encoding::Bincode } else { Encoding::MessagePack };
    type Command = C;
    type Response = ();

    fn apply(&mut self, _: &Context, _: C) {}
}

#[derive(Serialize, Deserialize)]
enum Plain {
    Delete { key: u8 },
}

#[derive(Serialize, Deserialize)]
enum Guarded {
    Delete { key: u8, if_version: Option<u8> },
}

#[derive(Serialize, Deserialize)]
enum Other {
    Touch { key: u8 },
}

const STAMP: Stamp = Stamp { clock_ms: 77, random: || 9 };

fn frame(command: Bytes, clock_ms: u64) -> Frame {
    Frame {
        clock_ms,
        request: Request::Execute { session: u64::MAX, number: 6, answered: 4, command },
    }
}

fn entry<A: App>(command: A::Command, clock_ms: u64) -> Bytes {
    let prepared = Prepared::new::<A>(&command).flatten().expect("encoded");
    frame(Bytes::copy_from_slice(prepared.command()), clock_ms).encode_after(prepared.label())
}

fn rewrite<A: App>(entry: Bytes) -> Result<Bytes, String> {
    Prepared::default()
        .rewrite::<A>(&entry, STAMP)
        .map(|it| it.0)
        .map_err(|error| error.to_string())
}

#[test]
fn an_entry_gets_the_label_the_clock_and_the_secret_of_the_replica() {
    type Own = Release<Plain, 1>;
    let sent = entry::<Release<_, 9>>(Guarded::Delete { key: 1, if_version: None }, u64::MAX);
    assert_eq!(rewrite::<Own>(sent), Ok(entry::<Own>(Plain::Delete { key: 1 }, 77)));
    let open = Frame { clock_ms: u64::MAX, request: Request::Open { lifetime_ms: u64::MAX } };
    let opening = SecretOpening::new(77, 9, u64::MAX).encode();
    assert_eq!(rewrite::<Own>(open.encode()), Ok(opening.clone()));
    assert_eq!(rewrite_frame(&open.encode(), STAMP).ok(), Some(opening));
}

#[test]
fn a_caller_can_neither_name_the_session_of_a_member_nor_choose_a_secret() {
    type Own = Release<Plain, 1>;
    let prepared = Prepared::new::<Own>(&Plain::Delete { key: 1 });
    let prepared = prepared.flatten().expect("encoded");
    let command = Bytes::copy_from_slice(prepared.command());
    let request = Request::Execute { session: 5, number: 6, answered: u64::MAX, command };
    let forged = Frame { clock_ms: 0, request };
    let refusal = Err("it names the session of a member".into());
    assert_eq!(rewrite::<Own>(forged.encode_after(prepared.label())), refusal);
    assert_eq!(rewrite_frame(&forged.encode(), STAMP).map_err(|error| error.to_string()), refusal);

    let chosen = SecretOpening::new(0, 1, u64::MAX).encode();
    assert!(rewrite_frame(&chosen, STAMP).is_err());
    assert!(rewrite::<Own>(chosen).is_err());
}

#[test]
fn an_answer_above_16_mib_is_refused() {
    let query = Query::new("", |(), len: usize| "x".repeat(len));
    let answer =
        |len: usize| query.answer(&(), Default::default(), &encode_value(&len).expect("encoded"));
    // A long text has a header of five bytes.
    assert_eq!(answer((16 << 20) - 5).expect("answered").map(|it| it.len()), Some(16 << 20));
    assert!(
        answer((16 << 20) - 4)
            .is_err_and(|error| error.to_string().ends_with("ask for it in parts"))
    );
}

#[test]
fn an_older_or_newer_caller_never_executes_another_command() {
    let guarded = || Guarded::Delete { key: 1, if_version: Some(3) };
    for sent in [entry::<Release<_, 1>>(guarded(), 0), entry::<Release<_, 3>>(guarded(), 0)] {
        let error = rewrite::<Release<Plain, 2>>(sent).expect_err("the guard would be lost");
        assert!(error.starts_with("the field `Delete.if_version` is unknown"), "{error}");
    }
    let touch = entry::<Release<_, 1, true>>(Other::Touch { key: 1 }, 0);
    assert!(rewrite::<Release<Other, 2, true>>(touch.clone()).is_ok());
    assert_eq!(
        rewrite::<Release<Plain, 2, true>>(touch),
        Err("it has other fields or variants".into())
    );

    let query = Query::new("", |(), _: Plain| ());
    assert!(
        query.answer(&(), Default::default(), &encode_value(&guarded()).expect("encoded")).is_err()
    );
}

#[test]
fn control_entries_and_junk_are_refused() {
    let label = &entry::<Release<_, 1>>(Plain::Delete { key: 1 }, 0)[..Label::BYTES];
    let nested = |depth| {
        let command =
            [&b"\x81\xa6Delete\x82\xa3key\x01\xa1x"[..], &vec![0x91; depth], &[1]].concat();
        frame(command.into(), 0).encode_after(label)
    };
    for junk in [
        Control::Force { node: 1 }.encode(),
        Frame { clock_ms: 0, request: Request::Tick }.encode(),
        frame(vec![0, 1].into(), 0).encode(),
        Bytes::new(),
        nested(500),
        nested(1000),
        nested(100_000),
    ] {
        assert!(rewrite::<Release<Plain, 1>>(junk).is_err());
    }
}
