//! Decides when the calls of one list or stream make their attempts.
//!
//! The table refuses a command whose predecessor is missing, so this file only saves refusals, and stops a
//! chain that is broken. The calls leave in order, without waiting for answers. A failure begins a new
//! *round*, in which they leave in order again, from the oldest open one on.

use super::CommandId;

/// The calls of one list or stream. Each is known by its position, from zero on, and they end in that order.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn last(position: u64) -> CommandId {
        CommandId { session: 7, number: 10 * position + 9 }
    }

    fn send(chain: &mut Chain, position: u64) -> Turn {
        let turn = chain.turn_of(position).expect("it is its turn");
        chain.on_left(position, turn, last(position));
        turn
    }

    #[test]
    fn calls_leave_in_order_and_follow_the_one_in_flight() {
        let mut chain = Chain::default();
        assert_eq!(chain.turn_of(1), None);
        assert_eq!(send(&mut chain, 0).earlier, None);
        assert_eq!(chain.turn_of(2), None);
        assert_eq!(send(&mut chain, 1).earlier, Some(last(0)));
        chain.on_ended();
        chain.on_ended();
        assert_eq!(send(&mut chain, 2).earlier, None);
    }

    #[test]
    fn no_call_follows_an_attempt_that_is_bound_to_fail() {
        let mut chain = Chain::default();
        let turns = [0, 1, 2].map(|position| send(&mut chain, position));
        chain.on_failed(turns[0]);
        assert_eq!(chain.turn_of(3), None);
        send(&mut chain, 0);
        for position in [1, 2] {
            assert_eq!(chain.turn_of(3), None);
            chain.on_failed(turns[position as usize]);
            assert_eq!(send(&mut chain, position).earlier, Some(last(position - 1)));
        }
        assert_eq!(send(&mut chain, 3).earlier, Some(last(2)));
    }
}
