//! Computes fingerprints of states from their `Debug` output. This includes all fields
//! automatically, so a new field cannot be forgotten.
//!
//! The following parts are ignored or normalized, because no later step can depend on them:
//!
//! - Instants are either *fresh* or *past*. Clocks advance by one heartbeat or by more than the
//!   longest timeout, so there is nothing in between. Timers are ignored, because the model fires
//!   them at any time.
//! - Tickets are counted from the newest one, and all durable tickets are equal.
//! - Configuration, the random number generator (which only spreads timeouts), scratch space, and
//!   what the core has already announced are ignored.
//!
//! Sets, maps and lists of members are compared as sets. A state with renamed nodes then has the
//! same fingerprint under the renaming, which makes the symmetry reduction possible.

use std::fmt::{Debug, Write};

/// A renaming of the nodes: node `n` becomes node `names[n]`. Zero is not renamed.
pub(super) type Renaming = [u8; 8];

/// No renaming.
pub(super) const SAME: Renaming = [0, 1, 2, 3, 4, 5, 6, 7];

/// The renaming that makes all nodes equal.
pub(super) const NAMELESS: Renaming = [0; 8];

/// The fields that have no effect on later steps.
const IGNORED: &[&str] = &[
    "config",
    "session",
    "now",
    "rng",
    "effects",
    "reported_role",
    "election_at",
    "heartbeat_at",
    "preference", // The members of the model have no priorities.
    "passed_over_until",
    "ballot", // It only postpones a timer, or refuses a pre-vote that could as well be lost.
    "pace",   // It only lengthens timeouts.
    "commit_pace",
    "lease_promises", // The model has no leases.
    "promised_until",
    "stall",         // No run of the model reaches its timeout.
    "pauses",        // They only move the election timer.
    "lost_leader",   // It concerns only forwarded proposals.
    "advanced_at",   // It only decides when a leader may sleep.
    "decline_after", // No state machine of the model is behind.
    "indexes",
    "times",
    "restored",
];

/// The fields that contain lists whose order depends on node names or does not matter.
const UNORDERED: &[&str] = &["members", "removed", "voters", "outgoing", "outbox"];

/// An instant is fresh if it is at most this long before the current time.
const FRESH_NANOS: u64 = 1_800_000_000_000;

/// The `Debug` output of a value, with the reference points for its instants and tickets.
#[derive(Clone, Debug, Default)]
pub(super) struct Text {
    text: String,
    now: u64,
    newest: u64,
    durable: u64,
    /// Without pre-votes, no candidate withdraws, so early elections only move the timer.
    has_pre_votes: bool,
}

impl Text {
    /// Formats a value without reference points.
    pub(super) fn show(&mut self, what: &impl Debug) {
        self.text.clear();
        write!(self.text, "{what:?}").expect("writing to a string never fails");
        (self.now, self.newest, self.durable) = (0, 0, 0);
    }

    /// Sets the current time, and reads the newest and the durable ticket from the text.
    pub(super) fn counting_from(&mut self, now: u64) {
        let number = |name: &str| {
            let at = self.text.find(name)? + name.len();
            let digits = self.text[at..].bytes().take_while(u8::is_ascii_digit).count();
            self.text[at..at + digits].parse().ok()
        };
        let newest = number("newest_ticket: w").expect("the core has this field");
        let durable = number("durable_ticket: w").expect("the core has this field");
        (self.now, self.newest, self.durable) = (now, newest, durable);
        self.has_pre_votes = self.text.contains("pre_vote: true");
    }

    pub(super) fn fingerprint(&self, names: &Renaming) -> u128 {
        let mut scan = Scan { text: self.text.as_bytes(), at: 0, names, of: self };
        scan.value("")
    }
}

/// Combines two fingerprints. The order matters.
pub(super) fn mix(one: u128, other: u128) -> u128 {
    const ODD: u128 = 0xda94_2042_e4dd_58b5_9e37_79b9_7f4a_7c15;
    let mixed = (one ^ other.rotate_left(47)).wrapping_add(1).wrapping_mul(ODD);
    let mixed = (mixed ^ (mixed >> 67)).wrapping_mul(ODD);
    mixed ^ (mixed >> 61)
}

struct Scan<'a> {
    text: &'a [u8],
    at: usize,
    names: &'a Renaming,
    of: &'a Text,
}

impl<'a> Scan<'a> {
    fn peek(&self) -> u8 {
        self.text.get(self.at).copied().unwrap_or(b')')
    }

    fn eat(&mut self, what: &[u8]) -> bool {
        let is_next = self.text[self.at..].starts_with(what);
        if is_next {
            self.at += what.len();
        }
        is_next
    }

