//! Times each feature through each interface, beside the plain `execute` on the leader with the same bytes and callers.
//!
//!   cargo bench --bench width [-- WORD…]
//!
//! The words select the rows that have all of them, such as `Follower Lists`. Each row starts a new group, whose three
//! members share this process with the callers. It has the rate as a share of the plain `execute`, and the CPU time
//! of the process for each operation.

mod groups;
mod service;

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use kontiki::Error;
use kontiki::outbox::relay;
use kontiki_benchkit::process_cpu_time;
use tokio::task::JoinSet;

use groups::{Group, Interface, Via};
use service::{Command, LAST, Sink};

const WARM_TIME: Duration = Duration::from_millis(200);
const MEASURED_TIME: Duration = Duration::from_millis(600);
/// The size of a text, and the number of callers.
const LOADS: [(usize, usize); 5] =
    [(16, 1), (16, 256), (16, 20_000), (4 << 10, 64), (1_000_000, 4)];
const LIST_COMMANDS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Feature {
    Execute,
    Keys,
    /// A list stands for four callers.
    Lists,
    /// One stream stands for all callers.
    Stream,
    Read,
    Query,
    /// A command, and a `wait_for` that sees it.
    WaitFor,
    /// A command that schedules a timer. The time ends when all of them have fired.
    Timers,
    Outbox,
    Tables,
    /// The plain `execute`, while one backup follows another.
    Backups,
}

#[derive(Clone, Copy)]
struct Figures {
    per_second: f64,
    cpu_time: Duration,
    failures: u64,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    use Feature::{
        Backups, Execute, Keys, Lists, Outbox, Query, Read, Stream, Tables, Timers, WaitFor,
    };
    let words = Vec::from_iter(std::env::args().skip(1).filter(|word| !word.starts_with('-')));
    let of_leader = [Keys, Lists, Stream, Read, Query, WaitFor, Timers, Outbox, Tables, Backups]
        .map(|feature| (Via::Leader, feature));
    let others = [Via::Follower, Via::Caller, Via::Host, Via::Remote, Via::Tls].into_iter();
    let others =
        others.flat_map(|via| [Execute, Keys, Lists, Stream, Query].map(|feature| (via, feature)));

    let heads = LOADS.map(|(bytes, callers)| format!("{bytes} bytes, {callers} callers"));
    println!("| | {} |\n|---|{}", heads.join(" | "), "--:|".repeat(LOADS.len()));
    let plain = measure_row(Via::Leader, Execute).await?;
    let cells = plain.iter().map(|own| describe(&format!("{:.0}/s", own.per_second), own));
    println!("| Leader Execute | {} |", Vec::from_iter(cells).join(" | "));
    for (via, feature) in of_leader.into_iter().chain(others) {
        let name = format!("{via:?} {feature:?}");
        if !words.iter().all(|word| name.contains(word)) {
            continue;
        }
        let row = measure_row(via, feature).await?;
        let share = |(own, plain): (&Figures, &Figures)| {
            describe(&format!("{:.2}", own.per_second / plain.per_second), own)
        };
        println!("| {name} | {} |", Vec::from_iter(row.iter().zip(&plain).map(share)).join(" | "));
    }
    Ok(())
}

fn describe(rate: &str, figures: &Figures) -> String {
    let failures =
        if figures.failures > 0 { format!(", {} fail", figures.failures) } else { String::new() };
    format!("{rate}, {:.1} µs{failures}", figures.cpu_time.as_secs_f64() * 1e6)
}

async fn measure_row(via: Via, feature: Feature) -> Result<Vec<Figures>, Error> {
    let dir = tempfile::tempdir()?;
    let group = Group::start(via, feature == Feature::Tables, dir.path()).await?;
    let mut beside = JoinSet::new();
    let leader = group.leader.clone();
    let backup = dir.path().join("backup");
    beside.spawn(async move {
        match feature {
            Feature::Outbox => _ = relay(leader, Sink::default()).await,
            Feature::Backups => while leader.backup(&backup).await.is_ok() {},
            _ => {}
        }
    });
    let mut row = Vec::new();
    for load in LOADS {
        row.push(measure(&group, feature, load).await?);
    }
    beside.shutdown().await;
    group.stop().await;
    Ok(row)
}

