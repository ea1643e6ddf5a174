//! The name service of a world. The machine with the id 3 always has the name `machine3`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::time::Duration;

use tokio::time::sleep;

use super::Network;

pub(super) const NAME_PREFIX: &str = "machine";

#[derive(Default)]
pub(super) struct Names {
    machines: BTreeMap<String, u64>,
    pub(super) delay: Duration,
}

/// Names.
impl Network {
    /// Lets a further name lead to this machine from now on. Open connections stay.
    pub fn set_name(&self, name: &str, machine: u64) {
        self.timeline.note(format_args!("the name {name} leads to machine {machine}"));
        self.state_of([machine]).names.machines.insert(name.to_owned(), machine);
    }

    /// Lets the look-ups of a name from [`set_name`](Self::set_name) fail.
    pub fn remove_name(&self, name: &str) {
        self.timeline.note(format_args!("the name {name} leads nowhere"));
        self.state().names.machines.remove(name);
    }

    /// Sets the time of each look-up, until the network is healed.
    pub fn delay_names(&self, delay: Duration) {
        self.timeline.note(format_args!("look-ups take {delay:?}"));
        self.state().names.delay = delay;
    }

    /// Returns the machine's own name for a further one. Other hosts stay as they are.
    pub(super) async fn resolve(&self, name: &str) -> io::Result<String> {
        let delay = self.state().names.delay;
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let machine = self.state().names.machines.get(name).copied();
        Ok(machine.map_or_else(|| name.to_owned(), |id| format!("{NAME_PREFIX}{id}")))
    }
}

pub(super) fn machine_of(host: &str) -> io::Result<u64> {
    host.strip_prefix(NAME_PREFIX).and_then(|id| id.parse().ok()).ok_or_else(|| {
        let reason = format!("the world has no machine named {host:?}; use Machine::address");
        io::Error::new(ErrorKind::NotFound, reason)
    })
}
