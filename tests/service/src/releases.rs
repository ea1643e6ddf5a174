//! The types and the code of the releases.

use std::collections::{BTreeMap, HashSet};
use std::marker::PhantomData;
use std::sync::OnceLock;

use kontiki::{App, Context};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The change of `apply` in this process.
pub(crate) static CODE: OnceLock<Code> = OnceLock::new();

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Code {
    /// Names are in lower case from this version on.
    LowerCaseFrom(u32),
    /// A deposit of 13 does not panic.
    NoPanic,
    /// A deposit of 13 ends the process.
    Abort,
    /// Each deposit pays a bonus to an account that the order of a hash set chooses.
    Careless,
}

type Balances = BTreeMap<String, u64>;

fn deposit(balances: &mut Balances, context: &Context, mut name: String, amount: u64) -> u64 {
    match CODE.get() {
        Some(Code::LowerCaseFrom(version)) if context.version() >= *version => {
            name.make_ascii_lowercase()
        }
        Some(Code::Careless) => {
            let lucky: HashSet<u64> = (0..100_000).step_by(97).collect();
            balances.extend(lucky.iter().take(3).map(|number| (format!("bonus {number}"), 1)));
        }
        Some(Code::Abort) if amount == 13 => std::process::abort(),
        _ => {}
    }
    let balance = balances.entry(name).or_default();
    *balance += amount;
    assert!(amount != 13 || CODE.get() == Some(&Code::NoPanic), "an unlucky amount");
    amount
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(crate) struct Bank<C, const VERSION: u32> {
    balances: Balances,
    #[serde(skip)]
    commands: PhantomData<fn(C)>,
}

impl<C, const VERSION: u32> Default for Bank<C, VERSION> {
    fn default() -> Self {
        Self { balances: Balances::new(), commands: PhantomData }
    }
}

impl<C, const VERSION: u32> Bank<C, VERSION> {
    pub(crate) fn with_money() -> Self {
        Self { balances: [("anna".to_owned(), 100)].into(), commands: PhantomData }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Deposits {
    Deposit { name: String, amount: u64 },
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Withdrawals {
    Deposit {
        name: String,
        amount: u64,
    },
    /// The release forgets to declare the version of this one.
    Withdraw {
        name: String,
        amount: u64,
    },
    Close(String),
    /// Returns the replicated clock in milliseconds.
    Time,
}

pub(crate) trait Commands: Serialize + DeserializeOwned + 'static {
    fn run(self, balances: &mut Balances, context: &Context) -> u64;

    fn version(&self) -> u32 {
        1
    }
}

impl Commands for Deposits {
    fn run(self, balances: &mut Balances, context: &Context) -> u64 {
        let Self::Deposit { name, amount } = self;
        deposit(balances, context, name, amount)
    }
}

impl Commands for Withdrawals {
    fn run(self, balances: &mut Balances, context: &Context) -> u64 {
        match self {
            Self::Deposit { name, amount } => deposit(balances, context, name, amount),
            Self::Withdraw { name, amount } => {
                *balances.entry(name).or_default() -= amount;
                amount
            }
            Self::Close(name) => balances.remove(&name).unwrap_or_default(),
            Self::Time => context.time.as_millis() as u64,
        }
    }

    fn version(&self) -> u32 {
        if matches!(self, Self::Close(_) | Self::Time) { 2 } else { 1 }
    }
}

impl<C: Commands, const VERSION: u32> App for Bank<C, VERSION> {
    const VERSION: u32 = VERSION;
    type Command = C;
    type Response = u64;

    fn apply(&mut self, context: &Context, command: C) -> u64 {
        command.run(&mut self.balances, context)
    }

    fn version_of(command: &C) -> u32 {
        command.version()
    }
}

/// A release with new fields in the command and in the state, and no new version.
#[derive(Serialize, Deserialize)]
pub(crate) struct Memos {
    balances: Balances,
    #[serde(default)]
    memos: Vec<String>,
    #[serde(default = "limit")]
    limit: u64,
}

fn limit() -> u64 {
    1000
}

impl Default for Memos {
    fn default() -> Self {
        Self { balances: Balances::new(), memos: Vec::new(), limit: limit() }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum DepositsWithMemos {
    Deposit {
        name: String,
        amount: u64,
        #[serde(default)]
        memo: Option<String>,
    },
}

impl App for Memos {
    type Command = DepositsWithMemos;
    type Response = u64;

    fn apply(&mut self, context: &Context, command: DepositsWithMemos) -> u64 {
        let DepositsWithMemos::Deposit { name, amount, memo } = command;
        self.memos.extend(memo);
        deposit(&mut self.balances, context, name, amount)
    }
}