    /// Reads a name, a number or a quoted string.
    fn word(&mut self) -> &'a [u8] {
        let start = self.at;
        while let Some(&byte) = self.text.get(self.at) {
            match byte {
                b',' | b')' | b'}' | b']' | b'(' | b'{' | b'[' | b' ' => break,
                b':' if self.text.get(self.at + 1) == Some(&b' ') => break,
                b'"' => {
                    let rest = &self.text[self.at + 1..];
                    let end = rest.iter().position(|it| *it == b'"').unwrap_or(rest.len());
                    self.at += end + 2;
                }
                _ => self.at += 1,
            }
        }
        &self.text[start..self.at]
    }

    fn value(&mut self, field: &str) -> u128 {
        let word = self.word();
        let head = self.leaf(word);
        if self.eat(b"(") {
            if word == b"Instant" {
                return self.instant(field);
            }
            return self.parts(head, b')', false, field);
        }
        if self.eat(b"[") {
            return self.parts(head, b']', UNORDERED.contains(&field), field);
        }
        if word.is_empty() && self.eat(b"{") {
            return self.parts(head, b'}', true, field);
        }
        if self.eat(b" {") {
            return self.fields(head);
        }
        head
    }

    /// Reads the items up to a closing bracket. `key: value` counts as a pair. Duplicates in a set
    /// are ignored: sending a packet twice has no additional effect, because every packet can
    /// arrive repeatedly.
    fn parts(&mut self, head: u128, end: u8, is_set: bool, field: &str) -> u128 {
        let mut all = mix(head, u128::from(end));
        let mut set = Vec::new();
        while self.peek() != end {
            let mut part = self.value(field);
            if self.eat(b": ") {
                let value = self.value("");
                part = mix(part, value);
            }
            if is_set {
                set.push(part)
            } else {
                all = mix(all, part)
            }
            self.eat(b", ");
        }
        self.at += 1;
        set.sort_unstable();
        set.dedup();
        set.into_iter().fold(all, mix)
    }

    fn fields(&mut self, head: u128) -> u128 {
        let mut all = mix(head, 3);
        self.eat(b" ");
        while self.peek() != b'}' {
            let name = std::str::from_utf8(self.word()).unwrap_or_default();
            self.eat(b": ");
            if IGNORED.contains(&name) || (name == "early_elections" && !self.of.has_pre_votes) {
                self.skip();
            } else {
                let value = self.value(name);
                all = mix(all, value);
            }
            self.eat(b", ");
            self.eat(b" ");
        }
        self.at += 1;
        all
    }

    fn skip(&mut self) {
        let mut depth = 0;
        while let Some(byte) = self.text.get(self.at) {
            match byte {
                b'(' | b'[' | b'{' => depth += 1,
                b')' | b']' | b'}' if depth == 0 => return,
                b')' | b']' | b'}' => depth -= 1,
                b',' if depth == 0 => return,
                b' ' if depth == 0 && self.text.get(self.at + 1) == Some(&b'}') => return,
                _ => {}
            }
            self.at += 1;
        }
    }

    fn instant(&mut self, field: &str) -> u128 {
        let digits = self.word();
        let at = digits.iter().fold(0, |sum: u64, digit| {
            sum.wrapping_mul(10).wrapping_add(u64::from(digit.wrapping_sub(b'0')))
        });
        self.at += 1;
        let now = self.of.now;
        match field {
            "writing" => 11, // The disk never counts as stalled.
            "sent_at" if at < now && at.saturating_add(FRESH_NANOS) >= now => 12,
            _ if at.saturating_add(FRESH_NANOS) >= now => 13,
            _ => 14,
        }
    }

    fn leaf(&self, word: &[u8]) -> u128 {
        if let [b'N', digit @ b'1'..=b'7'] = word {
            return mix(17, u128::from(self.names[usize::from(digit - b'0')]));
        }
        if let [b'w', digits @ ..] = word
            && !digits.is_empty()
            && digits.iter().all(u8::is_ascii_digit)
        {
            let ticket = digits.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
            let is_durable = ticket <= self.of.durable;
            let age = if is_durable { 1 << 40 } else { self.of.newest.wrapping_sub(ticket) };
            return mix(19, u128::from(age));
        }
        let mut hash = 23;
        for chunk in word.chunks(15) {
            let mut bytes = [0; 16];
            bytes[..chunk.len()].copy_from_slice(chunk);
            hash = mix(hash, u128::from_le_bytes(bytes));
        }
        hash
    }
}

#[cfg(test)]
mod tests {
    use kontiki_core::{Envelope, Message, Term};

    use super::super::action::{Action, Packet};
    use super::super::bounds::{Bounds, Counting};
    use super::super::local::{Local, Timing};
    use super::*;
    use kontiki_testkit::internal::cluster::node;

    #[test]
    fn the_ignored_and_unordered_fields_exist() {
        let mut all_roles = String::new();
        for founders in [1, 2] {
            let bounds = Bounds { founders, ..Bounds::default() };
            let follower = Local::new(&bounds, Counting::AllVoters, 1);
            // A single node becomes the leader, and one of two a candidate.
            let next = follower.after(&bounds, (Action::Timeout, Timing::AtOnce), None).local;
            all_roles += &format!("{:?} {:?}", follower.raft, next.raft);
            let message = Message::VoteReply { granted: true };
            let vote =
                Packet::Message(Envelope { from: node(2), to: node(1), term: Term(1), message });
            let leader =
                next.after(&bounds, (Action::Receive(0), Timing::AtOnce), Some(&vote)).local;
            all_roles += &format!("{:?}", leader.raft);
        }
        for name in
            IGNORED.iter().chain(UNORDERED).chain(&["writing", "early_elections", "pre_vote"])
        {
            assert!(all_roles.contains(&format!(" {name}: ")), "no field is named {name}");
        }
    }
}
