//! The process that the user starts: it campaigns, renews the lease, and directs the watchdog.

use std::time::Duration;

use kontiki_client::concurrency::clock::BootInstant;
use kontiki_client::concurrency::{AcquireError, Election, Fence, Session, SessionError};
use kontiki_client::{Client, ClientError};
use rustix::process::Signal;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::holders::Holders;
use super::link::{Ending, Link, Order, Report};
use super::lock::LockOptions;
use super::process::Process;
use super::signals::{self, SPREAD, STOPS, Signals};
use super::tree::{self, Tree};
use super::witness::{Reach, Witness};
use super::{ElectArgs, Mode, Timing};
use crate::cli::Failure;
use crate::cli::failure::print_warning;
use crate::output;

/// The exit code of `lock` after the loss of the lock: `EX_TEMPFAIL` of sysexits(3).
const LOST: u8 = 75;
/// The pause between two attempts while the store does not answer.
const PAUSE: Duration = Duration::from_millis(200);
/// The longest time for which a signal waits for the id of the program, which may be its sender.
const START_MAX: Duration = Duration::from_millis(500);
/// The time for revoking the lease of a lost session, which is about to expire anyway.
const REVOKE_LOST_MAX: Duration = Duration::from_millis(500);

pub(super) struct Candidate {
    mode: Mode,
    client: Client,
    timing: Timing,
    args: ElectArgs,
    options: LockOptions,
    started_at: Instant,
    signals: Signals,
    has_seen_ctrl_c: bool,
    holders: Holders,
    tree: Tree,
}

/// The end of a candidate.
pub(super) enum Exit {
    Code(u8),
    /// The candidate dies of SIGINT.
    Interrupted,
}

impl Candidate {
    pub(super) fn new(
        mode: Mode,
        client: Client,
        timing: Timing,
        args: ElectArgs,
        options: LockOptions,
    ) -> Result<Self, Failure> {
        let tree = Tree::adopt()?;
        tree::reap_in_background()?;
        let signals = Signals::listen()?;
        let holders = Holders::follow(client.clone(), args.name.clone());
        let started_at = Instant::now();
        let has_seen_ctrl_c = false;
        Ok(Self {
            mode,
            client,
            timing,
            args,
            options,
            started_at,
            signals,
            has_seen_ctrl_c,
            holders,
            tree,
        })
    }

    /// Campaigns until the program has ended by itself or a signal arrives.
    pub(super) async fn run(mut self) -> Result<Exit, Failure> {
        // The first attempt is not repeated, so that wrong endpoints and certificates are noticed.
        let first = Session::open(&self.client, self.timing.session());
        let mut opened = self.signals.or_stop(first).await;
        while let Some(session) = opened {
            let session = session.map_err(|error| match error {
                SessionError::Store(error) => error.into(),
                error => Failure::usage(error),
            })?;
            if let Some(outcome) = self.campaign(&session).await.transpose() {
                release(&session).await;
                return outcome;
            }
            let replaced = self.signals.or_stop(async {
                tokio::select! {
                    session = replace(&session, self.timing) => Ok(session),
                    code = self.options.give_up(&self.args.name, &session, self.started_at) => Err(code),
                }
            });
            opened = match replaced.await.transpose() {
                Ok(session) => session,
                Err(code) => return code.map(Exit::Code),
            };
        }
        Ok(self.exit_of_stop())
    }

