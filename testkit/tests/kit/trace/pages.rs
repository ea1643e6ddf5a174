//! The HTML page of a trace.

use std::collections::BTreeMap;

use kontiki_testkit::trace::diagram::{Drawing, page};
use kontiki_testkit::trace::{Line, MessageSummary, Position, Record, RecordKind};
use serde_json::Value;

use crate::trace::builder::{TraceBuilder, empty};

fn numbered(records: &[Record]) -> Vec<(Line, Record)> {
    let line = |(record, number): (&Record, usize)| (Line { file: 0, number }, record.clone());
    records.iter().zip(1..).map(line).collect()
}

/// Returns the data that the page contains.
fn drawn(trace: &TraceBuilder) -> Value {
    let records = numbered(trace.records());
    let violation = trace.check().err();
    let names = BTreeMap::from([(3, "the third".to_owned())]);
    let drawing =
        Drawing { title: "a <title>", records: &records, violation: violation.as_ref(), names };
    let page = page(&drawing);
    assert!(page.contains("<title>a &lt;title&gt;</title>"), "titles are text");
    for marker in ["/*TRACE*/", "/*STYLE*/", "/*SCRIPT*/", "/*DRAWING*/", "http:", "https:"] {
        assert!(!page.contains(marker), "the page still contains {marker}");
    }
    let (_, rest) = page.split_once("type=\"application/json\">").expect("the page contains data");
    let (data, _) = rest.split_once("</script>").expect("the data end");
    serde_json::from_str(data).expect("the data are JSON")
}

/// Returns the links as sent record, received record, and lane of the receiver.
fn links(data: &Value) -> Vec<(u64, Option<u64>, u64)> {
    let links = data["links"].as_array().expect("a list");
    let link = |it: &Value| Some((it[0].as_u64()?, it[1].as_u64(), it[2].as_u64()?));
    links.iter().map(|it| link(it).expect("three numbers")).collect()
}

#[test]
fn links_connect_senders_and_receivers() {
    let mut trace = TraceBuilder::default();
    (1..=3).for_each(|node| trace.start(node, empty()));
    let beat = |round| MessageSummary::Heartbeat { commit: 0, round, sent_at: round };
    trace.send(1, 2, 1, beat(1)); // 3: lost
    trace.send(1, 3, 1, beat(1)); // 4
    trace.receive(3, 1, 1, beat(1)); // 5
    trace.send(1, 2, 1, beat(2)); // 6
    trace.send(1, 9, 1, beat(2)); // 7: the receiver has no trace
    trace.receive(2, 1, 1, beat(2)); // 8
    trace.receive(2, 1, 1, beat(2)); // 9: a duplicate
    let data = drawn(&trace);
    assert_eq!(links(&data), [(3, None, 1), (4, Some(5), 2), (6, Some(8), 1), (6, Some(9), 1)]);
    assert_eq!(data["nodes"], serde_json::json!(["N1", "N2", "the third"]));
    assert_eq!(data["records"][4][4], "sends to the third, term 1: heartbeat, commit 0");
}

/// A message that was sent again after a loss is linked to its second copy.
#[test]
fn a_received_message_is_linked_to_its_newest_copy() {
    let mut trace = TraceBuilder::default();
    (1..=2).for_each(|node| trace.start(node, empty()));
    let append = || MessageSummary::Append { previous: Position(0, 0), count: 1, commit: 0 };
    trace.send(1, 2, 1, append()); // 2: lost
    trace.send(1, 2, 1, append()); // 3
    trace.receive(2, 1, 1, append()); // 4
    trace.send(1, 2, 1, append()); // 5: never arrives
    assert_eq!(links(&drawn(&trace)), [(2, None, 1), (3, Some(4), 1), (5, None, 1)]);
}

#[test]
fn lanes_show_roles_and_downtime() {
    let mut trace = TraceBuilder::committed();
    trace.put(1, RecordKind::Crash);
    let crashed_at = trace.records().len() as f64;
    trace.put(2, RecordKind::Timer);
    trace.start(1, empty());
    let data = drawn(&trace);
    let spans: Vec<&Value> =
        data["spans"].as_array().expect("a list").iter().filter(|it| it[0] == 0).collect();
    let roles: Vec<&str> = spans.iter().filter_map(|it| it[4].as_str()).collect();
    assert_eq!(roles, ["follower", "candidate", "leader", "follower"]);
    let (down, up) = (spans[2][2].as_f64(), spans[3][1].as_f64());
    assert_eq!((down, up), (Some((crashed_at - 1.0) / 1e3), Some((crashed_at + 1.0) / 1e3)));
}

#[test]
fn a_violation_is_shown_at_its_record() {
    let mut trace = TraceBuilder::led();
    assert_eq!(drawn(&trace)["violation"], Value::Null);
    trace.send(2, 3, 1, MessageSummary::VoteReply { granted: true });
    let data = drawn(&trace);
    assert_eq!(data["violation"]["rule"], "one-vote");
    assert_eq!(data["violation"]["record"].as_u64(), Some(trace.records().len() as u64 - 1));
}

/// User data cannot end the script element that contains it.
#[test]
fn user_data_is_escaped() {
    let mut trace = TraceBuilder::default();
    trace.start(1, empty());
    trace.put(1, RecordKind::Refuse { count: 1, reason: "</script><b>/*SCRIPT*".into() });
    let data = drawn(&trace);
    assert_eq!(data["records"][1][4], "1 requests refused: </script><b>/*SCRIPT*");
}
