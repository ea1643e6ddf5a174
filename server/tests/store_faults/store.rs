//! Searches on a store alone. A child process works on it and reports what it reads.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use kontiki_harness::Process;
use kontiki_server::store::{Failure, Options, Store, StoreReader};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use rustix::io::Errno;
use tempfile::TempDir;

use crate::calls::{Fault, Trace};
use crate::files::{Damage, Image};
use crate::workload::{self, BATCHES, batch, batches_of, digest, index_after, options};
use crate::{Verdict, check_message, directory, search};

/// The store restores a snapshot instead of applying these batches.
const RESTORES: [u64; 3] = [7, 8, 12];
/// The store is defragmented after these batches.
const DEFRAGMENTS: [u64; 2] = [5, 17];

/// Errors and kills damage nothing: the store opens afterwards, with all that was durable.
#[test]
fn failed_calls() {
    let bench = Bench::new();
    let trace = bench.trace(BATCHES);
    search("store::failed_calls", 10, |random| {
        let faults = [(); 2].map(|()| Fault::random(random, &trace));
        bench.survives(&faults).map_err(|wrong| format!("{faults:?}: {wrong}"))
    });
}

#[test]
fn damaged_files() {
    let bench = Bench::new();
    let ends = [4, 6, 11, 14, 16, 21];
    let images = ends.map(|end| {
        bench.run(end, |_| {}).expect("no fault");
        Image::of(&bench.store)
    });
    search("store::damaged_files", 90, |random| {
        let newest = random.random_range(1..images.len());
        bench.clear();
        images[newest].write(&bench.store);
        if random.random_ratio(1, 5) {
            return bench.damage_while_running(random.random());
        }
        let damage = Damage::inflict(random, &bench.store, &images[..newest]);
        bench.notices(&damage, ends[newest]).map_err(|wrong| format!("{damage:?}: {wrong}"))
    });
}

#[test]
fn a_restore_that_failed_once_survives_restarts() {
    let bench = Bench::new();
    bench.run(RESTORES[0], |_| {}).expect("no fault");
    let before = Image::of(&bench.store);
    let calls = bench.trace(RESTORES[0] + 1).needing_space();
    for at in (1..6).map(|sixth| calls * sixth / 6) {
        bench.clear();
        before.write(&bench.store);
        let fault = Fault { at, count: 1, error: Some(Errno::NOSPC), ..Fault::default() };
        let end = RESTORES[0] + 1;
        bench.run(end, |child| fault.inject(child, &bench.disk)).expect("right");
        for _ in 0..2 {
            let report = bench.run(end, |_| {}).expect("right");
            assert_eq!(report.refusal, None, "{fault:?}");
            assert!(report.opened_at >= Some(RESTORES[0]), "{fault:?}: {report:?}");
        }
    }
}

#[test]
fn new_directories_are_synced_in_their_parents() {
    assert_eq!(Bench::new().trace(RESTORES[0] + 1).unsynced_directories(), Vec::<&Path>::new());
}

/// The files of a search, and the right digests.
struct Bench {
    dir: TempDir,
    /// The directory in which calls fail.
    disk: PathBuf,
    store: PathBuf,
    digests: Vec<u32>,
}

/// The output of a child. States are numbers of batches.
#[derive(Debug, Default)]
struct Report {
    opened_at: Option<u64>,
    durable: u64,
    refusal: Option<String>,
    is_killed: bool,
}

impl Bench {
    fn new() -> Self {
        let dir = directory();
        let (disk, digests) = (dir.path().join("disk"), workload::reference(dir.path()));
        fs::create_dir(&disk).expect("created");
        Self { store: disk.join("store"), disk, digests, dir }
    }

    fn clear(&self) {
        fs::remove_dir_all(&self.disk).expect("removed");
        fs::create_dir(&self.disk).expect("created");
    }

    /// Returns the calls with which the store reaches `end` batches.
    fn trace(&self, end: u64) -> Trace {
        let file = self.dir.path().join("trace");
        self.run(end, |child| Trace::record(child, &self.disk, &file)).expect("no fault");
        Trace::read(&file)
    }

    /// Runs the workload with each fault in turn, completes it, and opens the store once more.
    fn survives(&self, faults: &[Fault]) -> Verdict {
        self.clear();
        let (mut durable, mut outcome) = (0, "unaffected");
        for fault in faults.iter().map(Some).chain([None, None]) {
            let inject = |child: &mut _| fault.iter().for_each(|it| it.inject(child, &self.disk));
            let report = self.run(BATCHES, inject)?;
            if report.opened_at.is_some_and(|opened_at| opened_at < durable) {
                return Err(format!("{durable} batches were durable: {report:?}"));
            }
            durable = durable.max(report.durable);
            match report.refusal {
                Some(message) if fault.is_none() || message.contains("damaged") => {
                    return Err(format!("a good store is refused: {message}"));
                }
                Some(message) => {
                    check_message(&message, &self.disk.display().to_string())?;
                    outcome = "stopped, then right";
                }
                None if report.is_killed => outcome = "killed, then right",
                None => {}
            }
        }
        Ok(outcome)
    }

