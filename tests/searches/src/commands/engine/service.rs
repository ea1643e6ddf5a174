//! The service that all groups of the search run: lists of numbers, in three releases.
//!
//! | release | version | `IS_QUICK` | standby or cheap copy | encoding |
//! |---|---|---|---|---|
//! | 1 | 1 | no | no | MessagePack |
//! | 2 | 2 | yes | yes | MessagePack |
//! | 3 | 2 | no | yes | bincode |

pub(super) mod feed;
mod halves;
pub(super) mod machine;
mod rows;
pub(super) mod scattered;
mod unstable;
pub(super) mod worker;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kontiki::codec::Encoding;
use kontiki::host::HostError;
use kontiki::tables::Prefetch;
use kontiki::{
    App, Context, ExecuteError, GroupId, Host, Index, Node, Queries, Query, Tables, Timers,
};
use kontiki_platform::Boxed;
use kontiki_testkit::world::{Machine, compute};
use serde::{Deserialize, Serialize};
use tokio::task::AbortHandle;

use unstable::Unstable;

/// The kind of its groups.
pub(super) const KIND: &str = "lists";
/// The lists of each group, and one that no command extends.
pub(super) const KEYS: [u8; 2] = [0, 1];
pub(super) const EMPTY_LIST: u8 = 2;
pub(super) const TABLES: &str = "/raft/tables.db";
pub(super) const KEY_RETENTION: Duration = Duration::from_secs(90);

pub(super) type Outcome = Result<Response, ExecuteError>;
type Abort = Box<dyn Fn(Index, u64)>;

