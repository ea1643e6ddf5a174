//! From format 5 on, checks name the origin of their group, and only a new origin counts as a restore.

use super::group::{Log, Node};
use super::*;
use crate::protocol::{Control, Format, Response, Roster};

/// A group after a check with the origin 7, at the time zero. See [`super::format`] for the layout.
const FORMAT_5: &str = include_str!("format-5.txt");
/// Four checks of format 5, an hour apart. The first two name the origin 7, and the others the origin 8.
const CHECKS: &str = include_str!("format-5-checks.txt");

/// Responds with the replicated time in seconds.
#[derive(Default, Serialize, Deserialize)]
struct Watch;

impl App for Watch {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, context: &Context, (): ()) -> u64 {
        context.time.as_secs()
    }
}

#[test]
fn the_clock_of_a_recorded_group_jumps_with_its_origin_and_not_with_its_term() {
    let (entries, snapshot) = format::read(FORMAT_5);
    let mut log = Log::recorded(entries);
    let mut nodes = [Node::new(1, Watch), Node::new(2, Watch)];
    nodes[0].follow(&log);
    nodes[1].0.restore(Index(log.entries.len() as u64), &mut &snapshot[..]).expect("readable");
    for node in &nodes {
        assert_eq!(node.0.view().look(|replica| replica.format()), Format::Five);
    }
    log.term = Term(1 << 30);
    for (check, seconds) in format::unhex(CHECKS).into_iter().skip(1).zip([0, 3630, 3630]) {
        log.push(check);
        for node in &mut nodes {
            assert_eq!(node.execute(&mut log, ()), Response::Executed(seconds));
        }
    }
}

#[test]
fn a_check_in_format_7_begins_that_format_and_names_its_origin() {
    let mut log = Log::founded(Watch);
    let mut node = Node::new(1, Watch);
    log.push(format::unhex(CHECKS).remove(0));
    // The origin 8, and a check without members at the time zero.
    log.push(Bytes::from_static(b"\xf5K\x0a\x08\0\0\0\0\0\0\0\x03\0\0\0\0"));
    let roster = Roster { voters: Vec::new(), learners: Vec::new() };
    let check = Control::Check { roster, unix_ms: 0, is_start: false };
    let written = Payload::Command(check.encode_with_origin(8));
    assert_eq!(log.entries.last().map(|entry| &entry.payload), Some(&written));
    assert_eq!(node.execute(&mut log, ()), Response::Executed(30));
    assert_eq!(node.0.view().look(|replica| replica.format()), Format::Seven);
}
