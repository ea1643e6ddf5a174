//! Runs etcdctl against both servers, and compares the output and exit code of every command.
//!
//! Addresses, ids, versions, sizes and times are replaced before the comparison. The frame lines of
//! tables are omitted, because their length depends on these values.

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use kontiki_harness::command;

use crate::pair::{Pair, Side};
use crate::text::difference;

/// A command, and what is written to its standard input.
type Step = (&'static str, &'static str);

/// The minimum number of cells in a table row. Other lines are keys or values.
const CELLS_MIN: usize = 4;

/// The minimum number of digits of a random id. Shorter ones are extremely unlikely.
const ID_DIGITS_MIN: usize = 11;

/// The commands, in order, starting with empty stores.
const STEPS: &[Step] = &[
    ("put a 1", ""),
    ("put a 2 --prev-kv", ""),
    ("put b 3 -w json", ""),
    ("put b 4 --prev-kv -w json", ""),
    ("put b 5 --prev-kv -w fields", ""),
    ("put b 6", ""),
    ("put c", "from standard input"),
    ("put dir/a 1", ""),
    ("put dir/b 2", ""),
    ("put dir/c 3", ""),
    ("put dirt 4", ""),
    ("put dir/b --ignore-value --prev-kv", ""),
    ("put absent --ignore-value", ""),
    ("put dir/b 22 --ignore-lease", ""),
    ("put absent 1 --ignore-lease", ""),
    ("put a 1 --lease 4d", ""),
    ("get a", ""),
    ("get absent", ""),
    ("get a -w json", ""),
    ("get a -w fields", ""),
    ("get a -w simple", ""),
    ("get a --print-value-only", ""),
    ("get a -w json --hex", ""),
    ("get a --hex", ""),
    ("get a c", ""),
    ("get c a", ""),
    ("get dir/ --prefix", ""),
    ("get dir/ --prefix -w json", ""),
    ("get dir/ --prefix -w fields", ""),
    ("get dir/ --prefix --keys-only", ""),
    ("get dir/ --prefix --keys-only -w json", ""),
    ("get dir/ --prefix --limit 2", ""),
    ("get dir/ --prefix --limit 2 -w json", ""),
    ("get dir/ --prefix --limit 2 -w fields", ""),
    ("get dir/ --prefix --order DESCEND", ""),
    ("get dir/ --prefix --order DESCEND --sort-by MODIFY", ""),
    ("get dir/ --prefix --order ASCEND --sort-by VALUE", ""),
    ("get dir/ --prefix --sort-by VERSION --order DESCEND --limit 1", ""),
    ("get dir/ --prefix --sort-by CREATE", ""),
    ("get dir/ --prefix --rev 9", ""),
    ("get dir/ --prefix --rev 9 -w json", ""),
    ("get a --rev 2", ""),
    ("get a --rev 1000", ""),
    ("get b --from-key", ""),
    ("get b --from-key --limit 2 -w json", ""),
    ("get --prefix --keys-only -- ", ""),
    ("get --from-key --keys-only -- ", ""),
    ("get a --consistency s -w json", ""),
    ("get a --consistency l", ""),
    ("get dir/ --prefix --count-only", ""),
    ("get dir/ --prefix --count-only -w json", ""),
    ("get dir/ --prefix --count-only -w fields", ""),
    ("txn", "val(\"a\") = \"2\"\n\nput a 20\nget a\n\nget absent\n\n"),
    ("txn -w json", "val(\"a\") = \"2\"\n\nput a 20\n\nget a\ndel dir/a\n\n"),
    ("txn -w fields", "mod(\"b\") > \"1\"\nver(\"b\") > \"2\"\n\nget b\nput b 7\ndel c\n\n\n"),
    ("txn", "create(\"none\") = \"0\"\n\ndel dir/ --prefix --prev-kv\n\n\n"),
    ("txn", "value(\"b\") != \"0\"\n\n\n\n"),
    ("txn", "\nput a 1\nput a 2\n\n\n"),
    ("txn --interactive=false", "\nget b --rev 5000\n\n\n"),
    ("del absent", ""),
    ("del a", ""),
    ("del a b -w json", ""),
    ("put dir/a 1", ""),
    ("put dir/b 2", ""),
    ("put e 5", ""),
    ("del dir/ --prefix --prev-kv", ""),
    ("put f 6", ""),
    ("del e --prev-kv -w json", ""),
    ("del e --from-key --prev-kv -w fields", ""),
    ("compaction 5", ""),
    ("compaction 5", ""),
    ("compaction 5000", ""),
    ("compaction 8 --physical", ""),
    ("compaction 0", ""),
    ("get a --rev 3", ""),
    ("get a --rev 8 -w json", ""),
    ("get --prefix -w json -- ", ""),
    ("del --from-key -w json -- ", ""),
    ("lease list", ""),
    ("lease grant 0", ""),
    ("lease grant 9000000001", ""),
    ("lease grant nothing", ""),
    ("lease timetolive 4d2", ""),
    ("lease timetolive 4d2 --keys -w json", ""),
    ("lease timetolive 4d2 -w fields", ""),
    ("lease keep-alive 4d2", ""),
    ("lease keep-alive --once 4d2", ""),
    ("lease revoke 4d2", ""),
    ("put a 1 --lease 4d2", ""),
    ("alarm list", ""),
    ("member list", ""),
    ("member list -w json", ""),
    ("member list -w fields", ""),
    ("member list -w table", ""),
    ("endpoint health", ""),
    ("endpoint health -w json", ""),
    ("endpoint health -w table", ""),
    ("endpoint health --cluster", ""),
    ("endpoint status", ""),
    ("endpoint status -w json", ""),
    ("endpoint status -w fields", ""),
    ("endpoint status -w table", ""),
    ("endpoint status --cluster", ""),
    ("member add", ""),
    ("member add x", ""),
    ("member add x --peer-urls=nothing", ""),
    ("member add x --learner --peer-urls=http://127.0.0.2:1,http://127.0.0.3:1", ""),
    ("member add y --peer-urls=http://127.0.0.3:1", ""),
    ("member list", ""),
    ("member list -w table", ""),
    ("member promote NEWEST", ""),
    ("move-leader NEWEST", ""),
    ("move-leader 4d2", ""),
    ("move-leader OWN", ""),
    ("member promote OWN", ""),
    ("member remove OWN", ""),
    ("member remove 4d2", ""),
    ("member remove nothing", ""),
    // From here on, etcd lists the learner as a voter; see `known.rs`.
    ("member update NEWEST --peer-urls=http://127.0.0.4:1", ""),
    ("member update NEWEST", ""),
    ("member remove NEWEST", ""),
    ("member list", ""),
];