thread_local! {
    /// The number of episodes that have begun in this run.
    pub(super) static EPISODE: Cell<u32> = const { Cell::new(0) };
    /// Makes the next replica that executes [`Command::Glitch`] diverge, like a flipped bit.
    pub(super) static GLITCH: Cell<bool> = const { Cell::new(false) };
    /// The entries in which [`Command::Panic`] was executed, in any group.
    pub(super) static PANICKED: RefCell<BTreeSet<u64>> = const { RefCell::new(BTreeSet::new()) };
    /// Ends the process that executes [`Command::Abort`] in this entry and sequence, unless its machine survives it.
    pub(super) static ON_ABORT: RefCell<Option<Abort>> = const { RefCell::new(None) };
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Lists<const RELEASE: u32> {
    contents: Contents,
    tables: Option<Tables>,
    timers: Timers<Command>,
    ballast: String,
    unstable: Unstable,
    /// The positions of the executed steps of each sequence.
    steps: BTreeMap<u64, Vec<u64>>,
    /// The sequences of [`Command::Register`]. Skipping this field is a mistake of the service.
    #[serde(skip)]
    registered: BTreeSet<u64>,
    /// Without a cheap copy or tables, the releases of version 2 have a standby.
    pub(super) offers_copy: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Contents {
    pub(super) lists: BTreeMap<u8, Vec<u64>>,
    pub(super) pending_timers: i64,
    /// Differs between replicas only after a mistake.
    mark: u64,
    scattered_steps: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Response {
    pub(super) numbers: Vec<u64>,
    pub(super) time: Duration,
    pub(super) term: u64,
    pub(super) index: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Responds with the new length of the list.
    Append(u8, #[serde(with = "halves")] u64),
    Read(u8),
    /// Appends a number that must never be seen, and panics.
    Panic(u8),
    /// Responds with its number.
    Echo(u64),
    /// Takes this time during its episode. Later ones expect a restart to replay the log quickly.
    Compute {
        time: Duration,
        episode: u32,
    },
    /// Notes its position in its sequence. The text gives the entry its size.
    Step {
        sequence: u64,
        position: u64,
        padding: String,
    },
    /// Responds with the positions that were noted for a sequence.
    Steps(u64),
    ClearSteps,
    /// Notes a step unless this sequence is registered, and responds like `Steps`.
    Register(u64),
    /// Notes a step in this sequence, and may [end the process](ON_ABORT).
    Abort(u64),
    Schedule {
        count: u16,
        after: Duration,
    },
    Fire,
    /// Takes the next step in the [large table](scattered).
    Scatter,
    ClearScattered,
    /// Adds this many bytes to the state, in rows if it has tables.
    Fill(u64),
    /// Belongs to version 2. Release 1 would execute it differently.
    Novelty,
    Glitch,
    /// Replaces a text that gives the entry and the state their size.
    Ballast(String),
    /// Gives only the entry its size.
    Discard(String),
}

impl Command {
    pub(super) fn compute(time: Duration) -> Self {
        Self::Compute { time, episode: EPISODE.get() }
    }

    /// Gives right hints, wrong ones, and one that panics.
    fn name_rows(&self, prefetch: &mut Prefetch) {
        match self {
            Self::Append(key, _) => rows::name(*key, prefetch),
            Self::Scatter => scattered::name(1, prefetch),
            Self::Panic(_) => panic!("as requested"),
            _ => {}
        }
    }

    pub(super) fn ballast(bytes: u64) -> Self {
        Self::Ballast("x".repeat(bytes as usize))
    }
}

impl<const RELEASE: u32> App for Lists<RELEASE> {
    const VERSION: u32 = if RELEASE == 1 { 1 } else { 2 };
    const ENCODING: Encoding = if RELEASE == 3 { Encoding::Bincode } else { Encoding::MessagePack };
    const IS_QUICK: bool = RELEASE == 2;
    const STANDBY: bool = RELEASE > 1;
    const KEY_RETENTION: Duration = KEY_RETENTION;
    const KEY_MEMORY_BYTES: u64 = 16 << 10;

    const PREFETCH: Option<fn(&Command, &mut Prefetch)> =
        if RELEASE == 2 { None } else { Some(Command::name_rows) };
    const QUERIES: Queries<Self> = &[&Self::LIST, &Self::LONGER];
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, context: &Context, command: Command) -> Response {
        let respond = |numbers| Response {
            numbers,
            time: context.time,
            term: context.term.0,
            index: context.index.0,
        };
        let Contents { pending_timers, mark, scattered_steps, .. } = &mut self.contents;
        match command {
            Command::Append(key, number) => return respond(vec![self.append(key, number)]),
            Command::Read(key) => return respond(self.list(key)),
            Command::Echo(number) => return respond(vec![number]),
            Command::Panic(key) => {
                self.append(key, 0);
                PANICKED.with_borrow_mut(|entries| entries.insert(context.index.0));
                panic!("as requested");
            }
            Command::Compute { time, episode } if episode == EPISODE.get() => drop(compute(time)),
            Command::Compute { .. } => {}
            Command::Step { sequence, position, .. } => {
                self.steps.entry(sequence).or_default().push(position)
            }
            Command::Steps(sequence) => return respond(self.steps(sequence)),
            Command::Register(sequence) => {
                let steps = self.steps.entry(sequence).or_default();
                steps.extend(self.registered.insert(sequence).then_some(0));
                return respond(steps.clone());
            }
            Command::Abort(sequence) => {
                self.steps.entry(sequence).or_default().push(0);
                compute(Duration::from_millis(10));
                ON_ABORT.with_borrow(|abort| {
                    abort.iter().for_each(|abort| abort(context.index, sequence))
                });
            }
            Command::ClearSteps => self.steps.clear(),
            Command::Schedule { count, after } => {
                *pending_timers += i64::from(count);
                for _ in 0..count {
                    self.timers.schedule(context.time + after, Command::Fire);
                }
            }
            Command::Fire => {
                *pending_timers -= 1;
                *mark += context.index.0;
            }
            Command::Scatter => {
                scattered::write(self.tables.as_mut().expect("it has tables"), *scattered_steps);
                *scattered_steps += 1;
            }
            Command::ClearScattered => {
                scattered::clear(self.tables.as_mut().expect("it has tables"));
                *scattered_steps = 0;
            }
            Command::Fill(bytes) => match &mut self.tables {
                Some(tables) => scattered::fill(tables, bytes),
                None => self.ballast = "x".repeat(bytes as usize),
            },
            Command::Ballast(text) => self.ballast = text,
            Command::Discard(_) => {}
            Command::Novelty => *mark += u64::from(Self::VERSION),
            Command::Glitch => {
                *mark += u64::from(GLITCH.take());
                self.unstable.fill();
            }
        }
        respond(Vec::new())
    }

    fn version_of(command: &Command) -> u32 {
        if let Command::Novelty = command { 2 } else { 1 }
    }

    fn cheap_copy(&self) -> Option<Self> {
        (RELEASE > 1 && self.offers_copy).then(|| self.clone())
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        self.tables.as_mut()
    }
}

impl<const RELEASE: u32> Lists<RELEASE> {
    pub(super) const LIST: Query<Self, u8, Vec<u64>> = Query::new("list", Self::list);
    /// Waits until a list exceeds a length.
    pub(super) const LONGER: Query<Self, (u8, usize), Vec<u64>> =
        Query::waiting("longer", |it, (key, len)| Some(it.list(key)).filter(|it| it.len() > len));

    pub(super) fn new(has_tables: bool) -> Self {
        Self { tables: has_tables.then(Tables::default), ..Self::default() }
    }

    pub(super) fn list(&self, key: u8) -> Vec<u64> {
        match &self.tables {
            Some(tables) => rows::list(tables, key),
            None => self.contents.lists.get(&key).cloned().unwrap_or_default(),
        }
    }

    pub(super) fn steps(&self, sequence: u64) -> Vec<u64> {
        self.steps.get(&sequence).cloned().unwrap_or_default()
    }

    pub(super) fn contents(&self) -> Contents {
        if let Some(tables) = &self.tables {
            scattered::check(tables, self.contents.scattered_steps);
        }
        Contents { lists: KEYS.map(|key| (key, self.list(key))).into(), ..self.contents }
    }

    /// Returns the new length of the list.
    fn append(&mut self, key: u8, number: u64) -> u64 {
        if number.is_multiple_of(16) {
            self.unstable.fill();
        }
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

impl<A: App> Server<A> {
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

    pub(super) async fn salvage(
        &self,
        group: GroupId,
        first: A,
        file: &str,
    ) -> Result<(), HostError> {
        self.host().salvage(group, first, file).await.map(drop)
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
            if let Some($server) = Server::<Lists<1>>::on(machine) {
                Some(Box::pin(async move { $body }))
            } else if let Some($server) = Server::<Lists<2>>::on(machine) {
                Some(Box::pin(async move { $body }))
            } else if let Some($server) = Server::<Lists<3>>::on(machine) {
                Some(Box::pin(async move { $body }))
            } else {
                None
            };
        match task {
            Some(task) => $crate::commands::engine::service::run_on(machine, task).await,
            None => None,
        }
    }};
}

/// Works like [`on`] for a call that returns a `Result`. Each failure becomes a text.
macro_rules! attempt {
    ($machine:expr, |$server:ident| $body:expr) => {{
        let machine = &$machine;
        match $crate::commands::engine::service::on!(machine, |$server| $body) {
            Some(result) => result.map_err(|error| error.to_string()),
            None => Err(format!("{machine:?} does not run")),
        }
    }};
}

pub(super) use {attempt, on};

/// Runs a task in the process of a machine, until it ends or the future is dropped.
pub(super) async fn run_on<T: Send + 'static>(
    machine: &Machine,
    task: Boxed<'static, T>,
) -> Option<T> {
    struct AbortOnDrop(AbortHandle);

    impl Drop for AbortOnDrop {
        fn drop(&mut self) {
            self.0.abort();
        }
    }

    let task = machine.spawn(task);
    let _abort = AbortOnDrop(task.abort_handle());
    task.await.ok()
}
