//! The client: chooses endpoints, enforces deadlines and decides whether a call is retried. The
//! crate documentation has the rules.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Response, Status};

use crate::concurrency::metrics::Meters;
use crate::dial::Dialer;
use crate::endpoint::{Connection, Endpoint};
use crate::error::{ClientError, ErrorStatus, Fate, LEADER_REPLACED, root_cause};
use crate::liveness::TlsMismatch;
use crate::login::{Channel, Login, is_token_refused};
use crate::name::Name;
use crate::options::{Options, Timeouts};
use crate::share::{Share, timed_out};
use crate::url::ClientUrl;

/// Pause after a round in which every endpoint failed. It doubles with each round up to
/// `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(320);

/// Tells whether a call may be resent when its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The call is read-only or idempotent, so it is resent until the deadline.
    Safe,
    /// The call is never resent: executing it twice may do harm.
    Never,
}

/// A client for one cluster.
///
/// The client sends calls to the first endpoint of its list, and switches to the next one when that
/// fails.
/// Clones are cheap; they share the connections, the login and the current endpoint.
#[derive(Clone, Debug)]
pub struct Client {
    names: Arc<[Arc<Name>]>,
    /// The position among the endpoints of all names.
    current: Arc<AtomicUsize>,
    login: Option<Arc<Login>>,
    timeouts: Timeouts,
    retries_disabled: bool,
    tls_advice: Option<fn(TlsMismatch) -> &'static str>,
    pub(crate) meters: Arc<Meters>,
}

/// The result of sending a call to one endpoint.
enum Attempt<T> {
    Answered(T),
    NotSent(String),
    /// The call was not sent, because the login failed without a clear answer, or because the
    /// connection was closed. Another round may send it.
    NotSentYet(String),
    Failed(Fate, Status),
}

/// An endpoint, with its name and its position among those of all names.
struct Choice<'a> {
    position: usize,
    name: &'a Arc<Name>,
    endpoint: Arc<Endpoint>,
}

/// The failures of a call so far.
#[derive(Default)]
struct Failures {
    /// The endpoints that have failed, by their positions, each with its last reason.
    reasons: BTreeMap<usize, (Arc<Endpoint>, String)>,
    refused_here: Option<Status>,
    /// At least one endpoint may succeed in another round.
    can_retry: bool,
}

impl Client {
    /// Creates a client for `endpoints` with [`Options`] or [`Timeouts`]. It connects and logs in on
    /// the first call.
    pub fn new(endpoints: Vec<ClientUrl>, options: impl Into<Options>) -> Self {
        let options = options.into();
        let dialer = Arc::new(Dialer::new(&options));
        let name = |url| Arc::new(Name::new(url, Arc::clone(&dialer)));
        Self {
            names: endpoints.into_iter().map(name).collect(),
            current: Arc::default(),
            login: options.user.map(|user| Arc::new(Login::new(user))),
            timeouts: options.timeouts,
            retries_disabled: false,
            tls_advice: None,
            meters: Arc::default(),
        }
    }

    /// Returns a client with another time limit for calls. It shares the connections.
    #[must_use]
    pub fn with_command_timeout(&self, command: Duration) -> Self {
        Self { timeouts: Timeouts { command, ..self.timeouts }, ..self.clone() }
    }

    /// Returns a client that never resends a call, not even a read. Tests and checkers use it to
    /// learn the outcome of each single request.
    #[must_use]
    pub fn without_retries(&self) -> Self {
        Self { retries_disabled: true, ..self.clone() }
    }

    /// Returns a client whose errors include this advice. A program can name its own flags in it.
    #[must_use]
    pub fn with_tls_advice(&self, advice: fn(TlsMismatch) -> &'static str) -> Self {
        Self { tls_advice: Some(advice), ..self.clone() }
    }

    /// Returns one client for each URL, in the order of the list. They share the connections.
    pub fn per_endpoint(&self) -> impl Iterator<Item = (ClientUrl, Self)> {
        self.names.iter().map(|name| {
            let names = [Arc::clone(name)].into();
            (name.url.clone(), Self { names, current: Arc::default(), ..self.clone() })
        })
    }

    /// Returns the time limits.
    pub fn timeouts(&self) -> Timeouts {
        self.timeouts
    }

    /// Logs in if necessary, and returns the token of the user for requests that do not use this
    /// client. Returns `None` if the client has no user or the cluster needs none.
    ///
    /// # Errors
    /// Fails if no endpoint answers, or if the name or the password is wrong.
    pub async fn token(&self) -> Result<Option<String>, ClientError> {
        if self.login.is_none() {
            return Ok(None);
        }
        let token = |channel: Channel, ()| async move { Ok(Response::new(channel.token())) };
        self.call(Retry::Safe, (), token).await
    }

