//! The service that all groups of the search run: lists of numbers, in the releases 1 and 2.

mod rows;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::host::HostError;
use kontiki::{App, Context, GroupId, Host, Node, Queries, Query, Tables, Timers};
use kontiki_testkit::world::Machine;
use serde::{Deserialize, Serialize};

use super::callers::KEYS;

thread_local! {
    /// Makes the next replica that executes [`Command::Glitch`] diverge, like a flipped bit.
    pub(super) static GLITCH: Cell<bool> = const { Cell::new(false) };
    /// Lets new states keep their lists in tables.
    pub(super) static HAS_TABLES: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Lists<const RELEASE: u32> {
    contents: Contents,
    tables: Option<Tables>,
    timers: Timers<Command>,
    ballast: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) lists: BTreeMap<u8, Vec<u64>>,
    pub(super) pending_timers: i64,
    /// Differs between replicas only after a mistake.
    mark: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Command {
    /// Responds with the new length of the list.
    Append(u8, u64),
    Read(u8),
    /// Appends a number that must never be seen, and panics.
    Panic(u8),
    Schedule,
    Fire,
    /// Belongs to version 2. Release 1 would execute it differently.
    Novelty,
    Glitch,
    /// Replaces a text that gives the entry and the state their size.
    Ballast(String),
}

impl Command {
    pub(super) fn ballast(bytes: u64) -> Self {
        Self::Ballast("x".repeat(bytes as usize))
    }
}

impl<const RELEASE: u32> App for Lists<RELEASE> {
    const VERSION: u32 = RELEASE;
    const IS_QUICK: bool = RELEASE == 2;

    const QUERIES: Queries<Self> = &[&Self::LIST, &Self::LONGER];
    type Command = Command;
    type Response = Vec<u64>;

    fn apply(&mut self, context: &Context, command: Command) -> Vec<u64> {
        let Contents { pending_timers, mark, .. } = &mut self.contents;
        match command {
            Command::Append(key, number) => return vec![self.append(key, number)],
            Command::Read(key) => return self.list(key),
            Command::Panic(key) => {
                self.append(key, 0);
                panic!("as requested");
            }
            Command::Schedule => {
                *pending_timers += 1;
                self.timers.schedule(context.time + Duration::from_secs(1), Command::Fire);
            }
            Command::Ballast(text) => self.ballast = text,
            Command::Fire => *pending_timers -= 1,
            Command::Novelty => *mark += u64::from(RELEASE),
            Command::Glitch => *mark += u64::from(GLITCH.take()),
        }
        Vec::new()
    }

    fn version_of(command: &Command) -> u32 {
        if let Command::Novelty = command { 2 } else { 1 }
    }

    fn cheap_copy(&self) -> Option<Self> {
        (RELEASE == 2).then(|| self.clone())
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        self.tables.as_mut()
    }
}

impl<const RELEASE: u32> Default for Lists<RELEASE> {
    fn default() -> Self {
        Self {
            contents: Contents::default(),
            tables: HAS_TABLES.get().then(Tables::default),
            timers: Timers::default(),
            ballast: String::new(),
        }
    }
}

impl<const RELEASE: u32> Lists<RELEASE> {
    pub(super) const LIST: Query<Self, u8, Vec<u64>> = Query::new("list", Self::list);
    /// Waits until a list exceeds a length.
    pub(super) const LONGER: Query<Self, (u8, usize), Vec<u64>> =
        Query::waiting("longer", |it, (key, len)| Some(it.list(key)).filter(|it| it.len() > len));

    pub(super) fn list(&self, key: u8) -> Vec<u64> {
        match &self.tables {
            Some(tables) => rows::list(tables, key),
            None => self.contents.lists.get(&key).cloned().unwrap_or_default(),
        }
    }

    pub(super) fn contents(&self) -> Contents {
        Contents { lists: KEYS.map(|key| (key, self.list(key))).into(), ..self.contents }
    }

    /// Returns the new length of the list.
    fn append(&mut self, key: u8, number: u64) -> u64 {
        if let Some(tables) = &mut self.tables {
            return rows::append(tables, key, number);
        }
        let list = self.contents.lists.entry(key).or_default();
        list.push(number);
        list.len() as u64
    }
}

/// A running node or host of one release.
pub(super) struct Server<A> {
    pub(super) root: Node<A>,
    host: Option<Host<A>>,
}

impl<A: App + Default> Server<A> {
    pub(super) fn on(machine: &Machine) -> Option<Self> {
        let host: Option<Host<A>> = machine.service();
        let root = host.as_ref().map(|it| it.root().clone()).or_else(|| machine.service())?;
        Some(Self { root, host })
    }

    pub(super) fn host(&self) -> &Host<A> {
        self.host.as_ref().expect("only hosts have other groups")
    }

    pub(super) async fn open(&self, group: GroupId) -> Result<Node<A>, HostError> {
        match group {
            GroupId::ROOT => Ok(self.root.clone()),
            _ => self.host().open(group).await,
        }
    }

    /// Repeats a failed call once, as its error advises if the log was compacted during the call.
    pub(super) async fn salvage(&self, group: GroupId, file: &str) -> Result<(), HostError> {
        let salvage = || self.host().salvage(group, A::default(), file);
        match salvage().await {
            Err(HostError::Unsalvageable { .. }) => salvage().await.map(drop),
            outcome => outcome.map(drop),
        }
    }

    pub(super) fn remote(&self, group: GroupId) -> kontiki::host::Remote<A> {
        self.host().remote(group, [])
    }
}

/// Evaluates an expression in the process of a machine, whichever release it runs. The result is
/// `None` if the machine does not serve, or if its process ends meanwhile.
macro_rules! on {
    ($machine:expr, |$server:ident| $body:expr) => {{
        use $crate::commands::engine::service::{Lists, Server};
        let machine = &$machine;
        let task: Option<kontiki_platform::Boxed<'static, _>> =
            match (Server::<Lists<1>>::on(machine), Server::<Lists<2>>::on(machine)) {
                (Some($server), _) => Some(Box::pin(async move { $body })),
                (_, Some($server)) => Some(Box::pin(async move { $body })),
                (None, None) => None,
            };
        match task {
            Some(task) => machine.spawn(task).await.ok(),
            None => None,
        }
    }};
}

pub(super) use on;
