//! Upgrades, rollbacks and timers of an app, under all other faults.

use std::collections::HashMap;

use kontiki_driver::App;
use kontiki_driver::sessions::Context;
use kontiki_testkit::sim::{Cluster, Report, Violation};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct First {
    balances: HashMap<String, u64>,
}

#[derive(Debug, Serialize, Deserialize)]
enum FirstCommand {
    Deposit { name: String },
}

impl App for First {
    type Command = FirstCommand;
    type Response = ();

    fn apply(&mut self, _: &Context, FirstCommand::Deposit { name }: FirstCommand) {
        *self.balances.entry(name).or_default() += 1;
    }
}

/// Has new fields and a new variant, and writes names in lower case from version `FROM` on.
#[derive(Default, Serialize, Deserialize)]
struct Second<const FROM: u32> {
    balances: HashMap<String, u64>,
    #[serde(default)]
    closed: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum SecondCommand {
    Close(String),
    Deposit {
        name: String,
        #[serde(default)]
        bonus: u64,
    },
}

impl<const FROM: u32> App for Second<FROM> {
    const VERSION: u32 = 2;
    type Command = SecondCommand;
    type Response = ();

    fn apply(&mut self, context: &Context, command: SecondCommand) {
        match command {
            SecondCommand::Deposit { name, bonus } => {
                let name = if context.version() >= FROM { name.to_lowercase() } else { name };
                *self.balances.entry(name).or_default() += 1 + bonus;
            }
            SecondCommand::Close(name) => self.closed += self.balances.remove(&name).unwrap_or(0),
        }
    }
}

fn upgrade<const FROM: u32>(seed: u64) -> Result<Report, Violation> {
    let cluster = Cluster::for_upgrade(
        seed,
        First::default,
        Second::<FROM>::default,
        |dice| FirstCommand::Deposit { name: format!("Anna {}", dice.below(20)) },
        |dice| match dice.below(20) {
            0..5 => SecondCommand::Close(format!("anna {}", dice.below(20))),
            number => SecondCommand::Deposit { name: format!("Anna {number}"), bonus: number },
        },
    );
    cluster.run()
}

#[test]
fn a_versioned_change_survives_upgrades_rollbacks_and_its_activation() {
    let run =
        |seed| upgrade::<2>(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    let summaries: Vec<String> = (1..=12).map(|seed| run(seed).client_summary).collect();
    let is_complete =
        |it: &String| !it.starts_with("0 starts") && it.ends_with("which was activated");
    assert!(summaries.iter().any(is_complete), "{summaries:#?}");
}

#[test]
fn a_change_that_ignores_the_version_is_found() {
    let violation = (1..=12).find_map(|seed| upgrade::<1>(seed).err()).expect("it is found");
    assert!(violation.to_string().contains("equal state at equal index"), "{violation}");
}

#[test]
fn timers_fire() {
    /// Schedules a command that panics.
    #[derive(Default, Serialize, Deserialize)]
    struct Fuse(kontiki_driver::Timers<bool>);
    impl App for Fuse {
        type Command = bool;
        type Response = ();

        fn apply(&mut self, context: &Context, is_due: bool) {
            assert!(!is_due);
            self.0.schedule(context.time + std::time::Duration::from_secs(1), true);
        }

        fn timers(&mut self) -> Option<&mut kontiki_driver::Timers<bool>> {
            Some(&mut self.0)
        }
    }
    let violation = Cluster::for_app(1, Fuse::default, |_| false).run().expect_err("it panics");
    assert!(violation.to_string().contains("a timer: the command was rejected"), "{violation}");
}
