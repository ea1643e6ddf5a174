//! Executes commands and reads, and records them in the [ledger](super::checks::Ledger).

use std::time::Duration;

use futures_util::{StreamExt, stream};
use kontiki::host::{QueryError, Remote};
use kontiki::{App, Consistency, ExecuteError, GroupId, NotExecuted};
use kontiki_testkit::world::Machine;
use tokio::time::sleep;

use super::cluster::{Cluster, OUTSIDE, root};
use super::plan::Need;
use super::service::{Command, Lists, Outcome, on, run_on};

/// The way that a call takes to its group.
#[derive(Clone, Debug)]
pub(super) enum Via {
    /// The replica on a machine, or a `Remote` if the machine has none.
    Replica(Machine),
    /// A `Remote` of a host. The root has none, so its calls go to the replica.
    Remote(Machine),
    Outside,
}

/// The method that executes some commands.
#[derive(Clone, Debug)]
pub(super) enum Method {
    /// `execute` for one command, and `execute_many` for more.
    List,
    /// `execute_stream`, with this pause before every fifth command.
    Stream(Duration),
    /// `execute_with_key`, for one command.
    Key(String),
}

/// Calls a method of a `Node` or of a `Remote`.
macro_rules! call {
    ($target:ident, $method:ident, $commands:ident) => {
        match $method {
            Method::List if $commands.len() == 1 => {
                vec![$target.execute($commands.remove(0)).await]
            }
            Method::List => $target.execute_many($commands).await,
            Method::Stream(pause) => {
                let commands = stream::iter($commands)
                    .enumerate()
                    .then(move |(at, command)| after(at, pause, command));
                $target.execute_stream(commands).collect().await
            }
            Method::Key(key) => vec![$target.execute_with_key(key, $commands.remove(0)).await],
        }
    };
}

impl From<&Machine> for Via {
    fn from(machine: &Machine) -> Self {
        Self::Replica(machine.clone())
    }
}

/// Evaluates an expression with a `Node`, or another with a `Remote`. See [`on`] for the result.
macro_rules! through {
    ($cluster:expr, $via:expr, $group:expr, |$node:ident| $near:expr, |$remote:ident| $far:expr) => {
        match &$via {
            Via::Outside => {
                let $remote = $cluster.outside::<Lists<2>>($group);
                run_on(&$cluster.world.machine(OUTSIDE), Box::pin(async move { $far })).await
            }
            Via::Replica(machine) | Via::Remote(machine) => {
                let is_near = matches!($via, Via::Replica(_)) || $group == GroupId::ROOT;
                on!(machine, |server| match server.open($group).await {
                    Ok($node) if is_near => $near,
                    _ => {
                        let $remote = server.remote($group);
                        $far
                    }
                })
            }
        }
    };
}

impl Cluster {
    pub(super) fn any_way(&self) -> Via {
        match self.below(6) {
            0 | 1 => Via::Outside,
            2 if self.plan.has(Need::Hosts) => Via::Remote(self.any_machine()),
            _ => Via::Replica(self.any_machine()),
        }
    }

    pub(super) fn outside<A: App>(&self, group: GroupId) -> Remote<A> {
        self.facts().caller.as_ref().expect("the cluster has begun").remote(group)
    }

    /// Returns a command that appends a number that no other command has.
    pub(super) fn append(&self, key: u8) -> Command {
        Command::Append(key, 1 + self.below(1 << 48))
    }

    pub(super) async fn execute(
        &self,
        via: impl Into<Via>,
        group: GroupId,
        command: Command,
    ) -> Outcome {
        self.execute_all(via.into(), group, Method::List, vec![command]).await.remove(0)
    }

    /// Executes commands with one call. Those that a stream has not taken count as interrupted.
    pub(super) async fn execute_all(
        &self,
        via: Via,
        group: GroupId,
        method: Method,
        mut commands: Vec<Command>,
    ) -> Vec<Outcome> {
        let count = commands.len();
        let Some(client) = client_of(&via) else {
            return vec![Err(NotExecuted::Stopped.into()); count];
        };
        let is_stream = matches!(method, Method::Stream(_));
        // The response to a repetition is older than its call.
        let recorded = if let Method::Key(_) = method { &[][..] } else { &commands };
        let begin = |command| self.facts().ledger.begin(client, group, command);
        let calls: Vec<_> = recorded.iter().map(begin).collect();
        let outcomes =
            through!(self, via, group, |node| call!(node, method, commands), |remote| call!(
                remote, method, commands
            ));
        let mut outcomes = outcomes.unwrap_or_else(|| vec![Err(ExecuteError::Unknown); count]);
        if is_stream && outcomes.iter().any(Result::is_err) {
            outcomes.resize(count.max(outcomes.len()), Err(NotExecuted::Interrupted.into()));
        }
        assert_eq!(outcomes.len(), count, "each command has an outcome");
        let indexes = Vec::from_iter(outcomes.iter().flatten().map(|response| response.index));
        assert!(indexes.is_sorted(), "the commands of one call are executed out of order");
        let mut facts = self.facts();
        for (call, outcome) in calls.into_iter().zip(&outcomes) {
            if let Err(ExecuteError::NotExecuted(NotExecuted::Refused(reason))) = outcome {
                panic!("a correct call is refused for good: {reason}");
            }
            facts.ledger.end(call, outcome);
        }
        let is_old = outcomes.contains(&Err(NotExecuted::NotUpgraded.into()));
        assert!(!is_old, "a call asks for an upgrade, although all machines run this release");
        outcomes
    }

    pub(super) async fn read(&self, via: Via, group: GroupId, key: u8) -> Result<Vec<u64>, String> {
        let ended = || format!("{via:?} does not run");
        let call = self.facts().ledger.begin_read(client_of(&via).ok_or_else(ended)?, group, key);
        let lease = self.pick([None, Some(Consistency::Lease)]);
        let list = through!(
            self,
            via,
            group,
            |node| match lease {
                Some(lease) => node.read_with(lease, |lists| lists.list(key)).await,
                None => node.read(|lists| lists.list(key)).await,
            }
            .map_err(|error| error.to_string()),
            |remote| remote.query(Lists::LIST, key).await.map_err(|error| error.to_string())
        );
        let list = list.ok_or_else(ended).flatten();
        self.facts().ledger.end_read(call, list.clone().ok());
        list
    }

    /// Lets the caller outside wait until the first list of a group is longer than `seen`.
    pub(super) async fn wait_for_more(
        &self,
        group: GroupId,
        seen: &[u64],
    ) -> Result<(), QueryError> {
        let call = self.facts().ledger.begin_read(OUTSIDE, group, 0);
        let list = self.outside(group).query(Lists::<2>::LONGER, (0, seen.len())).await?;
        assert!(list.len() > seen.len() && list.starts_with(seen), "{seen:?} became {list:?}");
        self.facts().ledger.end_read(call, Some(list));
        Ok(())
    }
}

/// Returns the machine that makes a call, if it runs.
fn client_of(via: &Via) -> Option<u64> {
    match via {
        Via::Replica(machine) | Via::Remote(machine) => root(machine).map(|_| machine.id()),
        Via::Outside => Some(OUTSIDE),
    }
}

async fn after(position: usize, pause: Duration, command: Command) -> Command {
    if position.is_multiple_of(5) && !pause.is_zero() {
        sleep(pause).await;
    }
    command
}
