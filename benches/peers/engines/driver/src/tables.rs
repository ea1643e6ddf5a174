//! The results as Markdown tables, exactly as `docs/internals/performance.md` holds them.

use std::fmt;

use crate::plan::{Call, PEAK_CALLERS, Setup, Workload};
use crate::results::{Figure, P50, P99, Results, THROUGHPUT, grouped, number};
use crate::systems::System;
use crate::systems::System::{
    Aeron, Cached, Dragonboat, Earlier, EarlierMany, EarlierStream, EarlierTables, Execute,
    Hashicorp, Jraft, Limit, Many, Openraft, OpenraftLinger, Prefetch, Propose, Standby, Stream,
    Tables,
};

const CPU: Figure = |sample| sample.cpu_micros;
const COLUMNS: [System; 14] = [
    Execute,
    Many,
    Stream,
    Earlier,
    EarlierMany,
    EarlierStream,
    Propose,
    Dragonboat,
    Hashicorp,
    Jraft,
    Aeron,
    Openraft,
    OpenraftLinger,
    Limit,
];

pub struct Table {
    /// The first cell names the table: it is how the table is found in the page.
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

/// Returns the tables that the page does not take from a default run.
pub fn details(results: &Results) -> [Table; 5] {
    [cpu, overload, rows, updates, accounts].map(|table| table(results).without_empty_columns())
}

/// Returns the tables of the page. Those whose workloads have not run are empty.
pub fn tables(results: &Results) -> [Table; 3] {
    [throughput, latency, arrangements].map(|table| table(results).without_empty_columns())
}

fn throughput(results: &Results) -> Table {
    grid(results, "calls per second", &COLUMNS, is_ordinary, THROUGHPUT)
}

fn latency(results: &Results) -> Table {
    let systems = [
        Execute,
        Earlier,
        Propose,
        Dragonboat,
        Hashicorp,
        Jraft,
        Aeron,
        Openraft,
        OpenraftLinger,
        Limit,
    ];
    let mut table = Table::new("p50 / p99 of a call, µs", &systems, &[]);
    for workload in
        results.workloads(|it| is_ordinary(it) && it.callers == 1 || it.setup == Setup::Rate)
    {
        let cell = |system| match results.median(workload, system, P50) {
            Some(p50) => format!("{} / {}", number(p50), results.cell(workload, system, P99)),
            None => results.cell(workload, system, P50),
        };
        table.row(label(workload), systems.map(cell));
    }
    table
}

fn cpu(results: &Results) -> Table {
    grid(results, "CPU time for a call, µs", &COLUMNS, is_ordinary, CPU)
}

fn arrangements(results: &Results) -> Table {
    let systems = [Execute, Earlier, Propose, Dragonboat, Openraft];
    let is_other = |it: &Workload| {
        !matches!(it.setup, Setup::Disk | Setup::Slow | Setup::Rate)
            && !it.setup.has_structs()
            && it.setup.state_size().is_none()
    };
    grid(results, "other arrangements, calls per second", &systems, is_other, THROUGHPUT)
}

fn rows(results: &Results) -> Table {
    let has_rows = |it: &Workload| matches!(it.setup, Setup::Rows(_));
    grid(
        results,
        "random writes per second",
        &[Tables, Cached, EarlierTables, Execute, Earlier, Dragonboat],
        has_rows,
        THROUGHPUT,
    )
}

fn updates(results: &Results) -> Table {
    let systems = [Prefetch, Tables, EarlierTables, Dragonboat];
    let figures = [("calls per second", THROUGHPUT), ("CPU time for a call, µs", CPU)];
    list(results, "rows that are read and written", &systems, |it| it.setup.has_updates(), &figures)
}

fn accounts(results: &Results) -> Table {
    let figures: [(&str, Figure); 7] = [
        ("calls per second", THROUGHPUT),
        ("CPU time for a call, µs", CPU),
        ("failed per second", |sample| sample.failures_per_second),
        ("p99, ms", |sample| sample.p99_micros / 1e3),
        ("slowest call, ms", |sample| sample.slowest_micros / 1e3),
        ("memory, MB", |sample| sample.peak_megabytes),
        ("snapshots", |sample| sample.snapshots),
    ];
    let systems = [Execute, Standby, Earlier, Dragonboat, Hashicorp];
    list(results, "accounts", &systems, |it| it.setup.has_accounts(), &figures)
}

/// Returns several figures for each system and workload, each in its own row.
fn list(
    results: &Results,
    name: &str,
    systems: &[System],
    filter: fn(&Workload) -> bool,
    figures: &[(&str, Figure)],
) -> Table {
    let mut table = Table::new(name, systems, &[]);
    for workload in results.workloads(filter) {
        for &(name, figure) in figures {
            let cells = systems.iter().map(|system| results.cell(workload, *system, figure));
            table.row(format!("{}: {name}", label(workload)), cells);
        }
    }
    table
}

/// Returns one figure for each system and workload.
fn grid(
    results: &Results,
    name: &str,
    systems: &[System],
    filter: fn(&Workload) -> bool,
    figure: Figure,
) -> Table {
    let mut table = Table::new(name, systems, &[]);
    for workload in results.workloads(filter) {
        table.row(label(workload), systems.iter().map(|it| results.cell(workload, *it, figure)));
    }
    table
}

fn overload(results: &Results) -> Table {
    let titles = [
        "callers",
        "calls per second",
        "of its peak",
        "refused per second",
        "memory, MB",
        "leader",
    ];
    let mut table = Table::new("overload", &[], &titles);
    let mut workloads = results.workloads(|it| it.is_overload());
    if !workloads.is_empty() {
        workloads.insert(Workload {
            setup: Setup::Disk,
            call: Call::Write(16),
            callers: PEAK_CALLERS,
        });
    }
    for system in [Execute, Earlier, Propose, Dragonboat, Hashicorp, Openraft] {
        let median = |workload: &Workload| results.median(*workload, system, THROUGHPUT);
        let peak = workloads.iter().filter_map(median).reduce(f64::max);
        for &workload in workloads.iter().filter(|it| !results.rounds(**it, system).is_empty()) {
            let share = median(&workload).zip(peak).map(|(calls, peak)| 100.0 * calls / peak);
            let rounds = results.rounds(workload, system);
            let leader = match rounds.iter().flatten().filter(|it| it.has_new_term).count() {
                0 if median(&workload).is_none() => "–".into(),
                0 => "stayed".into(),
                changes => format!("changed in {changes} of {}", rounds.len()),
            };
            let cells = [
                grouped(workload.callers),
                results.cell(workload, system, THROUGHPUT),
                share.filter(|it| it.is_finite()).map_or("–".into(), |it| format!("{it:.0} %")),
                results.cell(workload, system, |it| it.failures_per_second),
                results.cell(workload, system, |it| it.peak_megabytes),
                leader,
            ];
            table.row(title(system), cells);
        }
    }
    table
}

/// Returns whether a workload belongs to the first tables.
fn is_ordinary(workload: &Workload) -> bool {
    let setup = workload.setup;
    (matches!(setup, Setup::Disk | Setup::Slow) || setup.has_structs()) && !workload.is_overload()
}

fn label(workload: Workload) -> String {
    let count =
        |count, noun| format!("{} {noun}{}", grouped(count), if count == 1 { "" } else { "s" });
    let work = match (workload.setup, workload.call) {
        (Setup::Groups(groups), _) => count(groups, "group"),
        (Setup::Orders, _) => "orders".into(),
        (Setup::Documents, _) => "documents".into(),
        (Setup::Rows(rows) | Setup::Updates(rows) | Setup::SlowReads(rows), _) => {
            count(rows, "row")
        }
        (Setup::Accounts(keys) | Setup::Arrivals(keys) | Setup::Single(keys), _) => {
            count(keys, "key")
        }
        (_, Call::Write(bytes)) => count(bytes, "byte"),
        (_, Call::Read) => "reads".into(),
    };
    let callers = count(workload.callers, "caller");
    match workload.setup {
        Setup::Disk
        | Setup::Orders
        | Setup::Documents
        | Setup::Groups(_)
        | Setup::Rows(_)
        | Setup::Updates(_)
        | Setup::Accounts(_) => {
            format!("{work}, {callers}")
        }
        Setup::SlowReads(_) => format!("{work}, {callers}, reads of 0.5 ms"),
        Setup::Single(_) => format!("{work}, {callers}, one node"),
        Setup::Slow => format!("{work}, {callers}, syncs of 10 ms"),
        Setup::Rate | Setup::Arrivals(_) => {
            format!("{work}, {} per second", grouped(workload.callers))
        }
        Setup::Follower => format!("{work}, {callers} on a follower"),
        Setup::Remote => format!("{work}, {callers} through `remote`"),
        Setup::Outside => format!("{work}, {callers} outside"),
        Setup::Memory => format!("{work}, {callers}, in memory"),
    }
}

fn title(system: System) -> String {
    match system {
        Earlier => "earlier `execute`".into(),
        EarlierMany => "earlier `execute_many`".into(),
        EarlierStream => "earlier `execute_stream`".into(),
        EarlierTables => "earlier `Tables`".into(),
        _ if system.is_kontiki() => format!("`{}`", system.name()),
        _ => system.name().into(),
    }
}

impl Table {
    fn new(name: &str, systems: &[System], others: &[&str]) -> Self {
        let mut header = vec![name.to_owned()];
        header.extend(systems.iter().copied().map(title));
        header.extend(others.iter().map(|&it| it.to_owned()));
        Self { header, rows: Vec::new() }
    }

