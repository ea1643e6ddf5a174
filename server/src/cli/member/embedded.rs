//! The command `kontiki member` on an embedded group. Its members have no names, and the operator
//! chooses their ids.

use std::process::ExitCode;

use kontiki::NodeId;
use kontiki::kontiki_grpc::internal::operator::NodeState;
use kontiki::membership::{Change, ChangeSet, NewMember};
use serde_json::json;

use super::{AddArgs, ListArgs, PeerAddresses, ReplaceArgs};
use crate::admin::inspected;
use crate::cli::embedded::of_store;
use crate::cli::ids::{MemberArg, in_group, is_named, node_id};
use crate::cli::status::{member_json, member_table};
use crate::cli::{Connect, Failure, block_on, show};

pub(super) fn list(args: &ListArgs) -> Result<ExitCode, Failure> {
    let node = block_on(args.connect.group()?.inspect())??;
    let inspected = inspected(&node);
    if args.json {
        let members: Vec<_> =
            inspected.members.iter().map(|member| member_json(member, Some(&node))).collect();
        return show(format!("{:#}\n", json!(members)).as_bytes());
    }
    show(member_table(&inspected, Some(&node)).without_empty_columns().boxed().as_bytes())
}

pub(super) fn add(args: &AddArgs) -> Result<ExitCode, Failure> {
    let id = new_id(&args.name, args.decimal)?;
    let node = change(&args.connect, false, |node| {
        let new = NewMember { id, address: spelled_as_known(&args.peer_urls, node) };
        Ok(vec![if args.learner { Change::AddLearner(new) } else { Change::AddVoter(new) }])
    })?;
    let head = format!("Member {id:#} added to cluster {:x}\n", node.cluster);
    show((head + &how_to_start(id, &node, None)).as_bytes())
}

pub(super) fn replace(
    args: &ReplaceArgs,
    name: &str,
    addresses: &PeerAddresses,
) -> Result<ExitCode, Failure> {
    let (typed, id) = (args.id, new_id(name, args.decimal)?);
    let node = change(&args.connect, args.force, |node| {
        let old = typed.in_group(node)?;
        let address = spelled_as_known(addresses, node);
        if node.members.iter().any(|member| is_named(member, old) && member.address == address) {
            return Err(Failure::usage(format!(
                "member {typed} has this address; to keep it, run kontiki member replace {typed} \
                 without a new id and --peer-urls"
            )));
        }
        Ok(vec![Change::AddVoter(NewMember { id, address }), Change::Remove(old)])
    })?;
    let old = typed.in_group(&node)?;
    let head =
        format!("Member {id:#} added; member {old:#} will be removed when {id:#} has caught up\n");
    show((head + &how_to_start(id, &node, Some(old))).as_bytes())
}

/// Replaces a member that has lost its disk by a new one with the same address.
pub(super) fn replace_in_place(old: MemberArg, connect: &Connect) -> Result<ExitCode, Failure> {
    if of_store(block_on(connect.client()?.status())?)?.is_some() {
        return Err(Failure::usage(format!(
            "the store needs the name and the URLs of the new member; run kontiki member replace \
             {old} NAME --peer-urls URLS"
        )));
    }
    let group = connect.group()?;
    let old = block_on(async {
        let old = old.in_group(&group.inspect().await?)?;
        group.replace_member(old.get()).await.map(|_| old)
    })??;
    let text = format!(
        "Member {old:#} has a new generation, which takes its place when it has caught up\nStart the node \
         with its former settings, Builder::never_found and an empty data directory\n"
    );
    show(text.as_bytes())
}

/// Changes one member, and returns its given id.
pub(super) fn change_member(
    connect: &Connect,
    id: MemberArg,
    make: impl FnOnce(NodeId) -> Change,
    force: bool,
) -> Result<String, Failure> {
    let node = change(connect, force, |node| Ok(vec![make(id.in_group(node)?)]))?;
    Ok(format!("{:#}", id.in_group(&node)?))
}

/// Makes the changes that `decide` returns for the state of a node. Returns that state.
pub(super) fn change(
    connect: &Connect,
    force: bool,
    decide: impl FnOnce(&NodeState) -> Result<Vec<Change>, Failure>,
) -> Result<NodeState, Failure> {
    let group = connect.group()?;
    block_on(async {
        // This call may be retried, so it finds a working node for the change, which may not.
        let node = group.inspect().await?;
        group.change_members(ChangeSet { changes: decide(&node)?, expected: None, force }).await?;
        Ok(node)
    })?
}

/// Returns the name of the new leader.
pub(super) fn move_leader(connect: &Connect, to: Option<MemberArg>) -> Result<String, Failure> {
    let group = connect.group()?;
    block_on(async {
        let node = group.inspect().await?;
        let to = to.map(|member| member.in_group(&node)).transpose()?;
        Ok(in_group(&node, group.transfer_leadership(to.map_or(0, NodeId::get)).await?))
    })?
}

fn new_id(name: &str, is_decimal: bool) -> Result<NodeId, Failure> {
    let id = if is_decimal { name.parse().ok().and_then(NodeId::new) } else { node_id(name).ok() };
    id.ok_or_else(|| {
        Failure::usage(format!(
            "members of an embedded group have no names; instead of {name:?}, pass the id of the \
             new member in hexadecimal, or in decimal with --decimal"
        ))
    })
}

/// Returns the address as the membership spells it, if a member has it with or without a scheme.
/// The group compares addresses as text.
fn spelled_as_known(addresses: &PeerAddresses, node: &NodeState) -> String {
    let given = addresses.to_string();
    let plain = |text: &str| text.replace("https://", "").replace("http://", "").replace('/', "");
    let known =
        node.members.iter().find(|it| plain(&it.address).eq_ignore_ascii_case(&plain(&given)));
    known.map_or(given, |member| member.address.clone())
}

/// Returns the call that starts the new member.
fn how_to_start(id: NodeId, node: &NodeState, replaced: Option<NodeId>) -> String {
    let others =
        node.members.iter().filter(|member| !replaced.is_some_and(|old| is_named(member, old)));
    let others = others.map(|member| member.address.as_str());
    let others: Vec<&str> = others.filter(|address| !address.is_empty()).collect();
    // The builder takes a number, which people write in decimal.
    format!("Start it with an empty data directory: Node::builder({}).join({others:?})\n", id.get())
}
