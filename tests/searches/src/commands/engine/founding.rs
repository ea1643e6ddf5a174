//! The ways in which a cluster begins: it is founded, restored, imported or recovered.

use std::mem;
use std::path::Path;

use kontiki::GroupId;
use kontiki::membership::Change;
use kontiki::tables::Import;
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::checks::{Ledger, Traces};
use super::cluster::{Cluster, EVERYWHERE, Group, retry};
use super::plan::{Beginning, Need, SECOND};
use super::service::{KEYS, Lists, attempt};

const SAVED: &str = "/saved";

impl Cluster {
    pub(super) async fn found(&self) {
        let plan = &self.plan;
        self.world.network().set_buffer_bytes(plan.socket_bytes);
        self.facts().deployment.listed = plan.founders;
        let created = Group { founders: Vec::new(), is_created: true };
        self.facts().groups.insert(GroupId::ROOT, created.clone());
        if plan.has_group_everywhere {
            self.facts().groups.insert(EVERYWHERE, created);
        }
        (0..plan.founders).for_each(|_| self.install(&self.new_machine(), plan.version));
        let founders = self.world.machines();
        if plan.beginning == Beginning::Staggered {
            for machine in &founders {
                drop(machine.start());
                sleep(10 * SECOND).await;
            }
        }
        self.finish_beginning().await;
        for _ in 0..if plan.has(Need::Placed) { 6 } else { 3 } {
            self.create(&self.any_machine()).await;
        }
        match plan.beginning {
            Beginning::Founded | Beginning::Staggered => {}
            Beginning::Restored => {
                self.recover().await;
                let backup = retry(async || self.back_up(&founders[0]).await).await;
                self.restore(backup).await;
            }
            Beginning::Imported => {
                let state = self.first_state::<1>(GroupId::ROOT);
                let importing = founders[0].spawn(async { Import::begin(SAVED, state)?.finish() });
                importing.await.expect("it runs").expect("there is no fault");
                self.restore(read_file(&founders[0], SAVED).expect("it is durable")).await;
            }
            Beginning::Recovered if founders.len() == 1 => {} // It has no majority to lose.
            Beginning::Recovered => self.recover_from(&founders[0]).await,
        }
        if plan.has(Need::Placed) {
            for _ in plan.founders..self.pick([4, 5]) {
                self.add_machine().await;
            }
        }
        self.recover().await;
    }

    /// Returns a backup of all groups.
    pub(super) async fn back_up(&self, machine: &Machine) -> Result<Vec<u8>, String> {
        if self.plan.has(Need::Hosts) {
            attempt!(machine, |server| server.host().backup(SAVED).await)?;
        } else {
            attempt!(machine, |server| server.root.backup(SAVED).await)?;
        }
        Ok(read_file(machine, SAVED).expect("a backup is durable"))
    }

    /// Lets all machines found a new cluster from a backup, and cuts their power meanwhile. Returns the
    /// ledger of the old cluster.
    pub(super) async fn restore(&self, backup: Vec<u8>) -> Ledger {
        let machines = self.world.machines();
        machines.iter().for_each(Machine::lose_disk);
        self.end_cluster();
        self.facts().deployment.backup = Some(backup);
        let mut old = mem::take(&mut self.facts().ledger);
        old.check();
        for machine in machines.iter().filter(|_| self.chance(500)) {
            machine.disk().cut_after(self.below(150));
            drop(machine.start().await);
            machine.cut_power();
        }
        self.finish_beginning().await;
        for group in self.groups() {
            for key in KEYS {
                let remote = self.outside::<Lists<2>>(group);
                let query = async || {
                    remote.query(Lists::LIST, key).await.map_err(|error| error.to_string())
                };
                let list = retry(query).await;
                self.facts().ledger.inherit(group, key, list);
            }
        }
        old
    }

    /// Lets one founder survive alone, and adds the others again.
    pub(super) async fn recover_from(&self, survivor: &Machine) {
        let mut others = self.world.machines();
        others.retain(|other| other.id() != survivor.id());
        others.iter().for_each(Machine::lose_disk);
        survivor.kill();
        // Excuse: restored clock.
        self.facts().ledger.forget_clocks();
        self.end_cluster();
        self.facts().deployment.survivor = Some(survivor.id());
        survivor.start().await.expect("there is no fault");
        for machine in &others {
            if !self.plan.has(Need::AutoJoin) {
                self.change(Change::AddVoter(self.as_member(machine))).await;
            }
            machine.start().await.expect("there is no fault");
        }
        self.finish_beginning().await;
    }

    pub(super) fn end_cluster(&self) {
        let mut facts = self.facts();
        facts.traces = Traces::default();
        facts.deployment.has_begun = false;
        facts.deployment.omits_backup = false;
        facts.deployment.survivor = None;
        facts.deployment.listed = self.world.machines().len();
    }

    pub(super) async fn finish_beginning(&self) {
        self.complete_root().await;
        self.facts().deployment.has_begun = true;
        self.connect_caller(&self.any_machine()).await;
    }
}

pub(super) fn read_file(machine: &Machine, path: &str) -> Option<Vec<u8>> {
    let mut files = machine.disk().files().into_iter();
    files.find(|(name, _)| name == Path::new(path)).map(|(_, bytes)| bytes)
}