    /// Waits for the leadership, and runs the program. Returns `None` to campaign again. No process of
    /// the program is left when this method returns.
    async fn campaign(&mut self, session: &Session) -> Result<Option<Exit>, Failure> {
        let name = self.args.name.clone();
        let election = Election::new(session, &name);
        let elected = self.signals.or_stop(async {
            // The helpers start first, so that the handover does not wait for them.
            let witness = Witness::start().await.map_err(Err)?;
            let link = Link::to_watchdog(self.timing.grace, &self.args.command, &witness).await;
            let link = link.map_err(Err)?;
            tokio::select! {
                leadership = election.campaign(self.args.value(self.mode)) => Ok((link, witness, leadership)),
                code = self.options.give_up(&name, session, self.started_at) => Err(code),
            }
        });
        let elected = match elected.await.transpose() {
            Ok(elected) => elected,
            Err(code) => return code.map(|code| Some(Exit::Code(code))),
        };
        let (link, mut witness, leadership) = match elected {
            None => return Ok(Some(self.exit_of_stop())),
            Some((link, witness, Ok(leadership))) => (link, witness, leadership),
            Some((.., Err(AcquireError::Refused(error)))) => return Err(error.into()),
            Some((.., Err(AcquireError::Lost(_) | AcquireError::Removed))) => {
                print_warning(format!("lost the place in the queue of {name}; joining it again"));
                return Ok(None);
            }
        };
        let acquired_at = Instant::now();
        if self.mode == Mode::Elect {
            output::print(format!("elected to lead {name}, with token {}", leadership.token()));
        }
        let ending = self.lead(session, leadership.fence(), link, &mut witness).await;
        if let Ending::Exited(_) | Ending::Signalled(_) = ending {
            match self.options.prolong(session, leadership.fence(), acquired_at).await {
                // Otherwise dropping the leadership would delete the key. The session's lease has none left.
                Ok(true) => drop(session.close().await),
                Ok(false) => {}
                Err(error) => print_warning(format!("cannot keep {name} for --hold: {error}")),
            }
        }
        // The next candidate need not wait for a late signal to this one.
        drop(leadership);
        self.exit(ending, &mut witness).await
    }

    /// Lets the watchdog run the program, and returns when all of its processes have ended.
    async fn lead(
        &mut self,
        session: &Session,
        fence: &Fence,
        mut link: Link,
        witness: &mut Witness,
    ) -> Ending {
        let cause = match self.direct(session, fence, &mut link, witness).await {
            Ok(reported) => return reported,
            Err(cause) => cause,
        };
        self.tree.kill().await;
        // The watchdog may have finished at the last moment.
        while let Some(report) = link.receive().await {
            if let Report::Ended(ending) = report {
                return ending;
            }
        }
        cause
    }

    /// Passes deadlines and requests to the watchdog until it reports the end of the program.
    /// Returns an error with the cause if the program must be killed at once.
    async fn direct(
        &mut self,
        session: &Session,
        fence: &Fence,
        link: &mut Link,
        witness: &mut Witness,
    ) -> Result<Ending, Ending> {
        let Ok(mut deadline) = session.deadline_after(BootInstant::from_micros(0)).await else {
            return Ok(Ending::NotStarted);
        };
        let patience = self.timing.reserve() / 2;
        let mut stop_at = None;
        let mut is_lost = false;
        let mut order = Some(Order::start(fence, deadline));
        let started_by = Instant::now() + START_MAX;
        loop {
            if let Some(order) = order.take() {
                let sent = timeout(patience, link.send(&order)).await;
                sent.ok().flatten().ok_or(Ending::WatchdogFailed)?;
            }
            let term_at = stop_at.map_or(deadline, |at| deadline.min(at));
            let overdue = term_at + self.timing.grace + patience;
            tokio::select! {
                biased;
                report = link.receive() => match report.ok_or(Ending::WatchdogFailed)? {
                    Report::Started { pid } => witness.program = Some(pid),
                    Report::Ended(ending) => return Ok(ending),
                },
                // Another candidate may lead already, so there is no time for SIGTERM.
                () = self.holders.replaced(fence.token()) => return Err(Ending::Removed),
                renewed = session.deadline_after(deadline), if !is_lost => match renewed {
                    Ok(later) => {
                        deadline = later;
                        order = Some(Order::Extend { deadline_us: later.as_micros() });
                    }
                    Err(_) if BootInstant::now() < deadline => return Err(Ending::Removed),
                    Err(_) => is_lost = true,
                },
                () = sleep(overdue.remaining()) => return Err(match stop_at {
                    Some(_) => Ending::Signalled(Signal::KILL.as_raw()),
                    None => Ending::Expired,
                }),
                // The only branch that can be ready without end comes last.
                signal = async {
                    if witness.program.is_none() {
                        sleep_until(started_by).await;
                    }
                    self.signals.next().await
                } => {
                    let pass =
                        |signal: Signal| Order::Pass { signal: signal.as_raw(), reached_group: None };
                    order = match witness.reach(signal, &self.tree).await {
                        _ if signal == Signal::TSTP => {
                            link.send(&pass(signal)).await;
                            signals::suspend();
                            Some(pass(Signal::CONT))
                        }
                        // The program decides what a key means: Ctrl-C only cancels a query of `psql`.
                        Reach::Terminal => {
                            self.has_seen_ctrl_c |= signal == Signal::INT;
                            let reached_group = Process::own().facts().map(|own| own.group);
                            Some(Order::Pass { signal: signal.as_raw(), reached_group })
                        }
                        reach if STOPS.contains(&signal) && reach != Reach::FromProgram && stop_at.is_none() => {
                            self.signals.note(signal);
                            stop_at = Some(BootInstant::now() + self.timing.grace);
                            Some(Order::Stop { is_signalled: reach == Reach::All })
                        }
                        Reach::OnlyCandidate if !STOPS.contains(&signal) => Some(pass(signal)),
                        _ => None,
                    };
                }
            }
        }
    }

