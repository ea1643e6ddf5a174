//! The process that the user starts: it campaigns, renews the lease, and directs the watchdog.

use std::io::Write;
use std::time::Duration;

use kontiki_client::concurrency::clock::BootInstant;
use kontiki_client::concurrency::{AcquireError, Election, Fence, Session, SessionError};
use kontiki_client::{Client, ClientError};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::holders::Holders;
use super::link::{Ending, Link, Order};
use super::signals::{self, Signals};
use super::tree::Tree;
use super::{ElectArgs, Mode, Timing};
use crate::cli::Failure;
use crate::cli::failure::print_warning;

/// The exit code of `lock` after the loss of the lock: `EX_TEMPFAIL` of sysexits(3).
const LOST: u8 = 75;
/// The pause between two attempts while the store does not answer.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) struct Candidate {
    mode: Mode,
    client: Client,
    timing: Timing,
    args: ElectArgs,
    signals: Signals,
    holders: Holders,
    tree: Tree,
}

impl Candidate {
    pub(super) fn new(
        mode: Mode,
        client: Client,
        timing: Timing,
        args: ElectArgs,
    ) -> Result<Self, Failure> {
        let tree = Tree::adopt()?;
        let signals = Signals::listen()?;
        let holders = Holders::follow(client.clone(), args.name.clone());
        Ok(Self { mode, client, timing, args, signals, holders, tree })
    }

    /// Campaigns until the program has ended by itself or a signal arrives. Returns the exit code.
    pub(super) async fn run(mut self) -> Result<u8, Failure> {
        // The first attempt is not repeated, so that wrong endpoints and certificates are noticed.
        let first = Session::open(&self.client, self.timing.session());
        let mut opened = self.signals.or_stop(first).await;
        while let Some(session) = opened {
            let session = session.map_err(|error| match error {
                SessionError::Store(error) => error.into(),
                error => Failure::usage(error),
            })?;
            if let Some(outcome) = self.campaign(&session).await.transpose() {
                if let Err(error) = session.close().await {
                    print_warning(format!("the others must wait until the lease expires: {error}"));
                }
                return outcome;
            }
            opened = self.signals.or_stop(replace(&session, self.timing)).await;
        }
        Ok(self.code_of_stop())
    }

    /// Waits for the leadership, and runs the program. Returns the exit code, or `None` to campaign
    /// again. No process of the program is left when this method returns.
    async fn campaign(&mut self, session: &Session) -> Result<Option<u8>, Failure> {
        let name = self.args.name.clone();
        let election = Election::new(session, &name);
        let elected = self.signals.or_stop(async {
            // The watchdog starts first, so that the handover does not wait for it.
            let link = Link::to_watchdog(self.timing.grace, &self.args.command).await?;
            Ok::<_, Failure>((link, election.campaign(self.args.value(self.mode)).await))
        });
        let (link, leadership) = match elected.await.transpose()? {
            None => return Ok(Some(self.code_of_stop())),
            Some((link, Ok(leadership))) => (link, leadership),
            Some((_, Err(AcquireError::Refused(error)))) => return Err(error.into()),
            Some((_, Err(AcquireError::Lost(_) | AcquireError::Removed))) => {
                print_warning(format!("lost the place in the queue of {name}; joining it again"));
                return Ok(None);
            }
        };
        if self.mode == Mode::Elect {
            let token = leadership.token();
            // Ignore the error: the program can run without standard error.
            let _ = writeln!(std::io::stderr(), "elected to lead {name}, with token {token}");
        }
        let ending = self.lead(session, leadership.fence(), link).await;
        self.exit_code(ending)
    }

    /// Lets the watchdog run the program, and returns when all of its processes have ended.
    async fn lead(&mut self, session: &Session, fence: &Fence, mut link: Link) -> Ending {
        let cause = match self.direct(session, fence, &mut link).await {
            Ok(reported) => return reported,
            Err(cause) => cause,
        };
        self.tree.kill().await;
        // The watchdog may have finished at the last moment.
        link.receive().await.unwrap_or(cause)
    }

    /// Passes deadlines and requests to the watchdog until it reports the end of the program.
    /// Returns an error with the cause if the program must be killed at once.
    async fn direct(
        &mut self,
        session: &Session,
        fence: &Fence,
        link: &mut Link,
    ) -> Result<Ending, Ending> {
        let Ok(mut deadline) = session.deadline_after(BootInstant::from_micros(0)).await else {
            return Ok(Ending::NotStarted);
        };
        let patience = self.timing.reserve() / 2;
        let mut stop_at = None;
        let mut is_lost = false;
        let mut order = Some(Order::start(fence, deadline));
        loop {
            if let Some(order) = order.take() {
                let sent = timeout(patience, link.send(&order)).await;
                sent.ok().flatten().ok_or(Ending::WatchdogFailed)?;
            }
            let term_at = stop_at.map_or(deadline, |at| deadline.min(at));
            let overdue = term_at + self.timing.grace + patience;
            tokio::select! {
                biased;
                signal = self.signals.stop(), if stop_at.is_none() => {
                    // The terminal has sent Ctrl-C to the program too. SIGTERM would interrupt its
                    // reaction.
                    let has_it = signal == Signal::INT && signals::is_in_foreground();
                    let delay = if has_it { self.timing.grace } else { Duration::ZERO };
                    let at = *stop_at.insert(BootInstant::now() + delay);
                    order = Some(Order::Stop { at_us: at.as_micros() });
                }
                ending = link.receive() => return ending.ok_or(Ending::WatchdogFailed),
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
            }
        }
    }

    /// Returns the exit code that follows from the end of the program, or `None` to campaign again.
    fn exit_code(&self, ending: Ending) -> Result<Option<u8>, Failure> {
        let cause = match ending {
            Ending::Exited(code) => return Ok(Some(code)),
            Ending::Signalled(signal) => {
                let stops = [Signal::TERM, Signal::INT, Signal::HUP].map(Signal::as_raw);
                let is_requested = self.signals.received().is_some() && stops.contains(&signal);
                let is_success = self.mode == Mode::Elect && is_requested;
                return Ok(Some(if is_success { 0 } else { code_of_signal(signal) }));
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
        Ok(None)
    }

    /// Returns the exit code after a signal that arrived while the program was not running.
    fn code_of_stop(&self) -> u8 {
        match (self.mode, self.signals.received()) {
            (Mode::Lock, Some(signal)) => code_of_signal(signal.as_raw()),
            (Mode::Lock, None) | (Mode::Elect, _) => 0,
        }
    }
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
fn code_of_signal(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}
