//! The search for one mutation, and its table: a line for each mutation, a column for each harness.

use std::collections::BTreeMap;
use std::panic;
use std::process::ExitCode;
use std::thread;

use kontiki_searches::hunt::Found;
use kontiki_searches::mutations;

use super::searchers::{SEARCHERS, Searcher};
use super::{Arguments, NONE};

/// The harnesses of a smoke run take turns, so that one which cannot find a mutation does not use up
/// its budget before the next begins. These are the thousandths of each budget at which the turns end.
const TURNS: &[u64] = &[2, 8, 25, 75, 250, 1000];

pub(super) fn print_heading(arguments: &Arguments) {
    print!("{:<31}", "found after seeds, or states");
    searchers(arguments).for_each(|searcher| print!(" {:>6}", searcher.name));
    println!();
}

fn searchers(arguments: &Arguments) -> impl Iterator<Item = &'static Searcher> {
    let is_asked = |name: &str| {
        arguments.harness.is_empty() || arguments.harness.iter().any(|other| other == name)
    };
    SEARCHERS.iter().filter(move |searcher| is_asked(searcher.name))
}

/// Searches for the mutation that is switched on, and prints a line. Succeeds if the harnesses find
/// it, or if they find nothing where there is none. The line ends with the broken rule, or else with
/// the description of the mutation.
pub(super) fn run(mutation: &str, arguments: &Arguments) -> ExitCode {
    panic::set_hook(Box::new(|_| {})); // The panics that end a search are printed in the table.
    let mut edits = mutations::all();
    edits.retain(|edit| edit.name == mutation);
    let is_useful =
        |searcher: &&Searcher| mutation == NONE || edits.iter().any(|edit| searcher.reaches(edit));
    let useful: Vec<_> = searchers(arguments).filter(is_useful).collect();
    let turns = match (arguments.smoke, mutation) {
        (false, _) => &[1000],
        // Longer runs of each harness show that nothing is found without a mutation.
        (true, NONE) => &[100],
        (true, _) => TURNS,
    };
    let finds = search(&useful, turns, arguments);

    print!("{mutation:<31}");
    let is_complete = finds.is_empty() || !arguments.smoke;
    for searcher in searchers(arguments) {
        let cell = match finds.get(searcher.name) {
            Some(found) => (found.seed + 1).to_string(),
            None if is_complete && is_useful(&searcher) => "-".to_owned(),
            None => String::new(),
        };
        print!(" {cell:>width$}", width = searcher.name.len().max(6));
    }
    let first = useful.iter().find_map(|searcher| finds.get(searcher.name));
    let words = first.and_then(|found| found.words.lines().next());
    let words = words.or(edits.first().map(|edit| edit.breaks)).unwrap_or_default();
    println!("  {}", words.chars().take(70).collect::<String>());
    if first.is_some() == (mutation != NONE) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the find of each harness, by its name. A smoke run ends at the first find.
fn search(
    searchers: &[&Searcher],
    turns: &[u64],
    arguments: &Arguments,
) -> BTreeMap<&'static str, Found> {
    let jobs = arguments
        .jobs
        .unwrap_or_else(|| thread::available_parallelism().map_or(1, |count| count.get() as u64));
    let mut finds = BTreeMap::new();
    let mut start = 0;
    for &end in turns {
        for searcher in searchers {
            let budget = searcher.budget(arguments);
            let share = |thousandths| budget.saturating_mul(thousandths).div_ceil(1000);
            if let Some(found) = searcher.search(share(start)..share(end), jobs) {
                finds.insert(searcher.name, found);
                if arguments.smoke {
                    return finds;
                }
            }
        }
        start = end;
    }
    finds
}
