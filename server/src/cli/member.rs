//! The command `kontiki member`, with the output of etcdctl where the commands are the same.

mod addresses;
mod embedded;

use std::process::ExitCode;

use crate::admin::Admin;
use crate::config::{HttpUrl, UrlList};
use crate::proto::etcdserverpb::{Member, MemberAddRequest};
use crate::proto::kontiki::member_change::Change;
use crate::proto::kontiki::{
    ChangeMembersRequest, MemberChange, NewAddress, NewMember, NewPriority,
};
use clap::{Args, Subcommand};
use kontiki::NodeId;
use kontiki::membership::Change as GroupChange;
use serde_json::json;

use self::addresses::PeerAddresses;
use super::embedded::of_store;
use super::ids::MemberArg;
use super::{Connect, Failure, block_on, show};

#[derive(Subcommand)]
pub(super) enum MemberCommand {
    /// List the members
    List(ListArgs),
    /// Add a member; it is promoted to a voter as soon as it has caught up
    Add(AddArgs),
    /// Remove a member permanently
    Remove(RemoveArgs),
    /// Change the peer URLs of a member
    Update(UpdateArgs),
    /// Promote a learner that has caught up to a voter
    Promote(IdArgs),
    /// Demote a voter to a learner
    Demote(IdArgs),
    /// Add a member and remove another one as soon as the new member votes
    Replace(ReplaceArgs),
    /// Cancel pending promotions and replacements
    Cancel(CancelArgs),
    /// Set the priority of a member; the up-to-date member with the highest priority leads
    SetPriority(PriorityArgs),
    /// Transfer leadership to another member
    MoveLeader(MoveLeaderArgs),
}