    fn row(&mut self, label: String, cells: impl IntoIterator<Item = String>) {
        self.rows.push([label].into_iter().chain(cells).collect());
    }

    /// Removes the columns of the systems that have run none of the table's workloads.
    fn without_empty_columns(mut self) -> Self {
        for column in (1..self.header.len()).rev() {
            if self.rows.iter().all(|row| row[column] == "–") {
                for row in self.rows.iter_mut().chain([&mut self.header]) {
                    row.remove(column);
                }
            }
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns `page` with this table in place of the one that has the same name.
    pub fn replace_in(&self, page: &str) -> Result<String, String> {
        let beginning = format!("\n\n| {} |", self.header[0]);
        let start = page.find(&beginning).ok_or_else(|| {
            format!("the page has no table that begins with {:?}", beginning.trim_start())
        })?;
        let (before, rest) = page.split_at(start + 2);
        let after = rest.find("\n\n").map_or("", |end| &rest[end + 1..]);
        Ok(format!("{before}{self}{after}"))
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| {} |", self.header.join(" | "))?;
        writeln!(f, "|---|{}", "--:|".repeat(self.header.len() - 1))?;
        self.rows.iter().try_for_each(|row| writeln!(f, "| {} |", row.join(" | ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Sample;

    /// Returns results with these calls per second in each round. A negative number is a failed run.
    fn results(runs: &[(&str, System, &[f64])]) -> Results {
        let mut results = Results::default();
        for &(workload, system, rounds) in runs {
            let workload = Workload::parse_set(workload).expect("valid")[0];
            for &calls_per_second in rounds {
                let has_new_term = calls_per_second == 0.0;
                let sample = Sample { calls_per_second, has_new_term, ..Sample::default() };
                results.add(workload, system, (calls_per_second >= 0.0).then_some(sample));
            }
        }
        results
    }

    #[test]
    fn cells_are_medians_unless_a_run_has_failed() {
        let results = results(&[
            ("disk/16/64", Execute, &[9000.0, 1000.0, 6000.0]),
            ("disk/16/64", Earlier, &[3000.0]),
            ("disk/16/64", Propose, &[8000.0, -1.0, 8000.0]),
            ("disk/16/64", Dragonboat, &[1000.0, 3000.0]),
            ("disk/16/64", Hashicorp, &[2400.0]),
        ]);
        let [table, ..] = tables(&results);
        let systems =
            ["`execute`", "earlier `execute`", "`propose`", "dragonboat", "hashicorp/raft"];
        assert_eq!(table.header[1..], systems);
        let row = ["16 bytes, 64 callers", "6,000", "3,000", "failed", "2,000", "2,400"];
        assert_eq!(table.rows, [row]);
    }

    #[test]
    fn only_systems_that_have_run_get_a_column() {
        let results = results(&[("disk/16/1", Execute, &[900.0]), ("disk/16/64", Aeron, &[-1.0])]);
        let [table, ..] = tables(&results);
        assert_eq!(table.header, ["calls per second", "`execute`", "Aeron"]);
        let rows = [["16 bytes, 1 caller", "900", "–"], ["16 bytes, 64 callers", "–", "failed"]];
        assert_eq!(table.rows, rows);
    }

    #[test]
    fn overload_is_compared_with_the_peak_of_the_same_system() {
        let results = results(&[
            ("disk/16/1024", Execute, &[800.0]),
            ("disk/16/10240", Execute, &[0.0, 600.0, 700.0]),
            ("disk/16/10240", Hashicorp, &[900.0]),
        ]);
        let rows = [
            ["`execute`", "1,024", "800", "100 %", "0", "0", "stayed"],
            ["`execute`", "10,240", "600", "75 %", "0", "0", "changed in 1 of 3"],
            ["hashicorp/raft", "10,240", "900", "100 %", "0", "0", "stayed"],
        ];
        assert_eq!(overload(&results).rows, rows);
    }

    #[test]
    fn a_table_replaces_only_its_namesake() {
        let table = Table::new("b", &[Limit], &[]);
        let page = "text\n\n| a | b |\n\n| b | old |\n| 1 | 2 |\n\nend\n";
        let new = "text\n\n| a | b |\n\n| b | limit |\n|---|--:|\n\nend\n";
        assert_eq!(table.replace_in(page).as_deref(), Ok(new));
        assert!(table.replace_in("text\n").is_err());
    }
}
