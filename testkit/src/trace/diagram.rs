//! Draws a trace as a self-contained HTML page. Each node has a lane, messages are arrows, and
//! colours show terms. The page also shows lost messages, elections, crashes, commits and the
//! violated rule.
//!
//! Messages have no IDs. A received message is matched with the newest equal message that was sent
//! before and has no receiver yet. Duplicates share one sent message.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Description, InvalidRecord, Line, MessageSummary, Record, RecordKind, Role};

const PAGE: &str = include_str!("diagram/page.html");
const STYLE: &str = include_str!("diagram/page.css");
const SCRIPT: &str = include_str!("diagram/page.js");
const DRAWING: &str = include_str!("diagram/draw.js");

/// The input of a diagram.
#[derive(Debug)]
pub struct Drawing<'a> {
    /// The title of the page.
    pub title: &'a str,
    /// The records in the order of their time.
    pub records: &'a [(Line, Record)],
    /// The violated rule.
    pub violation: Option<&'a InvalidRecord>,
    /// The names of nodes that are not shown by number.
    pub names: BTreeMap<u64, String>,
}

/// Returns the HTML page.
pub fn page(drawing: &Drawing<'_>) -> String {
    // `</script` would end the element with the data, and `<!--` could keep it from ending.
    let data = data(drawing).to_string().replace('<', "\\u003c");
    // Insert the data last, because it may contain the other placeholders.
    PAGE.replace("/*STYLE*/", STYLE)
        .replace("/*DRAWING*/", DRAWING)
        .replace("/*SCRIPT*/", SCRIPT)
        .replace("<!--TITLE-->", &escaped(drawing.title))
        .replace("/*TRACE*/", &data)
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('*', "&#42;")
}

fn data(drawing: &Drawing<'_>) -> Value {
    let records = drawing.records;
    let began_at = records.iter().map(|(_, record)| record.at).min().unwrap_or(0);
    let ended_at = records.iter().map(|(_, record)| record.at).max().unwrap_or(0);
    let micros = |at: u64| at.saturating_sub(began_at) as f64 / 1e3;
    let mut nodes: Vec<u64> = records.iter().map(|(_, record)| record.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let name = |node: &u64| match drawing.names.get(node) {
        Some(name) => name.clone(),
        None => format!("N{node}"),
    };
    let words = |record: &Record| {
        let words = Description(record).to_string();
        let named = drawing.names.iter();
        named.fold(words, |words, (node, name)| words.replace(&format!("N{node}"), name))
    };
    let item = |(_, record): &(Line, Record)| {
        let lane = nodes.binary_search(&record.node).unwrap_or_default();
        let term = match &record.what {
            RecordKind::Receive { term, .. }
            | RecordKind::Send { term, .. }
            | RecordKind::Role { term, .. } => *term,
            RecordKind::Start(start) => start.hard_state.term,
            _ => 0, // The page uses the term of the lane.
        };
        json!([
            micros(record.at),
            lane,
            group(&record.what),
            term,
            words(record),
            u8::from(record.what.is_event()),
            serde_json::to_string(&record.what).unwrap_or_default(),
            record.run,
        ])
    };
    json!({
        "nodes": nodes.iter().map(name).collect::<Vec<_>>(),
        "micros": micros(ended_at),
        "records": records.iter().map(item).collect::<Vec<_>>(),
        "links": links(records),
        "spans": spans(records, &nodes, &micros),
        "violation": drawing.violation.map(|it| json!({
            "rule": it.rule,
            "what": it.what,
            "record": records.iter().position(|(line, _)| *line == it.line),
        })),
    })
}

/// Returns the group that the page uses for filters and colours.
fn group(what: &RecordKind) -> &'static str {
    match what {
        RecordKind::Receive { says, .. } | RecordKind::Send { says, .. } => match says {
            MessageSummary::PreVote { .. }
            | MessageSummary::PreVoteReply { .. }
            | MessageSummary::Vote { .. }
            | MessageSummary::VoteReply { .. }
            | MessageSummary::Poll
            | MessageSummary::RollCall
            | MessageSummary::PollReply { .. }
            | MessageSummary::DeclineTransfer
            | MessageSummary::TimeoutNow => "vote",
            MessageSummary::Append { .. }
            | MessageSummary::Accept { .. }
            | MessageSummary::Commit { .. } => "append",
            MessageSummary::Reject { .. } => "reject",
            MessageSummary::Heartbeat { .. } | MessageSummary::HeartbeatReply { .. } => "heartbeat",
            MessageSummary::Read { .. } | MessageSummary::ReadReply { .. } => "read",
            MessageSummary::Propose { .. } | MessageSummary::ProposeReply { .. } => "propose",
            MessageSummary::Admin { .. } | MessageSummary::AdminReply { .. } => "members",
        },
        RecordKind::Start(_) => "start",
        RecordKind::Stop => "stop",
        RecordKind::Crash => "crash",
        RecordKind::StorageFailed => "failed",
        RecordKind::Role { role: Role::Leader, .. } => "leader",
        RecordKind::Role { .. } => "role",
        RecordKind::Members(_)
        | RecordKind::ChangeMembership { .. }
        | RecordKind::TransferLeadership { .. } => "members",
        RecordKind::Persist(_) | RecordKind::Persisted { .. } => "disk",
        RecordKind::Commit { .. } => "commit",
        RecordKind::Apply { .. } | RecordKind::Applied { .. } => "apply",
        RecordKind::SnapshotTaken { .. }
        | RecordKind::SnapshotReceived { .. }
        | RecordKind::SnapshotSent { .. }
        | RecordKind::SendSnapshot { .. }
        | RecordKind::CancelSnapshots
        | RecordKind::Install { .. } => "snapshot",
        RecordKind::Propose { .. } | RecordKind::Resolve { .. } | RecordKind::Refuse { .. } => {
            "propose"
        }
        RecordKind::Read { .. } | RecordKind::ReadReady { .. } => "read",
        RecordKind::Gap { .. }
        | RecordKind::Timer
        | RecordKind::Identified { .. }
        | RecordKind::PeerGone { .. }
        | RecordKind::Loaded { .. }
        | RecordKind::Load { .. }
        | RecordKind::Transferred { .. }
        | RecordKind::PeerRegressed { .. } => "other",
    }
}

