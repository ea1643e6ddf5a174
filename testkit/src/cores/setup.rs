//! Starts cores from given terms and logs, if a run of Raft could have left them so.

use std::collections::BTreeMap;

use kontiki_core::{Config, Entry, HardState, Term};

use super::Cores;
use crate::cluster::{CoreCluster, Image, Options, node as id_of};
use crate::conformance::writes::command;

/// The highest term that can be given. Nodes ignore a term that is much further ahead.
const TERM_MAX: u64 = 1 << 31;

/// The first state of a group; [`Cores::setup`] creates it. All nodes begin as followers that know of no
/// commit.
///
/// ```
/// use kontiki_testkit::cores::Cores;
///
/// let mut cores = Cores::setup(3).log(1, &[1, 1, 2]).log(2, &[1, 1]).log(3, &[1]).start()?;
/// cores.elect(2);
/// let refusal = "N1 refuses N2 its vote in t3: its log ends at 3:t2, and the candidate's at 2:t1";
/// assert!(cores.ballots().iter().any(|ballot| ballot.to_string() == refusal));
/// # Ok::<(), kontiki_testkit::cores::InvalidSetup>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Setup {
    options: Options,
    logs: BTreeMap<u64, Vec<u64>>,
    terms: BTreeMap<u64, u64>,
    votes: BTreeMap<u64, u64>,
}

/// The reason why a [`Setup`] cannot start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSetup(String);

impl Setup {
    pub(super) fn new(nodes: u64) -> Self {
        let config = Config { check_invariants: true, ..Config::new(id_of(1)) };
        Self {
            options: Options { nodes, config, ..Options::default() },
            logs: BTreeMap::new(),
            terms: BTreeMap::new(),
            votes: BTreeMap::new(),
        }
    }

    /// Sets the seed of the election timeouts, which decide who campaigns in
    /// [`run_for`](Cores::run_for). 1 by default.
    pub fn seed(mut self, seed: u64) -> Self {
        self.options.seed = seed;
        self
    }

    /// Changes the settings of all nodes. Their `id` is ignored.
    pub fn configure(mut self, configure: impl FnOnce(&mut Config)) -> Self {
        configure(&mut self.options.config);
        self
    }

    /// Sets the log of a node, as the term of each entry from index 1 on. The entry at index 3 of term 2
    /// has the command `3:t2`. Empty by default.
    pub fn log(mut self, node: u64, terms: &[u64]) -> Self {
        self.logs.insert(node, terms.to_vec());
        self
    }

    /// Sets the current term of a node. By default, that is the highest term in any log.
    pub fn term(mut self, node: u64, term: u64) -> Self {
        self.terms.insert(node, term);
        self
    }

    /// Sets the vote of a node in its current term. By default, a node has not voted. But a term with entries
    /// has had its leader, so a node in that term has voted for the node with the most of those entries.
    pub fn vote(mut self, node: u64, candidate: u64) -> Self {
        self.votes.insert(node, candidate);
        self
    }

    /// Starts the nodes.
    ///
    /// # Errors
    /// Fails if a node does not exist, the settings are invalid, or the terms, votes and logs contradict the
    /// rules of Raft.
    pub fn start(self) -> Result<Cores, InvalidSetup> {
        self.check().map_err(InvalidSetup)?;
        let mut cluster = CoreCluster::new(self.options.clone());
        cluster.record_ballots();
        for node in self.nodes().filter(|node| self.term_of(*node) > 0) {
            let vote = self.vote_of(node).map(id_of);
            let hard_state =
                HardState { term: Term(self.term_of(node)), vote, ..HardState::default() };
            let log = (1..).zip(self.log_of(node)).map(|(index, term)| entry(index, *term));
            let image = Image::new(cluster.founders().clone(), hard_state, log.collect());
            cluster.crash(id_of(node), 0);
            cluster.replace_disk(id_of(node), image);
            cluster.restart(id_of(node));
        }
        Ok(Cores { cluster, proposed: Default::default() })
    }