    /// Returns what follows from the end of the program, or `None` to campaign again.
    async fn exit(
        &mut self,
        ending: Ending,
        witness: &mut Witness,
    ) -> Result<Option<Exit>, Failure> {
        let cause = match ending {
            Ending::Exited(code) => return Ok(Some(Exit::Code(code))),
            Ending::Signalled(signal) => {
                return Ok(Some(self.exit_of_signal(signal, witness).await));
            }
            Ending::NotStarted => return Ok(None),
            Ending::CannotStart(error) => return Err(error.into()),
            Ending::WatchdogFailed => {
                return Err(Failure::new("the watchdog has failed, so the program was killed"));
            }
            Ending::Expired => "the lease was not renewed in time",
            Ending::Removed => "its lease or its key was removed from the store",
        };
        let lost = format!("lost {}, because {cause}; the program was stopped", self.args.name);
        match self.mode {
            Mode::Elect => print_warning(lost),
            Mode::Lock => return Err(Failure::new(lost).with_code(LOST)),
        }
        self.await_late_stop(witness).await;
        Ok(None)
    }

    /// Returns what follows from a signal that has ended the program.
    async fn exit_of_signal(&mut self, signal: i32, witness: &mut Witness) -> Exit {
        let is_stop = STOPS.map(Signal::as_raw).contains(&signal);
        if self.has_seen_ctrl_c && signal == Signal::INT.as_raw() {
            return Exit::Interrupted;
        }
        if is_stop {
            self.await_late_stop(witness).await;
        }
        match self.signals.stop() {
            Some(Signal::INT) => Exit::Interrupted,
            Some(_) if is_stop && self.mode == Mode::Elect => Exit::Code(0),
            Some(_) | None => Exit::Code(code_of_signal(signal)),
        }
    }

    /// Waits briefly for a request to stop, which may have reached the program first.
    async fn await_late_stop(&mut self, witness: &mut Witness) {
        let end = Instant::now() + SPREAD;
        while self.signals.stop().is_none()
            && Instant::now() < end
            && let Ok(signal) = timeout_at(end, self.signals.next()).await
        {
            if witness.reach(signal, &self.tree).await != Reach::FromProgram {
                self.signals.note(signal);
            }
        }
    }

    /// Returns what follows from a signal that arrived while the program was not running.
    fn exit_of_stop(&self) -> Exit {
        match (self.mode, self.signals.stop()) {
            (_, Some(Signal::INT)) => Exit::Interrupted,
            (Mode::Lock, Some(signal)) => Exit::Code(code_of_signal(signal.as_raw())),
            (Mode::Lock, None) | (Mode::Elect, _) => Exit::Code(0),
        }
    }
}

/// Revokes the lease, so that the next candidate need not wait for its expiry.
async fn release(session: &Session) {
    let error = match timeout(session.remaining() + REVOKE_LOST_MAX, session.close()).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the store does not answer".to_owned(),
    };
    print_warning(format!("the others must wait until the lease expires: {error}"));
}

/// Opens a session in place of a lost one. Waits while the store does not answer.
async fn replace(lost: &Session, timing: Timing) -> Result<Session, SessionError> {
    let mut is_reported = false;
    loop {
        // The store may still have the old lease, whose key would block the queue.
        let opened = match lost.close().await {
            Ok(()) | Err(ClientError::Refused(_)) => {
                Session::open(lost.client(), timing.session()).await
            }
            Err(error) => Err(error.into()),
        };
        match opened {
            Err(SessionError::Store(error)) if !matches!(error, ClientError::Refused(_)) => {
                if !std::mem::replace(&mut is_reported, true) {
                    print_warning(format!("waiting for the store: {error}"));
                }
                sleep(PAUSE).await;
            }
            opened => return opened,
        }
    }
}

/// Returns the exit code with which shells report a signal.
pub(super) fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}