async fn measure(
    group: &Group,
    feature: Feature,
    (bytes, callers): (usize, usize),
) -> Result<Figures, Error> {
    let text = String::from_iter((0..bytes).map(|at| char::from(b'a' + (at * at % 26) as u8)));
    group.leader.execute(Command::Put(text.clone())).await?;
    let tasks = match feature {
        Feature::Stream => 1,
        Feature::Lists => callers.div_ceil(LIST_COMMANDS),
        _ => callers,
    };
    let mut figures = None;
    for (round, time) in [WARM_TIME, MEASURED_TIME].into_iter().enumerate() {
        let count = group.leader.read(|notes| notes.count).await?;
        let began = Instant::now();
        let cpu_before = process_cpu_time();
        let caller = |task| {
            repeat(
                group.interface.clone(),
                feature,
                text.clone(),
                [callers, round, task],
                began + time,
            )
        };
        let tallies = JoinSet::from_iter((0..tasks).map(caller)).join_all().await;
        let [done, failures] = [0, 1].map(|at| tallies.iter().map(|tally| tally[at]).sum::<u64>());
        if feature == Feature::Timers {
            group.leader.wait_for(|notes| notes.count >= count + done).await?;
        }
        let per_second = done as f64 / began.elapsed().as_secs_f64();
        let cpu_time = (process_cpu_time() - cpu_before).div_f64(done.max(1) as f64);
        figures = Some(Figures { per_second, cpu_time, failures });
    }
    Ok(figures.expect("it has two rounds"))
}

/// Calls until the end. Returns the numbers of the operations that have succeeded, and that have failed.
async fn repeat(
    interface: Interface,
    feature: Feature,
    text: String,
    caller: [usize; 3],
    end: Instant,
) -> [u64; 2] {
    let put = || Command::Put(text.clone());
    let mut tally = [0, 0];
    let mut count = |is_done: bool| tally[usize::from(!is_done)] += 1;
    // A node and a remote have the same methods, but no common trait.
    macro_rules! call {
        ($to:expr, $number:expr) => {
            match feature {
                Feature::Keys => count(
                    $to.execute_with_key(format!("{caller:?}{}", $number), put()).await.is_ok(),
                ),
                Feature::Lists => {
                    let outcomes = $to.execute_many([(); LIST_COMMANDS].map(|()| put())).await;
                    outcomes.iter().for_each(|outcome| count(outcome.is_ok()));
                }
                Feature::Stream => {
                    let commands =
                        stream::iter(std::iter::from_fn(|| (Instant::now() < end).then(put)));
                    let mut outcomes = $to.execute_stream(commands);
                    while let Some(outcome) = outcomes.next().await {
                        count(outcome.is_ok());
                    }
                }
                Feature::Query => count($to.query(LAST, ()).await.is_ok()),
                Feature::Timers => {
                    count($to.execute(Command::Schedule(text.clone())).await.is_ok())
                }
                Feature::Outbox => {
                    count(matches!($to.execute(Command::Publish(text.clone())).await, Ok(Some(_))))
                }
                Feature::Tables => count($to.execute(Command::Insert(text.clone())).await.is_ok()),
                _ => count($to.execute(put()).await.is_ok()),
            }
        };
    }
    for number in (0_u64..).take_while(|_| Instant::now() < end) {
        match (&interface, feature) {
            (Interface::Node(node), Feature::Read) => {
                count(node.read(|notes| notes.last.clone()).await.is_ok())
            }
            (Interface::Node(node), Feature::WaitFor) => {
                let own = node.execute(put()).await.ok().flatten();
                count(
                    own.is_some() && node.wait_for(|notes| Some(notes.count) >= own).await.is_ok(),
                );
            }
            (Interface::Node(node), _) => call!(node, number),
            (Interface::Remote(remote), _) => call!(remote, number),
        }
    }
    tally
}
