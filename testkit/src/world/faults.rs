//! Random faults from which a group must recover without an operator, and without any loss.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Machine, World};
use crate::Dice;
use crate::disk::{self, Operation};

/// A kind of fault for [`World::faults`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// A machine is isolated, or a link is cut in one or both directions.
    Partition,
    /// A link delays its bytes by up to 300 ms.
    Delay,
    /// The connections between two machines break.
    Reset,
    /// Connections break, and only one end notices.
    HalfOpen,
    /// A service shuts down.
    Shutdown,
    /// A process is killed.
    Kill,
    /// One machine loses its power, perhaps within a write, or all machines do.
    PowerCut,
    /// A process is suspended.
    Freeze,
    /// A disk is slow, or stalls.
    SlowDisk,
    /// An operation of a disk fails.
    DiskError,
    /// A disk is full.
    FullDisk,
    /// A machine restarts with a clock that is up to 1 % fast or slow.
    ClockDrift,
    /// A link carries only 1 to 10 Mbit/s.
    SlowLink,
    /// Each look-up of a name takes up to a second.
    SlowNames,
    /// Among three or more machines, one has a wall clock that jumps by seconds or by days, in either direction.
    WrongClock,
}

impl Fault {
    /// All kinds.
    pub const ALL: &[Self] = &[
        Self::Partition,
        Self::Delay,
        Self::Reset,
        Self::HalfOpen,
        Self::Shutdown,
        Self::Kill,
        Self::PowerCut,
        Self::Freeze,
        Self::SlowDisk,
        Self::DiskError,
        Self::FullDisk,
        Self::ClockDrift,
        Self::SlowLink,
        Self::SlowNames,
        Self::WrongClock,
    ];
}

impl World {
    /// Causes random faults of these kinds for some time, about one each second, and ends some of them
    /// in between. Others last until [`heal`](Self::heal) or [`settle`](Self::settle).
    pub async fn faults(&self, kinds: &[Fault], duration: Duration) {
        let mut dice = self.dice();
        let faults = async {
            loop {
                sleep(Duration::from_millis(1 + dice.below(1000))).await;
                let machines = self.machines();
                if machines.is_empty() || kinds.is_empty() {
                    continue;
                }
                if dice.chance(500) {
                    self.cause(dice.pick(kinds), &machines, &mut dice);
                } else {
                    self.end_some(&machines, &mut dice);
                }
            }
        };
        drop(timeout(duration, faults).await);
    }

    fn end_some(&self, machines: &[Machine], dice: &mut Dice) {
        if dice.chance(500) {
            self.network().heal();
        }
        for machine in machines.iter().filter(|_| dice.chance(600)) {
            machine.heal();
            drop(machine.start());
        }
    }

    fn cause(&self, fault: Fault, machines: &[Machine], dice: &mut Dice) {
        let count = machines.len() as u64;
        let at = dice.below(count);
        let machine = machines[at as usize].clone();
        let one = machine.id();
        let other = machines[((at + 1 + dice.below(count - 1)) % count) as usize].id();
        let network = self.network();
        match fault {
            Fault::Partition => match dice.below(4) {
                0 => network.cut(one, other),
                1 => network.cut_one_way(one, other),
                _ => network.isolate(one),
            },
            Fault::Delay => network.delay(one, other, Duration::from_millis(dice.below(300))),
            Fault::SlowLink => network.throttle(one, other, 125_000 * (1 + dice.below(10))),
            Fault::SlowNames => network.delay_names(Duration::from_millis(dice.below(1000))),
            Fault::Reset => network.reset(one, other),
            Fault::HalfOpen => network.leave_half_open(one, other),
            Fault::Shutdown => drop(self.spawn(async move { machine.stop().await })),
            Fault::Kill => machine.kill(),
            Fault::PowerCut => match dice.below(8) {
                0 => machines.iter().for_each(Machine::cut_power),
                1..4 => machine.cut_power(),
                _ => {
                    machine.note("will lose its power within a write");
                    machine.disk().cut_after(dice.below(6));
                    cut_power_soon(&machine);
                }
            },
            Fault::Freeze => machine.freeze(),
            Fault::SlowDisk => {
                machine.delay_disk(Duration::from_millis(dice.pick(&[20, 200, 60_000])))
            }
            Fault::DiskError => {
                let operation = dice.pick(&[
                    Operation::Write,
                    Operation::Sync,
                    Operation::Create,
                    Operation::Rename,
                ]);
                machine.note(format_args!("has a disk whose next {operation:?} fails"));
                machine.disk().inject(operation, 1, disk::Fault::Error(disk::Fault::IO));
            }
            Fault::FullDisk => {
                machine.note("has a full disk");
                machine.disk().limit_growth(Some(0));
            }
            Fault::WrongClock if count < 3 => {}
            Fault::WrongClock => {
                self.shared.wrong_clocks.lock().clear();
                machine.shift_time_of_day(
                    dice.pick(&[-1, 1]) * dice.pick(&[3_000, 600_000, 864_000_000]),
                );
            }
            Fault::ClockDrift => {
                machine.set_clock_error(dice.pick(&[-10_000, -100, 100, 10_000]));
                machine.kill();
                drop(machine.start());
            }
        }
    }
}

/// Cuts the power before a node whose disk has failed can stop by itself.
fn cut_power_soon(machine: &Machine) {
    let doomed = machine.clone();
    machine.spawn(async move {
        sleep(Duration::from_millis(90)).await;
        doomed.cut_power();
    });
}
