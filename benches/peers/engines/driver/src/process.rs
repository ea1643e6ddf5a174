//! Child processes, which end with the driver.
//!
//! A signal makes every wait fail, so that the driver unwinds, kills its children and removes their
//! data. If the driver is killed instead, the nodes see their standard input close.

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::Error;

/// The time between two looks at a condition.
pub const POLL: Duration = Duration::from_millis(20);

static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

pub fn catch_signals() -> io::Result<()> {
    let catch = |signal| signal_hook::flag::register(signal, Arc::clone(&IS_INTERRUPTED)).map(drop);
    [SIGHUP, SIGINT, SIGTERM].into_iter().try_for_each(catch)
}

/// Fails once a signal has arrived.
pub fn check_signals() -> Result<(), Error> {
    if IS_INTERRUPTED.load(Relaxed) { Err("interrupted".into()) } else { Ok(()) }
}

/// A child that is killed, with its own children, when this is dropped.
pub struct Process(Child);

impl Process {
    pub fn start(command: &mut Command) -> Result<Self, Error> {
        let child = command.process_group(0).spawn();
        let program = command.get_program().display();
        Ok(Self(child.map_err(|error| format!("cannot start {program}: {error}"))?))
    }

    pub fn wait(mut self) -> Result<ExitStatus, Error> {
        loop {
            if let Some(status) = self.0.try_wait()? {
                return Ok(status);
            }
            check_signals()?;
            thread::sleep(POLL);
        }
    }

    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Returns the user and system time.
    pub fn cpu_time(&self) -> Result<Duration, Error> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.id()))?;
        let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ').skip(11).take(2);
        let ticks: u32 = fields.map(str::parse::<u32>).sum::<Result<_, _>>()?;
        Ok(Duration::from_secs(ticks.into())
            / rustix::param::clock_ticks_per_second().try_into()?)
    }

    /// Returns the largest resident memory so far.
    pub fn peak_bytes(&self) -> Result<u64, Error> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id()))?;
        let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
        Ok(kib.ok_or("a node has ended")?.parse::<u64>()? << 10)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // After the end of the child, its id may belong to another process.
        if let Ok(None) = self.0.try_wait() {
            // Ignore the errors: it has ended in between.
            let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
            let _ = self.0.wait();
        }
    }
}

/// A node program. `engines-load` describes its commands.
pub struct Node {
    pub process: Process,
    answers: Receiver<String>,
}

impl Node {
    pub fn start(command: &mut Command) -> Result<Self, Error> {
        let mut process = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let lines = BufReader::new(process.0.stdout.take().expect("piped")).lines();
        let (sender, answers) = channel();
        thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Ok(Self { process, answers })
    }

    pub fn send(&self, command: &str) -> Result<(), Error> {
        let mut input = self.process.0.stdin.as_ref().expect("piped");
        Ok(writeln!(input, "{command}").map_err(|_| "a node has ended")?)
    }

    /// Waits for the next line, which must have `N` numbers.
    pub fn answer<const N: usize>(&self, timeout: Duration) -> Result<[u64; N], Error> {
        let start = Instant::now();
        while start.elapsed() < timeout {
            check_signals()?;
            match self.answers.recv_timeout(5 * POLL) {
                Ok(line) => {
                    let numbers: Vec<_> = line.split(' ').map_while(|it| it.parse().ok()).collect();
                    return Ok(numbers.try_into().map_err(|_| format!("a node said {line:?}"))?);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err("a node has ended".into()),
            }
        }
        Err(format!("a node has not answered for {timeout:.0?}").into())
    }
}