    /// Sends a request with failover, following the rules in the crate documentation. Use this for
    /// calls that have no method here.
    ///
    /// `send` is called with a connection to one endpoint and the request, and again for other
    /// endpoints if the rules allow it.
    ///
    /// # Errors
    /// See [`ClientError`]. [`ClientError::Unknown`] occurs with [`Retry::Never`] only.
    pub async fn call<Q: Clone, T, F>(
        &self,
        retry: Retry,
        request: Q,
        send: impl Fn(Channel, Q) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let send = |channel| send(channel, request.clone());
        let retry = if self.retries_disabled { Retry::Never } else { retry };
        let deadline = Instant::now() + self.timeouts.command;
        let mut failures = Failures::default();
        let mut pause = PAUSE_MIN;
        loop {
            if let Some(outcome) = self.try_endpoints(retry, deadline, &send, &mut failures).await {
                return outcome;
            }
            let next = Instant::now() + pause;
            if !failures.can_retry || next >= deadline {
                return Err(self.failure(failures));
            }
            sleep_until(next).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Tries each endpoint once. Returns `None` if all failed in a way that permits another round.
    async fn try_endpoints<T, F>(
        &self,
        retry: Retry,
        deadline: Instant,
        send: &impl Fn(Channel) -> F,
        failures: &mut Failures,
    ) -> Option<Result<T, ClientError>>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        (failures.can_retry, failures.refused_here) = (false, None);
        let mut tried = Vec::new();
        while let Some((choice, count)) = self.next_choice(&tried, deadline).await {
            let Choice { position: at, endpoint, .. } = &choice;
            tried.push(Arc::clone(endpoint));
            if Instant::now() >= deadline {
                break;
            }
            let share = match retry {
                Retry::Safe => Share::new(deadline, count),
                Retry::Never => Share::new(deadline, 1),
            };
            if failures.can_retry && endpoint.is_avoided() {
                break; // The others may answer in the next round.
            }
            let reason = match self.attempt(&choice, share, send).await {
                Attempt::Answered(answer) => return Some(Ok(answer)),
                Attempt::NotSent(reason) => reason,
                Attempt::NotSentYet(reason) => {
                    failures.can_retry = true;
                    reason
                }
                Attempt::Failed(Fate::Refused, status) => {
                    return Some(Err(ClientError::Refused(ErrorStatus(status))));
                }
                Attempt::Failed(Fate::RefusedHere, status) => {
                    failures.refused_here.insert(status).to_string()
                }
                Attempt::Failed(_, status) => {
                    let (endpoint, status) = (endpoint.url.clone(), ErrorStatus(status));
                    if retry == Retry::Never {
                        // After an election, this node works, and the next may be the failed leader.
                        if status.0.message() != LEADER_REPLACED {
                            self.switch_from(*at);
                        }
                        return Some(Err(ClientError::Unknown { endpoint, status }));
                    }
                    failures.can_retry = true;
                    status.to_string()
                }
            };
            self.switch_from(*at);
            // An attempt that the deadline has cut short tells less than the one before it.
            if Instant::now() < deadline || !failures.reasons.contains_key(at) {
                failures.reasons.insert(*at, (Arc::clone(endpoint), reason));
            }
        }
        None
    }

    /// Sends a call to one endpoint, after a login if necessary.
    async fn attempt<T, F>(
        &self,
        choice: &Choice<'_>,
        share: Share,
        send: &impl Fn(Channel) -> F,
    ) -> Attempt<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let connection = match choice.endpoint.connect(self.timeouts.dial, share.end()).await {
            Ok(connection) => connection,
            Err(reason) => return Attempt::NotSent(reason),
        };
        let mut channel = Channel::from(connection.channel.clone());
        let Some(login) = &self.login else {
            return self.finish(choice, &connection, share, send(channel)).await;
        };
        let mut is_second = false;
        loop {
            let authorizing = async { login.authorize(&mut channel).await.map(Response::new) };
            let number = match self.finish(choice, &connection, share, authorizing).await {
                Attempt::Answered(number) => number,
                Attempt::Failed(Fate::Refused, status) => {
                    return Attempt::Failed(Fate::Refused, status);
                }
                Attempt::Failed(_, status) => {
                    return Attempt::NotSentYet(format!("cannot log in: {}", ErrorStatus(status)));
                }
                Attempt::NotSent(reason) => return Attempt::NotSent(reason),
                Attempt::NotSentYet(reason) => return Attempt::NotSentYet(reason),
            };
            match self.finish(choice, &connection, share, send(channel.clone())).await {
                Attempt::Failed(_, status) if is_token_refused(status.message()) && !is_second => {
                    login.forget(number).await;
                    is_second = true;
                }
                attempt => return attempt,
            }
        }
    }