#[derive(Args)]
pub(super) struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct AddArgs {
    /// Value of --name that the new member will be started with; in an embedded group, its id in
    /// hexadecimal
    name: String,
    /// Peer URLs of the new member, comma-separated; in an embedded group also HOST:PORT
    #[arg(long, value_name = "URLS")]
    peer_urls: PeerAddresses,
    /// Keep the member a learner until it is promoted manually
    #[arg(long)]
    learner: bool,
    /// Read the id of the new member of an embedded group in decimal, as Node::builder takes it
    #[arg(long)]
    decimal: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct IdArgs {
    /// Id of the member, as printed by kontiki member list
    id: MemberArg,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct RemoveArgs {
    /// Id of the member, as printed by kontiki member list
    id: MemberArg,
    /// Remove the member even if the remaining voters have no live quorum, or a group may need a silent
    /// host for its majority
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct UpdateArgs {
    /// Id of the member, as printed by kontiki member list
    id: MemberArg,
    /// New peer URLs of the member, comma-separated; in an embedded group also HOST:PORT
    #[arg(long, value_name = "URLS")]
    peer_urls: PeerAddresses,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct ReplaceArgs {
    /// Id of the member to remove, as printed by kontiki member list
    id: MemberArg,
    /// Value of --name that the new member will be started with; in an embedded group, its id in
    /// hexadecimal [default, only in an embedded group: a new member at the same address]
    #[arg(requires = "peer_urls")]
    name: Option<String>,
    /// Peer URLs of the new member, comma-separated; in an embedded group also HOST:PORT
    #[arg(long, value_name = "URLS", requires = "name")]
    peer_urls: Option<PeerAddresses>,
    /// Replace the member even if the voters have no live quorum, or a group may need a silent host
    /// for its majority
    #[arg(long, requires = "name")]
    force: bool,
    /// Read the id of the new member of an embedded group in decimal, as Node::builder takes it
    #[arg(long, requires = "name")]
    decimal: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct CancelArgs {
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct PriorityArgs {
    /// Id of the member, as printed by kontiki member list
    id: MemberArg,
    /// Priority, 0 to 255
    priority: u8,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct MoveLeaderArgs {
    /// Id of the new leader [default: the most suitable member]
    id: Option<MemberArg>,
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn run(command: MemberCommand) -> Result<ExitCode, Failure> {
    match command {
        MemberCommand::List(args) => list(&args),
        MemberCommand::Add(args) => add(&args),
        MemberCommand::Remove(RemoveArgs { id, force, connect }) => {
            let id = change(&connect, id, Change::Remove, GroupChange::Remove, force)?;
            show(format!("Member {id} removed\n").as_bytes())
        }
        MemberCommand::Update(args) => update(&args),
        MemberCommand::Promote(IdArgs { id, connect }) => {
            let id = change(&connect, id, Change::Promote, GroupChange::Promote, false)?;
            show(format!("Member {id} promoted to voter\n").as_bytes())
        }
        MemberCommand::Demote(IdArgs { id, connect }) => {
            let id = change(&connect, id, Change::Demote, GroupChange::Demote, false)?;
            show(format!("Member {id} demoted to learner\n").as_bytes())
        }
        MemberCommand::Replace(args) => replace(&args),
        MemberCommand::Cancel(CancelArgs { connect }) => {
            if !change_store(&connect, Change::Cancel(true), false)? {
                embedded::change(&connect, false, |_| Ok(vec![GroupChange::Cancel]))?;
            }
            show(b"Pending membership changes cancelled\n")
        }
        MemberCommand::SetPriority(PriorityArgs { id, priority, connect }) => {
            let store = |id| Change::SetPriority(NewPriority { id, priority: priority.into() });
            let id =
                change(&connect, id, store, |id| GroupChange::SetPriority(id, priority), false)?;
            show(format!("Priority of member {id} set to {priority}\n").as_bytes())
        }
        MemberCommand::MoveLeader(MoveLeaderArgs { id, connect }) => {
            let to = id.map_or(0, |id| id.hex.get());
            let leader = match of_store(block_on(connect.client()?.transfer_leadership(to))?)? {
                Some(response) => format!("{:x}", response.leader),
                None => embedded::move_leader(&connect, id)?,
            };
            show(format!("Leadership transferred to member {leader}\n").as_bytes())
        }
    }
}

/// Changes a member in the form that the endpoints take: that of the store, or of an embedded group. Returns
/// its id for a message.
fn change(
    connect: &Connect,
    id: MemberArg,
    store: impl FnOnce(u64) -> Change,
    group: impl FnOnce(NodeId) -> GroupChange,
    force: bool,
) -> Result<String, Failure> {
    if change_store(connect, store(id.hex.get()), force)? {
        return Ok(id.to_string());
    }
    embedded::change_member(connect, id, group, force)
}

/// Returns false if the endpoints are those of an embedded group.
fn change_store(connect: &Connect, change: Change, force: bool) -> Result<bool, Failure> {
    let answer = block_on(connect.client()?.change_members(request(vec![change], force)))?;
    Ok(of_store(answer)?.is_some())
}

fn update(UpdateArgs { id, peer_urls, connect }: &UpdateArgs) -> Result<ExitCode, Failure> {
    let group = |id| GroupChange::SetAddress(id, peer_urls.to_string());
    let id = match peer_urls.for_store(None, connect)? {
        Some(urls) => {
            let store = |id| Change::SetAddress(NewAddress { id, peer_urls: url_strings(&urls.0) });
            change(connect, *id, store, group, false)?
        }
        None => embedded::change_member(connect, *id, group, false)?,
    };
    show(format!("Member {id} updated: peer URLs {peer_urls}\n").as_bytes())
}

fn request(changes: Vec<Change>, force: bool) -> ChangeMembersRequest {
    let changes = changes.into_iter().map(|change| MemberChange { change: Some(change) }).collect();
    ChangeMembersRequest { changes, expected: None, force }
}

fn list(args: &ListArgs) -> Result<ExitCode, Failure> {
    let Some(response) = of_store(block_on(args.connect.client()?.members())?)? else {
        return embedded::list(args);
    };
    if args.json {
        let members: Vec<_> = response.members.iter().map(member_json).collect();
        show(format!("{:#}\n", json!(members)).as_bytes())
    } else {
        let lines: String = response.members.iter().map(|it| member_line(it) + "\n").collect();
        show(lines.as_bytes())
    }
}

fn add(args: &AddArgs) -> Result<ExitCode, Failure> {
    let AddArgs { name, peer_urls, learner, connect, .. } = args;
    let Some(peer_urls) = peer_urls.for_store(Some(name), connect)? else {
        return embedded::add(args);
    };
    let request = MemberAddRequest { peer_ur_ls: url_strings(&peer_urls.0), is_learner: *learner };
    let Some(response) = of_store(block_on(connect.client()?.add_member(request))?)? else {
        return embedded::add(args);
    };
    let (id, cluster) =
        (response.member.map_or(0, |it| it.id), response.header.map_or(0, |it| it.cluster_id));
    let head = format!("Member {id:x} added to cluster {cluster:x}\n")
        + &certificate_hint(id, name, peer_urls);
    show((head + &join_variables(id, name, peer_urls, &response.members)).as_bytes())
}

fn replace(args: &ReplaceArgs) -> Result<ExitCode, Failure> {
    let ReplaceArgs { id, name, peer_urls, force, connect, .. } = args;
    let (Some(name), Some(addresses)) = (name, peer_urls) else {
        return embedded::replace_in_place(*id, connect);
    };
    let Some(peer_urls) = addresses.for_store(Some(name), connect)? else {
        return embedded::replace(args, name, addresses);
    };
    let old = id.hex.get();
    let new = NewMember { id: 0, peer_urls: url_strings(&peer_urls.0) };
    let request = request(vec![Change::AddVoter(new), Change::Remove(old)], *force);
    let client = connect.client()?;
    let replacing = async {
        client.change_members(request).await?;
        client.members().await
    };
    let Some(members) = of_store(block_on(replacing)?)?.map(|list| list.members) else {
        return embedded::replace(args, name, addresses);
    };
    let is_new = |member: &&Member| {
        let mut found = member.peer_ur_ls.clone();
        let mut wanted = url_strings(&peer_urls.0);
        found.sort();
        wanted.sort();
        found == wanted
    };
    let id = members.iter().find(is_new).map_or(0, |member| member.id);
    let head =
        format!("Member {id:x} added; member {old:x} will be removed when {name} has caught up\n")
            + &certificate_hint(id, name, peer_urls);
    let others: Vec<Member> = members.into_iter().filter(|member| member.id != old).collect();
    show((head + &join_variables(id, name, peer_urls, &others)).as_bytes())
}

/// Returns the command that makes the certificate of a member with https URLs.
fn certificate_hint(id: u64, name: &str, peer_urls: &UrlList) -> String {
    let members: Vec<String> = peer_urls.0.iter().map(|url| format!("{name}={url}")).collect();
    match peer_urls.0.iter().any(HttpUrl::is_https) {
        true => {
            format!("Make its certificate: kontiki cert node --id={id:x} {}\n", members.join(","))
        }
        false => String::new(),
    }
}

/// Returns the environment variables that the new member has to be started with.
fn join_variables(id: u64, name: &str, peer_urls: &UrlList, members: &[Member]) -> String {
    let of = |member: &Member| {
        let name = if member.id == id { name } else { &member.name }.to_owned();
        // A member that has not started yet has no name. Joining works with any name.
        let name = if name.is_empty() { format!("{:x}", member.id) } else { name };
        let urls = member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"));
        urls.collect::<Vec<_>>()
    };
    let cluster: Vec<String> = members.iter().flat_map(of).collect();
    format!(
        "\nKONTIKI_NAME=\"{name}\"\nKONTIKI_INITIAL_CLUSTER=\"{}\"\n\
         KONTIKI_INITIAL_ADVERTISE_PEER_URLS=\"{peer_urls}\"\n\
         KONTIKI_INITIAL_CLUSTER_STATE=\"existing\"\n",
        cluster.join(",")
    )
}

fn url_strings(urls: &[HttpUrl]) -> Vec<String> {
    urls.iter().map(ToString::to_string).collect()
}

/// Formats a member like etcdctl: id, status, name, peer URLs, client URLs, learner. A member
/// without a name has not started since it was added.
fn member_line(member: &Member) -> String {
    [
        format!("{:x}", member.id),
        if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
        member.name.clone(),
        member.peer_ur_ls.join(","),
        member.client_ur_ls.join(","),
        member.is_learner.to_string(),
    ]
    .map(|field| super::printable::name(&field))
    .join(", ")
}

fn member_json(member: &Member) -> serde_json::Value {
    json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "peer_urls": member.peer_ur_ls,
        "client_urls": member.client_ur_ls,
        "is_learner": member.is_learner,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_with_https_urls_needs_a_certificate_with_its_id() {
        let hint = |urls: &str| certificate_hint(0x1f, "n4", &urls.parse().expect("URLs"));
        assert_eq!(hint("http://a:1"), "");
        let command = "kontiki cert node --id=1f n4=https://a:1,n4=https://b:1\n";
        assert_eq!(hint("https://a:1,https://b:1"), format!("Make its certificate: {command}"));
    }

    #[test]
    fn join_variables_list_all_members() {
        let member = |id, name: &str, urls: &[&str]| Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: urls.iter().map(|&url| url.to_owned()).collect(),
            ..Member::default()
        };
        let members = [
            member(1, "n1", &["http://a:1", "http://a:2"]),
            member(2, "", &["http://b:1"]),
            member(0x1f, "", &["http://c:1"]),
        ];
        let text = join_variables(2, "n2", &"http://b:1".parse().expect("URLs"), &members);
        let expected = "KONTIKI_INITIAL_CLUSTER=\"n1=http://a:1,n1=http://a:2,n2=http://b:1,\
                        1f=http://c:1\"\n";
        assert!(text.contains(expected), "{text}");
    }
}