/// Runs every command against both servers, and compares the results.
pub fn compare(etcdctl: &Path, pair: &Pair) {
    let mut differences = Vec::new();
    for step in STEPS {
        let etcd = run(etcdctl, &pair.etcd, *step);
        let ours = run(etcdctl, &pair.ours, *step);
        if etcd != ours {
            differences.push(format!("etcdctl {}\n{}", step.0, difference(&etcd, &ours)));
        }
    }
    eprintln!("{} commands of {} compared", STEPS.len(), etcdctl.display());
    differences.iter().for_each(|difference| eprintln!("\n{difference}"));
    assert!(differences.is_empty(), "{} outputs differ", differences.len());
}

/// Returns the output and the exit code of a command.
fn run(etcdctl: &Path, side: &Side, (arguments, input): Step) -> String {
    let mut command = command(etcdctl);
    command
        .env("ETCDCTL_API", "3")
        .args(["--endpoints", &side.server.endpoint()])
        // A trailing space produces an empty last argument.
        .args(with_ids(etcdctl, side, arguments).split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("etcdctl starts");
    let mut stdin = child.stdin.take().expect("standard input is a pipe");
    // Ignore errors: the command may exit without reading its input.
    drop(stdin.write_all(input.as_bytes()));
    drop(stdin);
    let output = child.wait_with_output().expect("etcdctl ends");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let stdout = normalize(&text(&output.stdout), side);
    let stderr = normalize(&text(&output.stderr), side);
    format!("{stdout}\n{stderr}\nexit code {:?}", output.status.code())
}

/// Replaces `OWN` with the id of the member, and `NEWEST` with the id of the added member.
fn with_ids(etcdctl: &Path, side: &Side, arguments: &str) -> String {
    let arguments = arguments.replace("OWN", &format!("{:x}", side.ids.member));
    if !arguments.contains("NEWEST") {
        return arguments;
    }
    let mut list = command(etcdctl);
    list.env("ETCDCTL_API", "3").args(["--endpoints", &side.server.endpoint(), "member", "list"]);
    let list = list.output().expect("etcdctl runs").stdout;
    let list = String::from_utf8_lossy(&list).into_owned();
    let newest = list.lines().find(|line| line.contains("unstarted")).expect("a member was added");
    arguments.replace("NEWEST", newest.split(',').next().expect("an id"))
}

/// Replaces all values that differ between the servers.
fn normalize(text: &str, side: &Side) -> String {
    let (ids, serve) = (side.ids, &side.server.node.serve);
    let mut text = text.to_owned();
    for (own, name) in [
        (serve.endpoint(), "CLIENT"),
        (format!("{}:{}", serve.host, serve.peer_port), "PEER"),
        (format!("{:x}", ids.member), "MEMBER"),
        // Use numbers, so that JSON stays valid.
        (ids.member.to_string(), "1"),
        (ids.cluster.to_string(), "2"),
    ] {
        text = text.replace(&own, name);
    }
    let lines = text.lines().filter(|line| {
        // Omit log lines of etcdctl and frame lines of tables, which depend on the length of ids.
        !line.starts_with("{\"level\"") && !line.starts_with(['┌', '├', '└'])
    });
    let mut lines: Vec<String> =
        lines.map(without_variable_values).map(|line| without_ids(&line)).collect();
    if text.contains("unstarted") {
        // Members are ordered by their random ids.
        lines.sort();
    }
    lines.join("\n")
}

/// Replaces the ids of other members, and sorts lists that are ordered by id.
fn without_ids(line: &str) -> String {
    if let Some(members) = line.strip_prefix("ETCD_INITIAL_CLUSTER=\"") {
        let mut members: Vec<&str> = members.trim_end_matches('"').split(',').collect();
        members.sort_unstable();
        return members.join(",");
    }
    let word = |word: &str| {
        let is_id = word.len() >= ID_DIGITS_MIN && word.bytes().all(|it| it.is_ascii_hexdigit());
        if is_id { "ID".to_owned() } else { word.to_owned() }
    };
    let words = line.split(' ').filter(|word| !word.is_empty());
    words
        .map(|text| match text.strip_suffix(',') {
            Some(text) => word(text) + ",",
            None => word(text),
        })
        .collect::<Vec<_>>()
        .join(" ")
}

/// Replaces sizes, terms, log indexes, versions and times.
fn without_variable_values(line: &str) -> String {
    let is_own = |name: &str| {
        let own = ["raft", "dbsize", "version\"", "took", "term", "storage"];
        let name = name.to_lowercase();
        // The version of a key must match.
        own.iter().any(|own| name.contains(own)) && !name.contains("\"version\" : ")
    };
    if let Some((name, value)) = line.split_once("\" : ") {
        let is_version = name == "\"Version" && value.starts_with('"');
        return if is_own(name) || is_version { format!("{name} …") } else { line.to_owned() };
    }
    if line.starts_with(['{', '[']) {
        return match serde_json::from_str(line) {
            Ok(value) => without_variable_fields(value, &is_own).to_string(),
            Err(_) => line.to_owned(),
        };
    }
    let separator = if line.starts_with('│') { '│' } else { ',' };
    let cells: Vec<_> = line.split(separator).map(str::trim).collect();
    if cells.len() >= CELLS_MIN {
        let cells = cells.into_iter().map(|cell| if is_variable(cell) { "…" } else { cell });
        return cells.collect::<Vec<_>>().join(", ");
    }
    match line.split_once("took = ") {
        Some((line, _)) => format!("{line}took"),
        None => line.to_owned(),
    }
}

/// Returns whether a table cell is a number, a value with a unit, or a version.
fn is_variable(cell: &str) -> bool {
    let is_number = cell.chars().next().is_some_and(|first| first.is_ascii_digit());
    let units = ["B", "ms", "µs", "%"];
    let has_unit = units.iter().any(|unit| cell.ends_with(unit));
    let is_version = cell.split('.').count() == 3;
    is_number && (has_unit || is_version || cell.parse::<u64>().is_ok())
}

fn without_variable_fields(
    value: serde_json::Value,
    is_own: &impl Fn(&str) -> bool,
) -> serde_json::Value {
    use serde_json::Value;
    match value {
        Value::Object(fields) => {
            let field = |(name, value): (String, Value)| {
                let is_version = name == "version" && value.is_string();
                let hide = is_own(&name) || is_version;
                let value =
                    if hide { "…".into() } else { without_variable_fields(value, is_own) };
                (name, value)
            };
            Value::Object(fields.into_iter().map(field).collect())
        }
        Value::Array(values) => {
            values.into_iter().map(|value| without_variable_fields(value, is_own)).collect()
        }
        other => other,
    }
}
