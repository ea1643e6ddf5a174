//! Faulty transports fail the suite. The crate `kontiki-grpc` runs it on the real transport.

use kontiki_testkit::conformance::transport;

use crate::conformance::faulty::network::{Fault, Faulty, VIOLATIONS};

fn check(fault: Fault) -> Result<(), String> {
    let network = Faulty::new(fault);
    let checked = transport::check_messages(&network);
    network.end();
    checked.map(drop).map_err(|violation| violation.to_string())
}

#[test]
fn correct_in_memory_network_passes() {
    check(Fault::None).unwrap_or_else(|violation| panic!("{violation}"));
}

#[test]
#[ignore = "slow: runs the suite for each fault"]
fn faulty_networks_violate_the_expected_rules() {
    crate::conformance::faulty::assert_violations(VIOLATIONS, check);
}
