//! A bank in two releases, each with bugs that can be switched on.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kontiki_driver::sessions::Context;
use kontiki_driver::{App, Timers};
use kontiki_testkit::simulation::{Dice, Simulation};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub enum Bug {
    #[default]
    None,
    /// The last deposit of a term is taken back in the next one.
    LostUpdate,
    /// A deposit notes the time of day in seconds.
    Clock,
    /// The same, but the value does not look like a time.
    HiddenClock,
    /// A fee is charged to the first account in the order of the map.
    MapOrder,
    /// The number of a receipt comes from a field that snapshots miss.
    Skipped,
    /// A withdrawal of more than the balance panics.
    Overdraft,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Bank {
    bug: Bug,
    pub balances: HashMap<String, u64>,
    /// The term, the account and the amount of the last deposit.
    last: (u64, String, u64),
    stamp: u64,
    #[serde(skip)]
    receipts: u64,
    timers: Timers<Command>,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Command {
    Deposit {
        name: String,
        amount: u64,
    },
    Withdraw {
        name: String,
        amount: u64,
    },
    Fee,
    /// Deposits one unit after this many seconds.
    Promise(String, u64),
}

pub fn deposit(name: &str, amount: u64) -> Command {
    Command::Deposit { name: name.into(), amount }
}

pub fn commands(dice: &mut Dice) -> Command {
    let (name, amount) = (dice.pick(&["Anna", "Ben", "Carl"]).into(), dice.below(100) + 1);
    match dice.below(20) {
        0 => Command::Fee,
        1 => Command::Promise(name, amount % 3),
        2..7 => Command::Withdraw { name, amount },
        _ => Command::Deposit { name, amount },
    }
}

impl App for Bank {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, context: &Context, command: Command) -> u64 {
        let now_s = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |it| it.as_secs());
        match command {
            Command::Deposit { name, amount } => {
                let (term, last_name, last_amount) =
                    std::mem::replace(&mut self.last, (context.term.0, name.clone(), amount));
                match self.bug {
                    Bug::LostUpdate if term != context.term.0 => {
                        self.withdraw(&last_name, last_amount)
                    }
                    Bug::Clock => self.stamp = now_s(),
                    Bug::HiddenClock => self.stamp = now_s() % 1000,
                    Bug::Skipped => {
                        self.receipts += 1;
                        self.stamp = self.receipts;
                    }
                    _ => {}
                }
                let balance = self.balances.entry(name).or_default();
                *balance += amount;
                return *balance;
            }
            Command::Withdraw { name, amount } => {
                let balance = self.balances.get(&name).copied().unwrap_or(0);
                assert!(self.bug != Bug::Overdraft || amount <= balance, "{name} is overdrawn");
                self.withdraw(&name, amount);
            }
            Command::Fee => {
                let mut names = self.balances.keys().cloned();
                let name = if self.bug == Bug::MapOrder { names.next() } else { names.min() };
                self.withdraw(&name.unwrap_or_default(), 1);
            }
            Command::Promise(name, after_s) => {
                self.timers
                    .schedule(context.time + Duration::from_secs(after_s), deposit(&name, 1));
            }
        }
        0
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

impl Bank {
    pub fn with(bug: Bug) -> Self {
        Self { bug, ..Self::default() }
    }

    fn withdraw(&mut self, name: &str, amount: u64) {
        if let Some(balance) = self.balances.get_mut(name) {
            *balance = balance.saturating_sub(amount);
        }
    }
}

pub fn bank_with(bug: Bug) -> Simulation<Bank> {
    Simulation::new(move || Bank::with(bug))
}

pub fn bank() -> Simulation<Bank> {
    bank_with(Bug::None)
}

/// A service that only counts, in releases that change it in several ways.
pub mod tally {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub struct First {
        counts: HashMap<String, u64>,
    }

    impl App for First {
        type Command = String;
        type Response = ();

        fn apply(&mut self, _: &Context, name: String) {
            *self.counts.entry(name).or_default() += 1;
        }
    }

    /// Writes names in lower case from version `FROM` on.
    #[derive(Default, Serialize, Deserialize)]
    pub struct Second<const FROM: u32> {
        pub counts: HashMap<String, u64>,
        #[serde(default)]
        pub lowered: u64,
    }

    impl<const FROM: u32> App for Second<FROM> {
        const VERSION: u32 = 2;
        type Command = String;
        type Response = ();

        fn apply(&mut self, context: &Context, mut name: String) {
            if context.version() >= FROM {
                name = name.to_lowercase();
                self.lowered += 1;
            }
            *self.counts.entry(name).or_default() += 1;
        }

        fn version_of(name: &String) -> u32 {
            if name.is_empty() { 2 } else { 1 }
        }
    }

    /// Renames the field without an alias, so that an old snapshot gives an empty one.
    #[derive(Default, Serialize, Deserialize)]
    pub struct Renamed {
        #[serde(default)]
        totals: HashMap<String, u64>,
    }

    impl App for Renamed {
        const VERSION: u32 = 2;
        type Command = String;
        type Response = ();

        fn apply(&mut self, _: &Context, name: String) {
            *self.totals.entry(name).or_default() += 1;
        }
    }

    /// Has a new command, `None`, and does not say that it needs version 2.
    #[derive(Default, Serialize, Deserialize)]
    pub struct Unversioned {
        counts: HashMap<String, u64>,
    }

    impl App for Unversioned {
        const VERSION: u32 = 2;
        type Command = Option<String>;
        type Response = ();

        fn apply(&mut self, _: &Context, name: Option<String>) {
            match name {
                Some(name) => *self.counts.entry(name).or_default() += 1,
                None => self.counts.clear(),
            }
        }
    }

    pub fn unversioned() -> Simulation<Unversioned> {
        Simulation::new(Unversioned::default)
    }

    pub fn first() -> Simulation<First> {
        Simulation::new(First::default)
    }

    pub fn second<const FROM: u32>() -> Simulation<Second<FROM>> {
        Simulation::new(Second::default)
    }

    pub fn renamed() -> Simulation<Renamed> {
        Simulation::new(Renamed::default)
    }

    pub fn names(dice: &mut Dice) -> String {
        dice.pick(&["Anna", "Ben \"#\""]).into()
    }
}
