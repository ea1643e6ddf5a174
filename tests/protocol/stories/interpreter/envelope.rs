//! Parses the messages that a story makes up.

use kontiki_core::{Append, Envelope, Index, Instant, LogPosition, Message, PollPurpose, Round};

use super::format::term_of;
use super::{extend, id};

/// Parses the arguments of `send`.
pub(super) fn envelope(words: &[&str]) -> Envelope {
    let (from, to) = words[0].split_once('>').expect("a link");
    let (mut previous, mut commit, mut entries) = (LogPosition::ZERO, Index::ZERO, Vec::new());
    let mut rest = words[3..].iter();
    while let Some(&word) = rest.next() {
        let mut value = || *rest.next().expect("a value");
        match word {
            "after" => previous = position(value()),
            "commit" => commit = Index(value().parse().expect("an index")),
            "entries" => rest.by_ref().for_each(|word| extend(&mut entries, word)),
            _ => panic!("unknown field `{word}`"),
        }
    }
    for (entry, index) in entries.iter_mut().zip(previous.index.0 + 1..) {
        entry.index = Index(index);
    }
    let message = match words[2] {
        "append" => Message::Append(Append { previous, entries: entries.into(), commit }),
        "heartbeat" => Message::Heartbeat { commit, round: Round::ZERO, sent_at: Instant(0) },
        "vote" => Message::Vote { last: previous, transfer: false },
        "timeout-now" => Message::TimeoutNow,
        "pre-vote" => Message::PreVote { last: previous },
        "poll" => Message::Poll(PollPurpose::Transfer),
        "roll-call" => Message::RollCall,
        "poll-reply" => Message::PollReply { asked: term_of(words[1]) },
        "vote-reply" => Message::VoteReply { granted: true },
        kind => panic!("cannot send `{kind}`"),
    };
    Envelope { from: id(from), to: id(to), term: term_of(words[1]), message }
}

/// Parses a log position, such as `3:t2`.
fn position(word: &str) -> LogPosition {
    let (index, term) = word.split_once(':').expect("a position is index:term");
    LogPosition { term: term_of(term), index: Index(index.parse().expect("an index")) }
}
