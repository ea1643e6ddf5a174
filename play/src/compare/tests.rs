//! The known message counts of Bully and Ring, and their split brain.

use super::bully::Bully;
use super::network::{Elector, Id, Network};
use super::ring::Ring;

/// Starts nodes without a leader. Only `first` times out within ten seconds.
fn start<E: Elector>(first: Id, nodes: u64) -> Network<E> {
    Network::new(nodes, |id| E::new(id, nodes, None, if id == first { 0 } else { 10_000 }))
}

/// Injects a fault, and returns whom each running node takes for the leader two seconds later.
fn leaders_after(network: &mut Network<impl Elector>, fault: &str) -> Vec<Id> {
    network.perform(&fault.parse().expect("a fault"));
    network.run_until(network.film.end as u64 + 2000);
    network.film.states.iter().filter_map(|it| Some(it.last()?.leader? as Id + 1)).collect()
}

fn count(network: &Network<impl Elector>, kind: &str) -> u64 {
    network.film.flights.iter().filter(|flight| flight.kind == kind).count() as u64
}

#[test]
fn bully_needs_quadratic_messages_at_worst_and_linear_at_best() {
    for n in 3..=9 {
        let worst = [n * (n - 1) / 2, (n - 1) * (n - 2) / 2, n - 2];
        for (first, counts) in [(1, worst), (n - 1, [1, 0, n - 2])] {
            let mut network = start::<Bully>(first, n);
            assert_eq!(leaders_after(&mut network, &format!("power N{n}"))[0], n - 1);
            assert_eq!(["election", "answer", "coordinator"].map(|it| count(&network, it)), counts);
        }
    }
}

#[test]
fn ring_needs_between_two_and_three_rounds_for_one_initiator() {
    for n in 3..=9 {
        for (first, messages) in [(1, 3 * n - 1), (n, 2 * n)] {
            let mut network = start::<Ring>(first, n);
            assert_eq!(leaders_after(&mut network, "heal"), vec![n; n as usize]);
            assert_eq!(count(&network, "election") + count(&network, "elected"), messages);
        }
    }
}

fn assert_split_brain(network: &mut Network<impl Elector>) {
    assert_eq!(leaders_after(network, "heal"), [5; 5]);
    assert_eq!(leaders_after(network, "split N1 N2 | N3 N4 N5"), [2, 2, 5, 5, 5]);
    assert_eq!(leaders_after(network, "heal"), [5; 5]);
    assert_eq!(leaders_after(network, "power N5"), [4; 4]);
    assert_eq!(leaders_after(network, "restart N5"), [5; 5]);
    assert_eq!(leaders_after(network, "split N1 | N2 N3 N4 N5"), [1, 5, 5, 5, 5]);
}

#[test]
fn a_partition_splits_the_brain_of_bully() {
    assert_split_brain(&mut start::<Bully>(1, 5));
}

#[test]
fn a_partition_splits_the_brain_of_ring() {
    assert_split_brain(&mut start::<Ring>(1, 5));
}
