//! Checks that `docs/internals/terms.md` lists exactly the messages, calls and questions in the code.
//!
//! Each list has a heading of its own, and the names are in the first column of its table. The
//! sources are read as text, because most of the enums are private.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::root;

const PAGE: &str = "docs/internals/terms.md";

/// The heading of each list, the file that defines its items, and their enums in that file.
const LISTS: &[(&str, &str, &[&str])] = &[
    ("Messages of Raft", "raft-core/src/message.rs", &["Message"]),
    ("Messages of hosts", "raft-driver/src/host/note.rs", &["Note", "GroupNote"]),
    ("Questions", "src/peers/wire.rs", &["Question"]),
    ("Questions to a replica", "src/peers/wire.rs", &["ReplicaQuestion"]),
    ("Questions of hosts", "src/host/messages.rs", &["Question"]),
    ("Requests of callers", "src/host/messages.rs", &["Request"]),
    ("Questions of the store", "server/src/server/api/questions.rs", &["Topic"]),
    ("Control entries", "raft-driver/src/app/entry.rs", &["Control"]),
];

#[test]
fn the_manual_lists_every_message_and_question() {
    let mut wrong = Vec::new();
    for (heading, file, enums) in LISTS {
        let code = read(&root().join(file));
        let defined = enums.iter().flat_map(|name| variants(&code, name)).collect();
        wrong.extend(differences(heading, file, &defined));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_manual_lists_every_call_of_the_transport() {
    let dir = "raft-grpc/proto";
    let mut defined = BTreeSet::new();
    for entry in fs::read_dir(root().join(dir)).expect("the directory is readable") {
        let proto = read(&entry.expect("the directory is readable").path());
        let calls = proto.lines().filter_map(|line| line.trim_start().strip_prefix("rpc "));
        defined.extend(calls.map(first_word));
    }
    let wrong = differences("Calls of the transport", dir, &defined);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Describes each name that is only in the list under `heading`, or only in `source`.
fn differences(heading: &str, source: &str, defined: &BTreeSet<String>) -> Vec<String> {
    let listed = listed(heading);
    let missing = defined
        .difference(&listed)
        .map(|name| format!("{PAGE}: add `{name}` of {source} to \"{heading}\""));
    let stale = listed
        .difference(defined)
        .map(|name| format!("{PAGE}: remove `{name}` from \"{heading}\"; {source} lacks it"));
    missing.chain(stale).collect()
}

/// Returns the names in backticks in the first column of the table under `heading`.
fn listed(heading: &str) -> BTreeSet<String> {
    let page = read(&root().join(PAGE));
    let mut lines = page.lines();
    let found =
        lines.any(|line| line.starts_with('#') && line.trim_start_matches(['#', ' ']) == heading);
    assert!(found, "{PAGE} has no heading \"{heading}\"");

    let section = lines.take_while(|line| !line.starts_with('#'));
    let cells = section.filter_map(|line| line.strip_prefix('|')?.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// Returns the variants of an enum at the top level of a file that `rustfmt` has formatted.
fn variants(code: &str, name: &str) -> Vec<String> {
    let head = format!("enum {name} {{");
    let mut lines = code.lines();
    assert!(lines.any(|line| line.ends_with(&head)), "there is no enum {name}; correct LISTS");

    let body = lines.take_while(|line| *line != "}");
    let items = body.filter_map(|line| line.strip_prefix("    "));
    items.filter(|item| item.starts_with(char::is_uppercase)).map(first_word).collect()
}

fn first_word(text: &str) -> String {
    text.chars().take_while(char::is_ascii_alphanumeric).collect()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
