//! `kontiki-bench catch-up`: measures only the catch-up of a new member, in much less time and disk
//! space than [`scale`](super).
//!
//! A single node is filled with transactions. A second one then joins as a learner, so that clients
//! can write meanwhile. It has caught up when it has a key that was written after it joined.

use std::iter::once;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use kontiki_server::cli::{Align, Failure, Table};
use serde::Serialize;

use super::steady::{Phase, SteadyLoad, until_idle};
use super::{LOGS_BYTES, failed, gigabytes, quota, until_read};
use crate::comparison::{self, ComparisonArgs, Outcome, Running};
use crate::fill::{fill, fill_in_transactions};
use crate::load::Mix;
use crate::positive;
use crate::requests::Requests;
use crate::system::Setup;
use crate::wire::{Access, Connection};

/// Writes per second during the catch-up.
const RATE: u32 = 100;

#[derive(Args)]
pub(crate) struct CatchUpArgs {
    #[command(flatten)]
    comparison: ComparisonArgs,
    /// Size of all values in gigabytes; with less than 1, the member may get the log instead of a
    /// snapshot
    #[arg(long = "gigabytes", value_name = "GB", default_value = "8", value_parser = gigabytes)]
    bytes: u64,
    /// Size of each value in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 4000, value_parser = positive)]
    value_size: usize,
}

/// The result for one system.
#[derive(Debug, Serialize)]
struct Measured {
    version: String,
    keys: u64,
    fill_s: f64,
    catch_up: Phase,
}

pub(crate) fn run(args: &CatchUpArgs) -> Result<ExitCode, Failure> {
    // Two copies, which are up to a quarter larger than the values.
    args.comparison.require_space((args.bytes / 2 * 5).saturating_add(LOGS_BYTES))?;
    let setup = || Setup { nodes: 1, flags: vec![quota(args.bytes)], ..args.comparison.setup() };
    comparison::run_with(&args.comparison, &[setup()], async |running: &mut Running| {
        measure(running, setup(), args).await
    })
}

async fn measure(
    running: &mut Running,
    setup: Setup,
    args: &CatchUpArgs,
) -> Result<Measured, Failure> {
    let Running { kind, system, endpoints } = running;
    let keys = (args.bytes / args.value_size as u64).max(1);
    let leader = Connection::open(&endpoints[0], &Access::default()).await.map_err(failed)?;
    let connections = vec![leader];
    eprintln!("{kind:?}: writing {keys} keys");
    let started = Instant::now();
    fill_in_transactions(&connections, 0..keys, args.value_size).await?;
    let fill_s = started.elapsed().as_secs_f64();
    eprintln!("{kind:?}: filled in {fill_s:.0} s");
    until_idle(system).await;
    rustix::fs::sync();

    let learner = system.add_learner(setup).await?;
    let catch_up = async {
        fill(&connections, once(keys), args.value_size).await?;
        until_read(&learner, keys, true).await
    };
    let mut load = SteadyLoad {
        connections: connections.clone(),
        requests: Requests::new(0, Mix::puts(), keys, args.value_size),
        rate: RATE,
        duration_min: Duration::ZERO,
        usual: None,
    };
    let catch_up = load.during("catch-up of a new member", system, catch_up).await?;
    Ok(Measured { version: system.version(), keys, fill_s, catch_up })
}

impl Outcome for Measured {
    fn table(results: &[Self]) -> Table {
        let versions = results.iter().map(|result| (&*result.version, Align::Right));
        let mut table = Table::new(once(("", Align::Left)).chain(versions));
        let mut row = |name: &str, cell: fn(&Self) -> String| {
            table.row(once(name.to_owned()).chain(results.iter().map(cell)));
        };
        row("writing all values, s", |it| format!("{:.0}", it.fill_s));
        row("catch-up of a new member, s", |it| format!("{:.1}", it.catch_up.seconds));
        row("puts meanwhile: p50 / p99 / slowest, ms", |it| it.catch_up.puts.to_string());
        table
    }

    /// Slow or failed writes are a result. A member that does not catch up ends the program.
    fn has_passed(&self) -> bool {
        true
    }
}
