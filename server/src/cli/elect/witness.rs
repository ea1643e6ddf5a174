//! The witness: a process in the group of the program, which tells whether a signal has reached that too.
//!
//! | | the process group of the witness and the program | so that |
//! |---|---|---|
//! | with a terminal | that of the candidate and its caller, as under `flock` | the kernel does all job control |
//! | without one | a new one, which the witness leads | `kill 0` in the program reaches nobody else |
//!
//! The program never leads its group, so it may call `setsid`. The candidate asks with the number of a
//! signal in a line, and the witness answers with the id of its sender, or with an empty line.

use std::fs::File;
use std::io;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::signal::unix::SignalKind;
use tokio::time::{sleep, timeout};

use super::process::Process;
use super::signals::{SPREAD, listen_for};
use super::tree::Tree;
use crate::cli::Failure;

/// The name of the witness in lists of processes. `pkill kontiki` must not match it.
const NAME: &str = "elect-witness";
const ANSWER_MAX: Duration = Duration::from_millis(500);
/// The signals of Ctrl-C, Ctrl-\ and a resized window, and their sender.
const OF_TERMINALS: [Signal; 3] = [Signal::INT, Signal::QUIT, Signal::WINCH];
const KERNEL: i32 = 0;

/// The candidate's side. The witness ends when this is dropped.
pub(super) struct Witness {
    /// `None` after it has failed to answer.
    pipes: Option<(ChildStdin, Lines<BufReader<ChildStdout>>)>,
    own_group: Option<i32>,
    /// The id of the program, once it has started.
    pub program: Option<i32>,
}

/// The way of a signal that the candidate has got.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    OnlyCandidate,
    /// The program has got it too, from a shell or a service manager.
    All,
    /// The terminal has sent it. A program that has left the group has not got it.
    Terminal,
    /// The program has sent it to its own group.
    FromProgram,
}

impl Witness {
    pub(super) async fn start() -> Result<Self, Failure> {
        let failed =
            |error| Failure::new(format!("cannot start the helper process elect-witness: {error}"));
        let has_terminal = has_terminal();
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).arg("witness");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        if !has_terminal {
            command.process_group(0);
        }
        let mut child = command.spawn().map_err(failed)?;
        let pid = child.id().map(u32::cast_signed);
        let mut answers = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let is_ready = answers.next_line().await.map_err(failed)?.is_some();
        if !is_ready {
            return Err(failed(io::Error::other("it exited immediately")));
        }
        if has_terminal && getpid().is_init() {
            pid.and_then(Pid::from_raw)
                .and_then(Process::child)
                .map(stand_still_with)
                .transpose()?;
        }
        let pipes = child.stdin.take().map(|questions| (questions, answers));
        Ok(Self { pipes, own_group: pid.filter(|_| !has_terminal), program: None })
    }

    /// Returns the process group of the witness, unless it is that of the candidate.
    pub(super) fn own_group(&self) -> Option<i32> {
        self.own_group
    }

    /// Returns the way of a signal that has just arrived.
    pub(super) async fn reach(&mut self, signal: Signal, tree: &Tree) -> Reach {
        sleep(SPREAD).await;
        let answer = timeout(ANSWER_MAX, self.ask(signal)).await.ok().flatten();
        if answer.is_none() {
            self.pipes = None;
        }
        let Some(sender) = answer.and_then(|sender| sender.parse().ok()) else {
            return Reach::OnlyCandidate;
        };
        if sender == KERNEL && self.own_group.is_none() && OF_TERMINALS.contains(&signal) {
            return Reach::Terminal;
        }
        let is_sender = |process: &Process| process.pid().map(Pid::as_raw_pid) == Some(sender);
        let is_from_program =
            self.program == Some(sender) || tree.descendants().iter().any(is_sender);
        match (is_from_program, self.own_group) {
            (false, _) => Reach::All,
            (true, None) => Reach::FromProgram,
            // That was another signal, because the candidate is not in this group.
            (true, Some(_)) => Reach::OnlyCandidate,
        }
    }

    async fn ask(&mut self, signal: Signal) -> Option<String> {
        let (questions, answers) = self.pipes.as_mut()?;
        questions.write_all(format!("{}\n", signal.as_raw()).as_bytes()).await.ok()?;
        answers.next_line().await.ok()?
    }
}

pub(super) fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Blocks the only thread of the candidate while the witness is suspended. The kernel does not suspend
/// process 1, which would otherwise renew the lease of a suspended program.
fn stand_still_with(witness: Process) -> Result<(), Failure> {
    let mut child_changed = listen_for(SignalKind::child())?;
    tokio::spawn(async move {
        while let Some(facts) = witness.facts() {
            if facts.is_suspended {
                std::thread::sleep(SPREAD);
            } else {
                child_changed.recv().await;
            }
        }
    });
    Ok(())
}

/// Runs the witness.
pub(crate) fn run() -> Result<ExitCode, Failure> {
    // Ignore the error: the name is only for lists of processes.
    let _ = std::fs::write("/proc/self/comm", NAME);
    answer_questions().map(|()| ExitCode::SUCCESS).map_err(Failure::new)
}

#[cfg(target_os = "linux")]
fn answer_questions() -> io::Result<()> {
    use std::collections::BTreeMap;
    use std::io::Write;
    use std::os::fd::AsFd;
    use std::time::Instant;

    use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
    use nix::sys::signal::SigSet;
    use nix::sys::signal::Signal::{SIGTSTP, SIGTTIN, SIGTTOU};
    use nix::sys::signalfd::{SfdFlags, SignalFd};

    /// An older signal is not the one that the candidate asks for.
    const AGE_MAX: Duration = Duration::from_secs(1);

    let mut mask = SigSet::all();
    [SIGTSTP, SIGTTIN, SIGTTOU].into_iter().for_each(|signal| mask.remove(signal));
    mask.thread_block()?;
    let signals = SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK)?;
    let questions = io::stdin();
    let mut arrivals = BTreeMap::new();
    writeln!(io::stdout())?;
    loop {
        let mut sources =
            [questions.as_fd(), signals.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        poll(&mut sources, PollTimeout::NONE)?;
        while let Some(signal) = signals.read_signal()? {
            // Keep the first sender: the program may answer a signal with `kill 0`.
            arrivals.retain(|_, (_, at): &mut (u32, Instant)| at.elapsed() < AGE_MAX);
            arrivals.entry(signal.ssi_signo).or_insert((signal.ssi_pid, Instant::now()));
        }
        if sources[0].any() != Some(false) {
            let mut line = String::new();
            questions.read_line(&mut line)?;
            let Ok(signal) = line.trim().parse() else { return Ok(()) };
            let arrival = arrivals.remove(&signal).filter(|(_, at)| at.elapsed() < AGE_MAX);
            writeln!(
                io::stdout(),
                "{}",
                arrival.map(|(sender, _)| sender.to_string()).unwrap_or_default()
            )?;
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn answer_questions() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
