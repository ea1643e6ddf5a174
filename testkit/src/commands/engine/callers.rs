//! Executes commands and reads, and records them for the check of linearizability.

use std::sync::Arc;

use kontiki::{Consistency, ExecuteError, GroupId, NotExecuted};
use kontiki_platform::JoinSet;
use kontiki_testkit::history::CallId;
use kontiki_testkit::history::list::{Input, Output};
use kontiki_testkit::world::Machine;

use super::service::{Command, on};
use super::site::{Site, pause};

/// The lists of each group.
pub(super) const KEYS: [u8; 2] = [0, 1];
/// The most calls in flight.
const CALLS_MAX: usize = 12;

/// Calls random groups from random machines, until the future is dropped.
pub(super) async fn run(site: Arc<Site>) {
    let mut dice = site.world.dice();
    let pause_ms = dice.pick(&[100, 200, 1500]);
    let mut calls = JoinSet::new();
    loop {
        if calls.len() == CALLS_MAX {
            calls.join_next().await;
        }
        pause(&mut dice, pause_ms).await;
        calls.spawn(call(Arc::clone(&site)));
    }
}

async fn call(site: Arc<Site>) {
    let mut dice = site.world.dice();
    let machine = site.any_machine(&mut dice);
    let group = site.any_group(&mut dice);
    let key = dice.pick(&KEYS);
    let command = match dice.below(40) {
        0 => Command::Panic(key),
        1 => Command::Schedule,
        2 => Command::Novelty,
        3..8 => Command::Read(key),
        8..14 => return read(&site, &machine, group, key, Consistency::Lease).await,
        14..20 => return read(&site, &machine, group, key, Consistency::Linearizable).await,
        20..23 => Command::ballast(dice.below(20_000)),
        23..26 => {
            let numbers = [(); 3].map(|()| 1 + dice.below(1 << 48));
            return append_many(&site, &machine, group, key, numbers).await;
        }
        _ => Command::Append(key, 1 + dice.below(1 << 48)),
    };
    drop(execute(&site, &machine, group, command).await);
}

/// Executes a command on the machine's replica, or remotely if it has none.
pub(super) async fn execute(
    site: &Site,
    machine: &Machine,
    group: GroupId,
    command: Command,
) -> Result<Vec<u64>, ExecuteError> {
    if super::site::root(machine).is_none() {
        return Err(NotExecuted::Stopped.into());
    }
    let call = match command {
        Command::Append(key, number) => {
            Some(begin(site, machine, group, key, Input::Append(number)))
        }
        Command::Read(key) => Some(begin(site, machine, group, key, Input::Read)),
        _ => None,
    };
    let sent = command.clone();
    let result = on!(machine, |it| match it.open(group).await {
        Ok(node) => node.execute(sent).await,
        Err(_) => it.remote(group).execute(sent).await,
    });
    let result = result.unwrap_or(Err(ExecuteError::Unknown));
    match (call, command, &result) {
        (Some(call), Command::Append(..), Ok(length)) => {
            end(site, call, Output::Appended(length[0]))
        }
        (Some(call), _, Ok(list)) => end(site, call, Output::List(list.clone())),
        (Some(call), _, Err(ExecuteError::NotExecuted(_))) => site.facts().history.refused(call),
        (_, Command::Panic(_), Ok(_)) => panic!("a command that panics has succeeded"),
        _ => {}
    }
    result
}

async fn append_many(site: &Site, machine: &Machine, group: GroupId, key: u8, numbers: [u64; 3]) {
    if super::site::root(machine).is_none() {
        return;
    }
    let calls = numbers.map(|number| begin(site, machine, group, key, Input::Append(number)));
    let commands = numbers.map(|number| Command::Append(key, number));
    let outcomes = on!(machine, |it| match it.open(group).await {
        Ok(node) => node.execute_many(commands).await,
        Err(_) => it.remote(group).execute_many(commands).await,
    });
    for (call, outcome) in calls.into_iter().zip(outcomes.unwrap_or_default()) {
        match outcome {
            Ok(length) => end(site, call, Output::Appended(length[0])),
            Err(ExecuteError::NotExecuted(_)) => site.facts().history.refused(call),
            Err(_) => {}
        }
    }
}

async fn read(site: &Site, machine: &Machine, group: GroupId, key: u8, consistency: Consistency) {
    let call = begin(site, machine, group, key, Input::Read);
    let list = on!(machine, |it| {
        let node = it.open(group).await.ok()?;
        match consistency {
            Consistency::Linearizable => node.read(|lists| lists.list(key)).await.ok(),
            _ => node.read_with(consistency, |lists| lists.list(key)).await.ok(),
        }
    });
    match list.flatten() {
        Some(list) => end(site, call, Output::List(list)),
        None => site.facts().history.refused(call),
    }
}

pub(super) fn begin(
    site: &Site,
    machine: &Machine,
    group: GroupId,
    key: u8,
    input: Input,
) -> CallId {
    let facts = &mut *site.facts();
    facts.events += 1;
    facts.history.call(machine.id(), facts.events, format!("group {group}, list {key}"), input)
}

pub(super) fn end(site: &Site, call: CallId, output: Output) {
    let facts = &mut *site.facts();
    facts.events += 1;
    facts.history.ok(call, facts.events, output);
}
