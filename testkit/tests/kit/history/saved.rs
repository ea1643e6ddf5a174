//! Saved histories equal the files with which `tests/porcupine` is tested.

use std::path::Path;
use std::{fs, io};

use kontiki_testkit::history::{History, ListAppend, Model, Register, check, list, register};
use serde_json::Value;

fn history<M: Model>(calls: Vec<(M::Input, Option<M::Output>)>) -> History<M> {
    let mut history = History::new();
    for (client, (input, output)) in (1..).zip(calls) {
        let call = history.call(client, 10 * client, "x".to_owned(), input);
        if let Some(output) = output {
            history.ok(call, 10 * client + 5, output);
        }
    }
    assert!(check(&history).is_ok());
    history
}

fn assert_writes(expected: &str, save: impl Fn(&Path) -> io::Result<()>) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("new/history.json");
    save(&path).expect("saved");
    let parse = |text: &str| serde_json::from_str::<Value>(text).expect("it is JSON");
    assert_eq!(parse(&fs::read_to_string(&path).expect("readable")), parse(expected));
    assert!(save(&path.join("below-a-file.json")).is_err());
}

#[test]
fn a_list_is_saved() {
    use list::{Input, Output};
    let history = history::<ListAppend>(vec![
        (Input::Append(7), Some(Output::Appended(1))),
        (Input::Append(8), None),
        (Input::Append(9), None),
        (Input::Read, Some(Output::List(vec![7, 9]))),
        (Input::Append(6), Some(Output::Appended(4))),
    ]);
    let expected = include_str!("../../../../tests/porcupine/testdata/list.json");
    assert_writes(expected, |path| history.save(path));
}

#[test]
fn a_register_is_saved() {
    use register::{Input, Output};
    let history = history::<Register>(vec![
        (Input::Cas { from: None, to: 7 }, Some(Output::Done)),
        (Input::Write(8), None),
        (Input::Read, Some(Output::Value(Some(7)))),
        (Input::Cas { from: Some(7), to: 9 }, Some(Output::Kept(Some(8)))),
        (Input::Delete, Some(Output::Done)),
        (Input::Read, Some(Output::Value(None))),
    ]);
    let expected = include_str!("../../../../tests/porcupine/testdata/register.json");
    assert_writes(expected, |path| history.save(path));
}
