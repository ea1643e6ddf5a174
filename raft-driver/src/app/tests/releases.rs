//! Releases with different types read each other's entries and snapshots, or stop.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::marker::PhantomData;

use serde_json::{Value, json};

use super::group::{Log, Node, assert_says};
use super::*;
use crate::protocol::{Control, Response};

/// Keeps the last command, and responds with it.
#[derive(Serialize, Deserialize)]
pub(super) struct Last<T, const VERSION: u32 = 1> {
    pub(super) commands: Vec<T>,
}

impl<T, const VERSION: u32> Default for Last<T, VERSION> {
    fn default() -> Self {
        Self { commands: Vec::new() }
    }
}

pub(super) trait Data:
    Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static
{
}
impl<T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static> Data
    for T
{
}

impl<T: Data, const VERSION: u32> App for Last<T, VERSION> {
    const VERSION: u32 = VERSION;
    type Command = T;
    type Response = T;

    fn apply(&mut self, _: &Context, command: T) -> T {
        self.commands.push(command.clone());
        command
    }
}

pub(super) fn node<A: App + Default>() -> Node<A> {
    Node::new(1, A::default())
}

#[track_caller]
pub(super) fn assert_survives<T: Data>(value: T) {
    let (mut log, mut one) = (Log::founded(Last::<T>::default()), node::<Last<T>>());
    assert_eq!(one.execute(&mut log, value.clone()), Response::Executed(value.clone()));
    let mut other = node::<Last<T>>();
    other.restore(&one).expect("restored");
    other.state(|it| assert_eq!(it.commands, [value]));
}

