//! The command `kontiki app`: the remedies for an embedded service that does not serve.

use std::process::ExitCode;

use clap::{Args, Subcommand, value_parser};
use futures_util::future::join_all;
use kontiki::NodeId;
use kontiki::kontiki_grpc::internal::operator::{
    ActivateRequest, ForceRequest, GroupState, NodeState,
};

use super::ids::{MemberArg, in_group, is_named};
use super::{Connect, Failure, block_on, show};

#[derive(Subcommand)]
pub(super) enum AppCommand {
    /// Activate a version once all members run it; this cannot be undone
    ActivateVersion(ActivateArgs),
    /// Let all replicas take the state of one member; use this only if no node serves
    ForceState(ForceArgs),
}

#[derive(Args)]
pub(super) struct ActivateArgs {
    /// App::VERSION of the new release
    #[arg(value_name = "VERSION", value_parser = value_parser!(u32).range(1..))]
    number: u32,
    #[command(flatten)]
    target: Target,
}

#[derive(Args)]
pub(super) struct ForceArgs {
    /// Id of the node or host whose state is kept; it must be among the endpoints
    member: MemberArg,
    /// Confirm that the other replicas lose everything in which they differ
    #[arg(long, required = true)]
    accept_that_data_may_be_lost: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Args)]
struct Target {
    /// Group on hosts, in decimal; 0 is the root
    #[arg(long, value_name = "ID", default_value_t = 0)]
    group: u64,
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn run(command: AppCommand) -> Result<ExitCode, Failure> {
    match command {
        AppCommand::ActivateVersion(args) => block_on(activate(args))?,
        AppCommand::ForceState(args) => block_on(force(args))?,
    }
}

/// Asks one endpoint after the other, because a node may have diverged, and a host may lack the group.
async fn activate(ActivateArgs { number, target }: ActivateArgs) -> Result<ExitCode, Failure> {
    let mut reasons = Vec::new();
    for node in target.connect.nodes()? {
        match node.activate_version(ActivateRequest { group: target.group, version: number }).await
        {
            Ok(()) => return show(format!("Version {number} is active\n").as_bytes()),
            Err(failure) => reasons.push(failure.to_string()),
        }
    }
    reasons.dedup();
    Err(Failure::new(reasons.join("\n")))
}

async fn force(ForceArgs { member, target, .. }: ForceArgs) -> Result<ExitCode, Failure> {
    let Target { group, connect } = target;
    let id = member.in_group(&connect.group()?.inspect().await?)?;
    let nodes = connect.nodes()?;
    let asked = nodes.iter().map(async |node| Some((node, node.inspect().await.ok()?)));
    let answers: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    let Some((node, chosen)) = answers.iter().find(|(_, state)| has_id(state, id)) else {
        return Err(Failure::new(format!(
            "no endpoint answers as member {member}; start it, and pass its address in --endpoints"
        )));
    };
    let replicas = answers.iter().filter_map(|(_, state)| listed(state, group));
    let hosts = Vec::from_iter(replicas.flat_map(|replica| replica.hosts.iter().copied()));
    let verdict_on = |state: &NodeState| soundness(state, group, &hosts);
    let has = |verdict| answers.iter().find(|(_, state)| verdict_on(state) == Some(verdict));
    let is_sound = verdict_on(chosen) == Some(true);
    if is_sound && has(false).is_none() {
        return Err(Failure::new(format!(
            "no replica of group {group} at these endpoints has diverged; pass all endpoints, and \
             on hosts also pass --group"
        )));
    }
    if !is_sound && let Some((_, sound)) = has(true) {
        return Err(Failure::new(format!(
            "member {} has not diverged, and would lose acknowledged results; choose that member, or stop it first",
            in_group(sound, sound.node)
        )));
    }
    node.force_state(ForceRequest { group, node: chosen.node }).await?;
    let name = in_group(chosen, chosen.node);
    show(format!("The group takes the state of member {name}\n").as_bytes())
}

/// Returns whether the replica of the group on a node is sound, if the node has one. `hosts` are those of
/// the group, if any endpoint has named them.
fn soundness(node: &NodeState, group: u64, hosts: &[u64]) -> Option<bool> {
    if group == 0 {
        return node.app.as_ref().map(|app| app.divergence.is_none());
    }
    if let Some(replica) = listed(node, group) {
        return Some(replica.failure.is_none());
    }
    // A host lists only some of many replicas, and the failed ones first.
    let is_cut = node.host.as_ref().is_some_and(|host| host.groups > host.listed.len() as u64);
    let may_have_replica = hosts.is_empty()
        || hosts.iter().copied().filter_map(NodeId::new).any(|id| has_id(node, id));
    (is_cut && may_have_replica).then_some(true)
}

fn listed(node: &NodeState, group: u64) -> Option<&GroupState> {
    node.host.as_ref()?.listed.iter().find(|replica| replica.id == group)
}

fn has_id(node: &NodeState, id: NodeId) -> bool {
    node.members.iter().any(|member| member.id == node.node && is_named(member, id))
}

#[cfg(test)]
mod tests {
    use kontiki::kontiki_grpc::internal::operator::{HostState, MemberView};

    use super::*;

    /// Returns host 2, which has so many replicas, and lists only the failed one of group 7.
    fn host(groups: u64) -> NodeState {
        let failed =
            GroupState { id: 7, failure: Some("diverged".into()), ..GroupState::default() };
        NodeState {
            node: 2,
            members: vec![MemberView { id: 2, ..MemberView::default() }],
            host: Some(HostState { groups, listed: vec![failed], ..HostState::default() }),
            ..NodeState::default()
        }
    }

    #[test]
    fn a_replica_that_its_host_does_not_list_counts_as_sound() {
        assert_eq!(soundness(&host(3000), 7, &[1, 2, 3]), Some(false));
        assert_eq!(soundness(&host(3000), 8, &[1, 2, 3]), Some(true));
        assert_eq!(soundness(&host(3000), 8, &[]), Some(true));
        assert_eq!(soundness(&host(3000), 8, &[1, 3, 4]), None);
        assert_eq!(soundness(&host(1), 8, &[1, 2, 3]), None);
    }
}