    fn notices(&self, damage: &Damage, durable: u64) -> Verdict {
        let before = Image::of(&self.store);
        let report = self.run(durable + 1, |_| {})?;
        match (report.refusal, report.opened_at) {
            (None, Some(opened_at)) if opened_at == durable => Ok("right"),
            (None, _) => Err(format!("{durable} batches were durable, not {:?}", report.opened_at)),
            // A merge knows only the table.
            (Some(message), Some(_)) => {
                let table = self
                    .store
                    .join(damage.path.parent().and_then(Path::parent).unwrap_or(&damage.path));
                check_message(&message, &table.display().to_string()).map(|()| "stopped")
            }
            (Some(_), None) if Image::of(&self.store) != before => {
                Err("the store was refused, but changed".to_owned())
            }
            (Some(message), None) => {
                check_message(&message, &damage.named(&self.store)).map(|()| "refused")
            }
        }
    }

    fn damage_while_running(&self, seed: u64) -> Verdict {
        let damage = |child: &mut Command| _ = child.env("STORE_DAMAGE", seed.to_string());
        let reports = [self.run(BATCHES, damage)?, self.run(BATCHES, |_| {})?];
        let mut outcome = "right";
        for message in reports.into_iter().filter_map(|report| report.refusal) {
            check_message(&message, &self.store.display().to_string())?;
            outcome = "refused";
        }
        Ok(outcome)
    }

    /// Lets a child work until the store has `end` batches. Fails if it hangs or reads wrong data.
    fn run(&self, end: u64, prepare: impl FnOnce(&mut Command)) -> Result<Report, String> {
        let output = self.dir.path().join("output");
        let file = File::create(&output).expect("created");
        let mut command = Command::new(std::env::current_exe().expect("this test"));
        command.args(["--exact", "store::child", "--nocapture"]);
        command.env("STORE_BENCH", self.dir.path()).env("STORE_END", end.to_string());
        command.stderr(file.try_clone().expect("cloned")).stdout(file);
        prepare(&mut command);
        let status = Process::spawn(&mut command).wait().ok_or("the store hangs")?;
        let output = fs::read_to_string(output).expect("read");
        let signal = std::os::unix::process::ExitStatusExt::signal(&status);
        let mut report = Report { is_killed: signal == Some(9), ..Report::default() };
        if !status.success() && !report.is_killed {
            return Err(format!("the store ends with {status}: {output}"));
        }
        let number = |text: &str| text.parse::<u64>().expect("a number");
        // A kill can interrupt the last line.
        for line in output.lines().filter_map(|line| line.split_once("> ")?.1.strip_suffix(" <")) {
            match line.split_once(' ').expect("a report") {
                ("opened", batches) => report.opened_at = Some(number(batches)),
                ("durable", batches) => report.durable = number(batches),
                ("refused", message) => report.refusal = Some(message.to_owned()),
                (batches, seen) => {
                    if u64::from(self.digests[number(batches) as usize]) != number(seen) {
                        return Err(format!("wrong data after {batches} batches"));
                    }
                }
            }
        }
        Ok(report)
    }
}

/// The child process of the searches. Does nothing as a test.
#[test]
fn child() {
    let Some(dir) = std::env::var_os("STORE_BENCH") else { return };
    let end = std::env::var("STORE_END").expect("set").parse().expect("a number");
    if let Err(error) = work(Path::new(&dir), end) {
        println!("> refused {error} <");
    }
}

fn work(dir: &Path, end: u64) -> Result<(), Failure> {
    let path = dir.join("disk/store");
    // A restore writes several runs.
    let (mut store, reader) = Store::open(&path, &Options { flush_bytes: 8 << 10, ..options() })?;
    println!("> opened {} <", batches_of(&store));
    if let Ok(seed) = std::env::var("STORE_DAMAGE") {
        let mut random = Pcg64Mcg::seed_from_u64(seed.parse().expect("a number"));
        Damage::inflict(&mut random, &path, &[]);
    }
    report_state(&store, &reader)?;
    for number in batches_of(&store)..end {
        if RESTORES.contains(&number) {
            let mut snapshot = File::open(dir.join((number + 1).to_string())).expect("a snapshot");
            store.restore(index_after(number + 1), &mut snapshot)?;
        } else {
            store.apply(&batch(number), &mut Vec::new())?;
            store.flush()?;
        }
        println!("> durable {} <", number + 1);
        // The store continues after a failed defragmentation, or fails in the next step.
        if DEFRAGMENTS.contains(&number) && reader.defragment().is_err() || number + 1 == end {
            report_state(&store, &reader)?;
        }
    }
    Ok(())
}

fn report_state(store: &Store, reader: &StoreReader) -> Result<(), Failure> {
    println!("> {} {} <", batches_of(store), digest(reader)?);
    Ok(())
}