/// Returns pairs of sent and received records. Lost messages have no received record.
fn links(records: &[(Line, Record)]) -> Vec<Value> {
    let mut sends: BTreeMap<String, Vec<(usize, bool)>> = BTreeMap::new();
    for (at, (_, record)) in records.iter().enumerate() {
        if let Some(words) = sent(record) {
            sends.entry(words).or_default().push((at, false));
        }
    }
    let mut links = Vec::new();
    for (at, (_, record)) in records.iter().enumerate() {
        let Some(copies) = received(record).and_then(|words| sends.get_mut(&words)) else {
            continue;
        };
        let is_before = |send: usize| records[send].1.at <= record.at;
        let fresh = copies.iter().rposition(|(send, is_taken)| !is_taken && is_before(*send));
        let copy = fresh.or_else(|| copies.iter().rposition(|(send, _)| is_before(*send)));
        let copy = copy.unwrap_or(0); // The clocks of the nodes differ.
        copies[copy].1 = true;
        links.push((copies[copy].0, Some(at)));
    }
    let lost = sends.into_values().flatten().filter(|(_, is_taken)| !is_taken);
    links.extend(lost.map(|(send, _)| (send, None)));
    links.sort_unstable();
    let peers: BTreeMap<u64, ()> = records.iter().map(|(_, record)| (record.node, ())).collect();
    let is_drawn =
        |send: usize| recipient(&records[send].1).is_some_and(|to| peers.contains_key(&to));
    links.retain(|(send, receipt)| receipt.is_some() || is_drawn(*send));
    let to = |send: usize| {
        recipient(&records[send].1).and_then(|to| peers.keys().position(|it| *it == to))
    };
    links.into_iter().map(|(send, receipt)| json!([send, receipt, to(send)])).collect()
}

fn recipient(record: &Record) -> Option<u64> {
    match &record.what {
        RecordKind::Send { to, .. } | RecordKind::SendSnapshot { peer: to, .. } => Some(*to),
        _ => None, // Not a sent message.
    }
}

fn sent(record: &Record) -> Option<String> {
    let from = record.node;
    match &record.what {
        RecordKind::Send { to, term, says } => Some(format!("{from} {to} {term} {says:?}")),
        RecordKind::SendSnapshot { peer, .. } => Some(format!("{from} {peer} snapshot")),
        _ => None, // Not a sent message.
    }
}

fn received(record: &Record) -> Option<String> {
    let to = record.node;
    match &record.what {
        RecordKind::Receive { from, term, says } => Some(format!("{from} {to} {term} {says:?}")),
        RecordKind::SnapshotReceived { from, .. } => Some(format!("{from} {to} snapshot")),
        _ => None, // Not a received message.
    }
}

/// Returns the intervals in which a node had one role and term, as lane, start, end, term and role.
fn spans(records: &[(Line, Record)], nodes: &[u64], micros: &impl Fn(u64) -> f64) -> Vec<Value> {
    let mut spans = Vec::new();
    let end = records.iter().map(|(_, record)| record.at).max().unwrap_or(0);
    for (lane, node) in nodes.iter().enumerate() {
        // The start, term and role of the current interval, and the time of the last record.
        let mut now: Option<(u64, u64, &str)> = None;
        let mut heard_at = 0;
        let mut close = |now: &mut Option<(u64, u64, &str)>, until: u64| {
            if let Some((since, term, role)) = now.take() {
                spans.push(json!([lane, micros(since), micros(until), term, role]));
            }
        };
        for record in records.iter().map(|(_, record)| record).filter(|it| it.node == *node) {
            match &record.what {
                RecordKind::Start(start) => {
                    // After a crash without a record, the node was up until its last record.
                    close(&mut now, heard_at);
                    now = Some((record.at, start.hard_state.term, "follower"));
                }
                RecordKind::Role { term, role, .. } => {
                    close(&mut now, record.at);
                    now = Some((record.at, *term, role_name(*role)));
                }
                RecordKind::Stop | RecordKind::Crash => close(&mut now, record.at),
                _ if now.is_none() => now = Some((record.at, 0, "follower")),
                _ => {} // The role stays the same.
            }
            heard_at = record.at;
        }
        close(&mut now, end);
    }
    spans
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre_candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}
