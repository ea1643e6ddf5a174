//! A release of a service without its types, so that one group can run several.

use std::any::{Any, TypeId, type_name};
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{Entry, Index};
use kontiki_driver::StateMachine;
use kontiki_driver::protocol::{Fingerprint, Overview};
use kontiki_driver::sessions::Answer;

use super::service::{Command, Detail, Kind, Reply, Seen, Service, text};
use super::{Simulation, View};

/// Creates the instances of a release. Clones create the same ones.
#[derive(Clone)]
pub(super) struct Release {
    pub(super) id: TypeId,
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) version: u32,
    pub(super) make: Arc<dyn Fn() -> Result<Box<dyn Instance>, String> + Send + Sync>,
    /// Fails if the release cannot read a command.
    pub(super) read: fn(&Bytes) -> Result<(), String>,
    /// Returns a command of another release as this one would send it.
    pub(super) recode: fn(&Bytes) -> Result<Command, String>,
    /// Returns both responses as text if they differ for this release.
    pub(super) differ: fn(&Reply, &Reply) -> Option<[String; 2]>,
}

/// Calls the user's invariants after an entry, and the checks if it has executed a command.
pub(super) type Checks = Box<dyn FnMut(&dyn Instance, Option<(&Command, &Reply)>) + Send>;

/// A state machine of any release.
pub(super) trait Instance: StateMachine<Response = Reply, Error = String> + Any {
    fn see(&self, detail: Detail) -> Result<Seen, String>;
    fn watch_copy(&self) -> Option<Box<dyn Fn() -> Fingerprint>>;
    fn uncompared(&self) -> Vec<String>;
    fn is_founded(&self) -> bool;
    fn overview(&self) -> Option<Overview>;
    fn due_timers(&self, clock_ms: u64) -> Vec<Bytes>;
    fn founding(&self) -> Result<Vec<Bytes>, String>;
}

impl dyn Instance {
    /// Calls `look` with the state, unless this is an instance of another release.
    pub(super) fn look<S: Service, T>(&self, look: impl FnOnce(&S::State) -> T) -> Option<T> {
        let typed: &Typed<S> = (self as &dyn Any).downcast_ref()?;
        Some(S::look(&typed.machine, look))
    }

    /// Applies one entry, and returns its response if it has a command.
    pub(super) fn apply_one(&mut self, entry: &Entry) -> Result<Option<Reply>, String> {
        let mut replies = Vec::new();
        self.apply(std::slice::from_ref(entry), &mut replies).map(|()| replies.pop())
    }
}

impl<S: Service> Simulation<S> {
    pub(super) fn into_release(self) -> (Release, Checks) {
        let Self { make, view, mut invariants, mut checks, .. } = self;
        let release = Release {
            id: TypeId::of::<S>(),
            name: type_name::<S::State>(),
            kind: S::KIND,
            version: S::RELEASE,
            make: Arc::new(move || {
                Ok(Box::new(Typed::<S> { machine: S::machine(make())?, view: view.clone() }))
            }),
            read: |command| S::decode(command).map(drop),
            recode: |command| S::encode(&S::decode(command)?),
            differ: differ::<S>,
        };
        let checks: Checks = Box::new(move |instance, executed| {
            instance.look::<S, _>(|state| {
                if let Some((command, reply)) = executed.filter(|_| !checks.is_empty())
                    && let Ok(command) = S::decode(&command.labelled)
                    && let Ok(response) = S::response(reply)
                {
                    checks.iter_mut().for_each(|check| check(&command, &response, state));
                }
                invariants.iter_mut().for_each(|invariant| invariant(state));
            });
        });
        (release, checks)
    }
}

fn differ<S: Service>(own: &Reply, other: &Reply) -> Option<[String; 2]> {
    let outcomes = [own, other].map(|it| it.downcast_ref().map(|it: &Answer| &it.outcome));
    let is_comparable = (**own).type_id() == (**other).type_id();
    if !is_comparable || outcomes[0].is_some() && outcomes[0] == outcomes[1] {
        return None;
    }
    match [own, other].map(S::response) {
        [Ok(own), Ok(other)] => S::differ(&own, &other),
        unlike => Some(unlike.map(|it| it.err().unwrap_or_else(|| "a response".into()))),
    }
}

struct Typed<S: Service> {
    machine: S::Machine,
    view: Option<View<S>>,
}

impl<S: Service> Instance for Typed<S> {
    fn see(&self, detail: Detail) -> Result<Seen, String> {
        match &self.view {
            Some(view) => S::look(&self.machine, |state| view(state, detail)),
            None => S::see(&self.machine, detail),
        }
    }

    fn watch_copy(&self) -> Option<Box<dyn Fn() -> Fingerprint>> {
        S::watch_copy(&self.machine)
    }

    fn uncompared(&self) -> Vec<String> {
        S::uncompared(&self.machine)
    }

    fn is_founded(&self) -> bool {
        S::is_founded(&self.machine)
    }

    fn overview(&self) -> Option<Overview> {
        S::overview(&self.machine)
    }

    fn due_timers(&self, clock_ms: u64) -> Vec<Bytes> {
        S::due_timers(&self.machine, clock_ms)
    }

    fn founding(&self) -> Result<Vec<Bytes>, String> {
        S::founding(&self.machine)
    }
}

impl<S: Service> StateMachine for Typed<S> {
    type Response = Reply;
    type Error = String;

    fn applied(&self) -> Index {
        self.machine.applied()
    }

    fn apply(&mut self, entries: &[Entry], replies: &mut Vec<Reply>) -> Result<(), String> {
        let mut responses = Vec::new();
        self.machine.apply(entries, &mut responses).map_err(text)?;
        replies.extend(responses.into_iter().map(|response| Box::new(response) as Reply));
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        self.machine.snapshot().map_err(text)
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        self.machine.restore(applied, state).map_err(text)
    }
}