    fn check(&self) -> Result<(), String> {
        let count = self.options.nodes;
        if count == 0 {
            return Err("a group needs at least one node".into());
        }
        self.options.config.validate().map_err(|error| format!("invalid settings: {error}"))?;
        let named = self.logs.keys().chain(self.terms.keys()).chain(self.votes.keys());
        if let Some(node) =
            named.chain(self.votes.values()).find(|node| !(1..=count).contains(node))
        {
            return Err(format!("there is no node {node}; the nodes are 1 to {count}"));
        }
        self.nodes().try_for_each(|node| self.check_node(node))?;
        self.check_logs_match()?;
        self.check_elected()
    }

    fn check_node(&self, node: u64) -> Result<(), String> {
        let log = self.log_of(node);
        let term = self.term_of(node);
        if log.contains(&0) || !log.is_sorted() {
            return Err(format!(
                "the log of N{node} is {log:?}; its terms must begin at 1 or later, and never decrease"
            ));
        }
        if let Some(last) = log.last().filter(|last| **last > term) {
            return Err(format!("N{node} is in term {term}, but has an entry of term {last}"));
        }
        if term > TERM_MAX {
            return Err(format!("N{node} is in term {term}; give terms up to {TERM_MAX}"));
        }
        if term == 0 && self.votes.contains_key(&node) {
            return Err(format!(
                "N{node} has a vote in term 0, which has no election; give it a term"
            ));
        }
        Ok(())
    }

    /// Raft §5.3: all entries of a term come from one leader, which had one log before them.
    fn check_logs_match(&self) -> Result<(), String> {
        let mut prefixes = BTreeMap::new();
        for (node, log) in &self.logs {
            for term in log {
                let prefix = &log[..log.partition_point(|earlier| earlier < term)];
                let (other, theirs) = *prefixes.entry(term).or_insert((node, prefix));
                if theirs != prefix {
                    return Err(format!(
                        "N{other} and N{node} have entries of term {term}, but differ before them: \
                         {theirs:?} and {prefix:?}; one leader wrote those entries, so the logs must match"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Raft §5.2: a majority has voted for the leader of the newest entries, or has moved on since.
    fn check_elected(&self) -> Result<(), String> {
        let term = self.newest_term();
        let has_majority = |leader| {
            let voters = self.nodes().filter(|node| {
                let own = self.term_of(*node);
                own > term || own == term && self.vote_of(*node) == Some(leader)
            });
            2 * voters.count() as u64 > self.options.nodes
        };
        if term == 0 || self.nodes().any(has_majority) {
            return Ok(());
        }
        Err(format!(
            "a log has entries of term {term}, but no majority can have elected their leader; raise the \
             terms of more nodes to {term}, and let them vote alike"
        ))
    }

    fn nodes(&self) -> impl Iterator<Item = u64> + use<> {
        1..=self.options.nodes
    }

    fn log_of(&self, node: u64) -> &[u64] {
        self.logs.get(&node).map_or(&[], Vec::as_slice)
    }

    fn newest_term(&self) -> u64 {
        self.logs.values().flatten().copied().max().unwrap_or_default()
    }

    fn term_of(&self, node: u64) -> u64 {
        self.terms.get(&node).copied().unwrap_or_else(|| self.newest_term())
    }

    fn vote_of(&self, node: u64) -> Option<u64> {
        let term = self.term_of(node);
        let count = |node: &u64| self.log_of(*node).iter().filter(|of| **of == term).count();
        let leader = self.nodes().filter(|node| count(node) > 0).max_by_key(count);
        self.votes.get(&node).copied().or(leader)
    }
}

fn entry(index: u64, term: u64) -> Entry {
    command(index, term, format!("{index}:t{term}").as_bytes())
}

impl std::fmt::Display for InvalidSetup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvalidSetup {}
