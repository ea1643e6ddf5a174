//! Acknowledgements that wait behind the commands that a follower forwards.

use std::time::Duration;

use kontiki_core::{Effect, Envelope, Lane, Outcome};
use kontiki_testkit::cores::Cores;

/// A command that takes 40 s at 1 Mbit/s.
const LARGE: usize = 5_000_000;
const STEP: Duration = Duration::from_millis(100);

#[test]
fn a_leader_waits_for_forwarded_commands_on_a_supported_link() {
    let mut cores = with_forwarded_commands();
    let delayed = block_uplinks(&mut cores, 45, |_, _| {});
    assert_eq!(cores.leader(), Some(1));
    delayed.into_iter().for_each(|envelope| cores.receive(envelope));
    cores.heal("*");
    cores.settle();
    assert_eq!(cores.commands(1).len(), 3);
    assert_eq!(cores.applied(1).len(), 3);
}

#[test]
fn later_commands_do_not_keep_a_leader_that_gets_no_acknowledgements() {
    let mut cores = with_forwarded_commands();
    // More than the link carries, so the backlog never ends.
    block_uplinks(&mut cores, 85, |cores, second| {
        if second % 10 == 1 {
            cores.propose(2, vec![second as u8; LARGE / 4]);
            cores.propose(3, vec![second as u8 + 1; LARGE / 4]);
        }
    });
    assert_eq!(cores.raft(1).resignations(), 1);
}

#[test]
fn forwarded_commands_do_not_keep_a_leader_whose_entries_are_lost() {
    let mut cores = Cores::new(3);
    cores.elect(1);
    cores.settle();
    for follower in &cores.cluster().ids()[1..] {
        let leader = cores.raft(1).id();
        cores.cluster().network().narrow((leader, *follower));
    }
    forward_commands(&mut cores);
    block_uplinks(&mut cores, 32, |_, _| {});
    assert_eq!(cores.raft(1).resignations(), 1);
}

#[test]
fn a_large_proposal_gets_the_time_of_a_slow_link() {
    let is_unknown = |(node, effect): &(u64, Effect)| {
        *node == 2 && matches!(effect, Effect::Resolve { outcome: Outcome::Unknown, .. })
    };
    let mut cores = with_forwarded_commands();
    block_uplinks(&mut cores, 41, |_, _| {});
    assert!(!cores.take_effects().iter().any(is_unknown));
    block_uplinks(&mut cores, 2, |_, _| {});
    assert!(cores.take_effects().iter().any(is_unknown));
}

fn with_forwarded_commands() -> Cores {
    let mut cores = Cores::new(3);
    cores.elect(1);
    cores.settle();
    forward_commands(&mut cores);
    cores
}

fn forward_commands(cores: &mut Cores) {
    cores.hold("*>N1");
    cores.propose(2, vec![200; LARGE]);
    cores.propose(3, vec![201; LARGE]);
    cores.propose(1, "small");
}

/// Lets only the control lane reach N1 for some seconds, and returns the other messages in their order.
fn block_uplinks(
    cores: &mut Cores,
    seconds: u32,
    mut each_second: impl FnMut(&mut Cores, u32),
) -> Vec<Envelope> {
    let mut delayed = Vec::new();
    for second in 0..seconds {
        each_second(cores, second);
        for _ in 0..10 {
            cores.run_for(STEP);
            if cores.messages("*>N1").is_empty() {
                continue;
            }
            for envelope in cores.drop("*>N1") {
                match envelope.message.lane() {
                    Lane::Control => cores.receive(envelope),
                    Lane::Bulk => delayed.push(envelope),
                }
            }
        }
    }
    delayed
}
