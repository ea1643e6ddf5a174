//! Notes of other hosts that were changed on their way. `raft-grpc` tests the frames around them.

use kontiki::GroupId;
use kontiki::kontiki_core::{Config, Founding, HostMessage, Instant, Membership};
use kontiki_driver::host::{Host, HostLimits};

use crate::kit::id;

/// Returns one note of each kind for host 2, about group 7 with this founding.
fn notes(founding: &Founding) -> Vec<Vec<u8>> {
    let encoded = founding.encode();
    let of_group =
        |rest: &[u8]| [&[4, 7, 0xfd], &founding.fingerprint().to_le_bytes()[..], rest].concat();
    vec![
        vec![0, 3, 4, 1, 3, 4, 6],
        vec![1, 0, 7, 1, 7, 5],
        vec![2, 1, 7, 5],
        [&[3, 8, 2, encoded.len() as u8], &encoded[..]].concat(),
        of_group(&[0, 1, 1, 3]),
        of_group(&[1, 1]),
        of_group(&[2, 3]),
        of_group(&[3, 1, 2, 1, 3, 4, 1, 8]),
    ]
}

#[test]
fn no_byte_in_a_note_makes_a_host_panic_or_exceed_its_limit() {
    let founding = Founding::new("map", [1, 2].map(id)).expect("valid");
    let hosts = Membership::new([1, 2].map(id)).expect("valid");
    let mut limits = HostLimits::default();
    limits.groups = 5;
    let mut most = 0;
    for note in notes(&founding) {
        for at in 0..note.len() {
            let mut host = Host::new(Config::new(id(2)), limits, 3, Instant(0));
            host.set_hosts(Instant(0), &hosts);
            host.create(GroupId(7), &founding).expect("created");
            host.on_started(host.replica(GroupId(7)).expect("exists").0);
            for byte in 0..=u8::MAX {
                // The filling completes the long forms of numbers, with their largest values.
                for filling in [0, 2, 4, 8] {
                    let bytes =
                        [&note[..at], &[byte], &[0xff; 8][..filling], &note[at + 1..]].concat();
                    let now = Instant(u64::from(byte) * 10_000_000);
                    host.receive(
                        now,
                        HostMessage::Note { from: id(1), to: id(2), bytes: bytes.into() },
                    );
                    host.on_timer(now);
                    drop(host.take_sends(now));
                }
            }
            most = most.max(host.replicas().count());
        }
    }
    assert_eq!(most, limits.groups, "changed invitations fill the host");
}
