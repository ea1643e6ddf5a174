//! The start-up code that `docs/embed/start.md` gives for each kind of deployment. The tests in
//! `tests/service` run it as processes.

use std::time::Duration;

use kontiki::{Builder, JoinAs, Node, Secret};

pub fn fixed_machine(id: u64, addresses: &[&str], secret: &Secret) -> Builder {
    Node::builder(id).members((1..).zip(addresses.iter().copied())).rejoin().secret(secret)
}

pub fn pod(ordinal: u64, address_of: impl Fn(u64) -> String, secret: &Secret) -> Builder {
    Node::builder(ordinal + 1)
        .members((0..3).map(|founder| (founder + 1, address_of(founder))))
        .address(address_of(ordinal))
        .auto_join(JoinAs::Voter)
        .rejoin()
        .return_after_removal()
        .secret(secret)
}

pub fn instance(id: u64, own: &str, others: &[&str], founds: bool, secret: &Secret) -> Builder {
    let builder = Node::builder(id)
        .address(own)
        .auto_join(JoinAs::Voter)
        .rejoin()
        .replace_silent_voters(Duration::from_secs(60))
        .secret(secret);
    if founds {
        builder.members([(id, own)])
    } else {
        builder.join(others.iter().copied()).never_found()
    }
}