    /// Returns the endpoint that a round tries next, and the number of those that it has not tried. Looks
    /// its name up before a new connection.
    async fn next_choice(
        &self,
        tried: &[Arc<Endpoint>],
        deadline: Instant,
    ) -> Option<(Choice<'_>, usize)> {
        let (choice, count) = self.first_untried(tried)?;
        if choice.endpoint.is_connected() || !choice.name.needs_look_up() {
            return Some((choice, count));
        }
        // Ignore the outcome: a slow look-up continues, and the known addresses serve meanwhile.
        let until = deadline.min(Instant::now() + self.timeouts.dial / 4);
        drop(timeout_at(until, tokio::spawn(Arc::clone(choice.name).look_up())).await);
        self.first_untried(tried)
    }

    /// The current endpoint comes first, and those that have fallen silent last.
    fn first_untried(&self, tried: &[Arc<Endpoint>]) -> Option<(Choice<'_>, usize)> {
        let mut choices = self.choices();
        // A name may have lost addresses.
        let current = self.current.load(Ordering::Relaxed).checked_rem(choices.len())?;
        choices.retain(|choice| !tried.iter().any(|other| Arc::ptr_eq(other, &choice.endpoint)));
        let count = choices.len();
        let rank = |choice: &Choice<'_>| (choice.endpoint.is_avoided(), choice.position < current);
        Some((choices.into_iter().min_by_key(rank)?, count))
    }

    fn choices(&self) -> Vec<Choice<'_>> {
        let mut choices = Vec::new();
        for name in self.names.iter() {
            for endpoint in name.endpoints().iter().cloned() {
                choices.push(Choice { position: choices.len(), name, endpoint });
            }
        }
        choices
    }

    /// Waits for the answer to a call until the end of the share. Discards a broken connection.
    async fn finish<T>(
        &self,
        Choice { name, endpoint, .. }: &Choice<'_>,
        connection: &Connection,
        mut share: Share,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Attempt<T> {
        let started = Instant::now();
        let received_bytes = connection.liveness.received_bytes();
        let (mut call, mut silence_max) = (pin!(call), connection.liveness.silence_max());
        let mut check_at = started + silence_max;
        let answer = loop {
            let until = check_at.min(share.end());
            match timeout_at(until, share.follow(call.as_mut(), &connection.liveness)).await {
                Err(_) if until < check_at.min(share.end()) => {} // The share was renewed.
                Err(_) if until < share.end() => {
                    if self.has_alternative(endpoint) {
                        endpoint.check(connection);
                    } else if name.needs_look_up() {
                        tokio::spawn(Arc::clone(name).look_up()); // It may have more addresses by now.
                    }
                    silence_max *= 2;
                    check_at += silence_max;
                }
                answer => break answer,
            }
        };
        let (status, is_broken) = match answer {
            Ok(Ok(answer)) => return Attempt::Answered(answer.into_inner()),
            Ok(Err(status)) => {
                let is_broken = std::error::Error::source(&status).is_some();
                (status, is_broken)
            }
            Err(_) => {
                let arrived_bytes = connection.liveness.received_bytes() - received_bytes;
                (timed_out(share.end() - started, arrived_bytes), true)
            }
        };
        if is_broken {
            endpoint.forget(connection).await;
        }
        match Fate::of(&status) {
            Fate::NotSent => Attempt::NotSent(root_cause(&status)),
            Fate::NotSentYet => Attempt::NotSentYet(root_cause(&status)),
            outcome => Attempt::Failed(outcome, status),
        }
    }

    /// Returns whether another endpoint may answer if this one does not. Without one, it is better to
    /// wait.
    fn has_alternative(&self, endpoint: &Arc<Endpoint>) -> bool {
        let mut others = self.choices().into_iter().map(|choice| choice.endpoint);
        others.any(|other| !Arc::ptr_eq(&other, endpoint) && !other.is_avoided())
    }

    /// Makes the next endpoint the current one, unless another call has already switched.
    fn switch_from(&self, at: usize) {
        let count = self.choices().len();
        let next = |current| (current % count == at).then_some((at + 1) % count);
        let _ = self.current.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
    }

    fn failure(&self, failures: Failures) -> ClientError {
        if let (Some(status), false) = (failures.refused_here, failures.can_retry) {
            return ClientError::Refused(ErrorStatus(status));
        }
        let describe = |(endpoint, mut reason): (Arc<Endpoint>, String)| {
            if let Some(address) = endpoint.addresses.first() {
                reason = format!("{}: {reason}", address.ip());
            }
            if let Some((advice, mismatch)) = self.tls_advice.zip(endpoint.tls_mismatch()) {
                reason = format!("{reason}; {}", advice(mismatch));
            }
            (endpoint.url.clone(), reason)
        };
        ClientError::Unreachable(failures.reasons.into_values().map(describe).collect())
    }
}
