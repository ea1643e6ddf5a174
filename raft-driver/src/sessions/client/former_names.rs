//! A released order for the calls of a list or a stream. The queue of the engine orders its batches itself.

use super::CommandId;

/// The calls of one list or stream. Each is known by its position, from zero on, and they end in that order.
///
/// The calls leave in order, without waiting for answers. After a failure they leave in order again, from the
/// oldest open one on.
#[deprecated(note = "pass the last command of the previous call to `Call::follow`")]
#[derive(Clone, Copy, Debug, Default)]
pub struct Chain {
    /// The position of the oldest call that has not ended.
    oldest: u64,
    round: u64,
    /// The position and the last command of the newest call that has left in this round.
    newest: Option<(u64, CommandId)>,
    is_broken: bool,
}

/// The right of a call to make one attempt.
#[deprecated(note = "only `Chain` uses it")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Turn {
    round: u64,
    /// The command in flight that the call must follow.
    pub earlier: Option<CommandId>,
}

impl Chain {
    /// Returns the turn of a call, if all earlier ones have ended or have left in this round.
    pub fn turn_of(&self, position: u64) -> Option<Turn> {
        let earlier = match self.newest {
            _ if self.is_oldest(position) => None,
            Some((newest, last)) if newest + 1 == position => Some(last),
            _ => return None,
        };
        Some(Turn { round: self.round, earlier })
    }

    /// Returns whether all calls before this one have ended.
    pub fn is_oldest(&self, position: u64) -> bool {
        position == self.oldest
    }

    /// Returns whether no call may make another attempt.
    pub fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Notes that an attempt has left, with `last` as its last command.
    pub fn on_left(&mut self, position: u64, turn: Turn, last: CommandId) {
        if turn.round == self.round {
            self.newest = Some((position, last));
        }
    }

    /// Notes that an attempt has left commands open, or could not leave.
    pub fn on_failed(&mut self, turn: Turn) {
        if turn.round == self.round {
            self.round += 1;
            self.newest = None;
        }
    }

    /// Notes the end of the oldest call.
    pub fn on_ended(&mut self) {
        self.oldest += 1;
    }

    /// Notes that the oldest call has broken the sequence, or that a call was given up.
    pub fn on_broken(&mut self) {
        self.is_broken = true;
    }
}
