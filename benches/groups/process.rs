//! The host processes of the benchmarks `groups`, `placement` and `tables`.

#![allow(dead_code)] // Each benchmark uses a part.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use kontiki::{Builder, Node};

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A host, which executes one line at a time.
pub struct Process {
    pub child: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

pub struct Usage {
    pub cpu: Duration,
    pub written: u64,
    /// In KiB.
    pub resident: u64,
    pub peak_resident: u64,
    pub threads: u64,
    pub descriptors: usize,
}

impl Process {
    pub fn start(id: u64, dir: &Path) -> Result<Self, Failure> {
        Self::start_with(&[], id, dir)
    }

    pub fn start_with(flags: &[&str], id: u64, dir: &Path) -> Result<Self, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(flags);
        command.args(["--host", &id.to_string(), &std::process::id().to_string()]).arg(dir);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = BufReader::new(child.stdout.take().ok_or("no pipe")?).lines();
        Ok(Self { child, answers })
    }

    pub fn ask(&mut self, line: &str) -> Result<u64, Failure> {
        writeln!(self.child.stdin.as_ref().ok_or("no pipe")?, "{line}")?;
        Ok(self.answers.next().ok_or_else(|| format!("a host has failed at {line:?}"))??.parse()?)
    }

    pub fn signal(&self, name: &str) -> Result<(), Failure> {
        Command::new("sh").arg("-c").arg(format!("kill -{name} {}", self.child.id())).status()?;
        Ok(())
    }

    pub fn usage(&self) -> Result<Usage, Failure> {
        let process = Path::new("/proc").join(self.child.id().to_string());
        let number = |file: &str, key: &str| -> Result<u64, Failure> {
            let text = std::fs::read_to_string(process.join(file))?;
            let value =
                text.lines().find_map(|line| line.strip_prefix(key)).ok_or("no such line")?;
            Ok(value.split_whitespace().next().ok_or("no value")?.parse()?)
        };
        let stat = std::fs::read_to_string(process.join("stat"))?;
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        let ticks: u64 =
            fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
        Ok(Usage {
            cpu: Duration::from_millis(10 * ticks),
            written: number("io", "write_bytes:")?,
            resident: number("status", "VmRSS:")?,
            peak_resident: number("status", "VmHWM:")?,
            threads: number("status", "Threads:")?,
            descriptors: process.join("fd").read_dir()?.count(),
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Ignore the errors: the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns an address that only the benchmark in the process `parent` uses.
pub fn address(id: u64, parent: u32) -> String {
    let [.., high, low] = parent.to_be_bytes();
    format!("127.80.{high}.{low}:700{id}")
}

/// Returns the settings of one of three hosts.
pub fn builder(id: u64, parent: u32, dir: &Path) -> Builder {
    Node::builder(id)
        .members([1, 2, 3].map(|id| (id, address(id, parent))))
        .data_dir(dir.join(id.to_string()))
        .call_timeout(Duration::from_secs(60))
}

/// Answers each line of the benchmark, which is a name and numbers, with a number.
pub async fn answer(
    execute: impl AsyncFn(&str, &[u64]) -> Result<u64, Failure>,
) -> Result<(), Failure> {
    for line in std::io::stdin().lines() {
        let line = line?;
        let mut words = line.split(' ');
        let name = words.next().unwrap_or_default();
        let numbers = words.map(str::parse).collect::<Result<Vec<u64>, _>>()?;
        let answer = tokio::time::timeout(Duration::from_secs(1800), execute(name, &numbers));
        println!("{}", answer.await??);
    }
    Ok(())
}