#[test]
fn values_survive_as_commands_responses_and_states() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Host { address: IpAddr, ports: BTreeMap<u16, Vec<u8>> },
        Nothing,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Number(u64),
        Text(String),
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Outer {
        #[serde(flatten)]
        inner: Tagged,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
        marker: PhantomData<u8>,
    }
    let host = Tagged::Host { address: [127, 0, 0, 1].into(), ports: [(80, vec![1, 2])].into() };
    assert_survives(json!({"a": [1, -2.5, null, {"b": "c"}]}));
    assert_survives(vec![host.clone(), Tagged::Nothing]);
    assert_survives(vec![Untagged::Number(1), Untagged::Text("1".into())]);
    assert_survives(Outer { inner: host, note: None, marker: PhantomData });
    assert_survives((u128::MAX, i128::MIN, BTreeMap::from([((1, 'x'), ())])));
    assert_survives(vec![None, Some(None), Some(Some(0))]);
    assert_survives(Some(()));
    assert_survives((Some(None::<u8>), Some(Value::Null), json!({"a": 1})));
    assert_survives(vec![Some(Some(Some(()))), Some(Some(None)), Some(None), None]);
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Old {
    amount: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct New {
    amount: u64,
    #[serde(default)]
    memo: Option<String>,
    #[serde(default = "hundred", skip_serializing_if = "is_hundred")]
    limit: u64,
}

/// A state with a new field that no command has.
#[derive(Serialize, Deserialize)]
struct Limited {
    commands: Vec<New>,
    #[serde(default = "hundred")]
    limit: u64,
}

impl App for Limited {
    const VERSION: u32 = 2;
    type Command = New;
    type Response = ();

    fn apply(&mut self, _: &Context, command: New) {
        self.limit += command.amount;
        self.commands.push(command);
    }
}

fn hundred() -> u64 {
    100
}

fn is_hundred(number: &u64) -> bool {
    *number == 100
}

fn new(memo: Option<&str>) -> New {
    New { amount: 1, memo: memo.map(str::to_owned), limit: 100 }
}

#[test]
fn a_release_stops_at_a_command_with_data_that_it_would_drop() {
    let (mut log, mut old) = (Log::founded(Last::<Old>::default()), node::<Last<Old>>());
    log.command::<Last<New, 2>>(new(None));
    old.follow(&log);
    log.command::<Last<New, 2>>(new(Some("")));
    let error = old.try_follow(&log).expect_err("the memo would be lost");
    assert_says(&error, &["`memo` is unknown", "runs version 1, and needs version 2"]);
    node::<Last<Old, 3>>().follow(&log); // It has removed the field.
}

#[test]
fn a_release_restores_a_snapshot_unless_it_would_lose_acknowledged_data() {
    let mut log = Log::founded(Last::<Old>::default());
    let mut writer = Node::new(1, Limited { commands: Vec::new(), limit: 0 });
    log.command::<Last<Old>>(Old { amount: 1 });
    writer.follow(&log);
    writer.state(|it| assert_eq!(it.limit, 101));
    node::<Last<Old>>().restore(&writer).expect("it can compute the limit again");

    log.command::<Last<New, 2>>(new(Some("rent")));
    writer.follow(&log);
    let error = node::<Last<Old>>().restore(&writer).expect_err("the memo would be lost");
    assert_says(&error, &["written by version 2", "would be lost"]);
    node::<Last<Old, 3>>().restore(&writer).expect("it has removed the fields");
}

#[test]
fn a_rollback_stops_at_a_snapshot_from_which_a_later_release_has_removed_a_field() {
    let (mut log, mut remover) = (Log::founded(Last::<New>::default()), node::<Last<Old, 2>>());
    log.command::<Last<New>>(new(Some("rent")));
    remover.follow(&log);
    let error = node::<Last<New>>().restore(&remover).expect_err("the memo would be `None`");
    assert_says(&error, &["it has removed `commands.*.", "start version 2 again"]);
}

#[test]
fn a_release_below_the_active_version_stops_at_the_entry_and_at_a_snapshot() {
    let (mut log, mut new) = (Log::founded(Last::<Old>::default()), node::<Last<Old, 2>>());
    log.control(&Control::Activate { version: 2 });
    new.follow(&log);
    let expected = ["has activated version 2, but this node runs version 1"];
    assert_says(&node::<Last<Old>>().try_follow(&log).expect_err("too old"), &expected);
    assert_says(&node::<Last<Old>>().restore(&new).expect_err("too old"), &expected);
}

#[test]
fn entries_and_snapshots_of_a_later_format_stop_a_node() {
    let mut log = Log::founded(Last::<Old>::default());
    log.push(Bytes::from_static(b"\x7fjunk"));
    node::<Last<Old>>().follow(&log);
    log.push(Bytes::from_static(b"\xf5K\x03"));
    assert_says(&node::<Last<Old>>().try_follow(&log).expect_err("unknown"), &["upgrade it"]);
    let error =
        node::<Last<Old>>().0.restore(Index(1), &mut &b"\xffK\x09"[..]).expect_err("unknown");
    assert_says(&error.to_string(), &["upgrade it"]);
}

#[test]
fn a_default_that_is_not_empty_is_refused_with_its_remedy() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Careless {
        amount: u64,
        #[serde(default = "hundred")]
        limit: u64,
    }
    let mut log = Log::founded(Last::<Old>::default());
    let mut writer = node::<Last<Careless, 2>>();
    log.command::<Last<Careless, 2>>(Careless { amount: 1, limit: 100 });
    writer.follow(&log);
    let remedy = ["limit`", "skip_serializing_if"];
    assert_says(&node::<Last<Old>>().try_follow(&log).expect_err("unknown"), &remedy);
    assert_says(&node::<Last<Old>>().restore(&writer).expect_err("unknown"), &remedy);

    let (mut log, mut old) = (Log::founded(Last::<Old>::default()), node::<Last<Old>>());
    old.execute(&mut log, Old { amount: 1 });
    let (_, snapshot) = old.snapshot().expect("taken");
    let added = |app: &protocol::AppType| app.read_image(&mut &snapshot[..]).expect("read").added;
    assert_eq!(added(protocol::AppType::of::<Last<Careless, 2>>()).len(), 1);
    assert!(added(protocol::AppType::of::<Last<New, 2>>()).is_empty());
}
