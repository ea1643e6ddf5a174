//! The command `kontiki status`: prints the status of each endpoint, and of the members as the
//! leader sees them.

mod corruption;
mod embedded;
mod groups;
mod placement;

use std::collections::BTreeMap;
use std::process::ExitCode;

use crate::admin::Admin;
use crate::proto::etcdserverpb::StatusResponse;
use crate::proto::kontiki::{InspectResponse, InspectedMember, Progress};
use clap::Args;
use kontiki::kontiki_grpc::internal::operator::NodeState;
use kontiki_client::{Client, ClientError, ClientUrl};
use serde_json::json;

use super::embedded::{Group, of_store};
use super::failure::print_error;
use super::ids::in_group;
use super::{Align, Connect, Failure, Table, block_on, print};

#[derive(Args)]
#[command(after_help = "Exit codes: 0 healthy, 1 an endpoint does not answer, has no leader or \
    reports an alarm or another problem, the leader does not hear a voter, or the endpoints belong to \
    different clusters")]
pub(super) struct StatusArgs {
    /// Print JSON instead of tables
    #[arg(long)]
    json: bool,
    /// List the groups of embedded hosts: up to 1000 of each, those with problems first
    #[arg(long)]
    groups: bool,
    #[command(flatten)]
    connect: Connect,
}

/// The fields of the JSON output that an embedded node does not have.
const STORE_FIELDS: [&str; 4] = ["revision", "version", "db_size", "db_size_in_use"];

/// The response of an endpoint.
struct Answer {
    endpoint: ClientUrl,
    status: StatusResponse,
    /// `None` if the endpoint is not a Kontiki node.
    inspected: Option<InspectResponse>,
    /// Set if the endpoint is a node of an embedded group.
    embedded: Option<NodeState>,
}

pub(super) fn run(args: StatusArgs) -> Result<ExitCode, Failure> {
    let mut answers = Vec::new();
    let mut problems = Vec::new();
    let client = args.connect.client()?;
    let Group(peers) = args.connect.group()?;
    block_on(async {
        let endpoints = client.per_endpoint().zip(peers.per_endpoint());
        let is_alone = client.per_endpoint().count() == 1;
        let asking = endpoints.map(|((endpoint, store), (_, peer))| {
            tokio::spawn(ask(endpoint, store, Group(peer), is_alone))
        });
        for asked in asking.collect::<Vec<_>>() {
            match asked.await.unwrap_or_else(|panic| Err(Failure::new(panic))) {
                Ok(answer) => answers.push(answer),
                Err(failure) => problems.push(failure.to_string()),
            }
        }
    })?;
    problems.extend(problems_of(&answers));
    problems.extend(placement::problems(&answers));
    problems.extend(corruption::problems(&answers, &args.connect));
    if args.json {
        let statuses: Vec<_> = answers.iter().map(answer_json).collect();
        print(format!("{:#}\n", json!(statuses)).as_bytes())?;
    } else if !answers.is_empty() {
        let list = args.groups.then(|| groups::list(&answers).boxed());
        print(
            (tables(&answers) + &placement::text(&answers) + &list.unwrap_or_default()).as_bytes(),
        )?;
    }
    for problem in &problems {
        print_error(problem);
    }
    Ok(ExitCode::from(u8::from(!problems.is_empty())))
}

/// Asks one endpoint as a store, and otherwise as an embedded node.
async fn ask(
    endpoint: ClientUrl,
    store: Client,
    group: Group,
    is_alone: bool,
) -> Result<Answer, Failure> {
    let status = match store.status().await {
        // The client's own message would say that no endpoint has answered.
        Err(ClientError::Unreachable(failures)) if !is_alone => {
            let reasons: Vec<_> = failures.into_iter().map(|(_, reason)| reason).collect();
            return Err(Failure::new(format!("{endpoint}: no answer: {}", reasons.join("; "))));
        }
        status => status,
    };
    if let Some(status) = of_store(status)? {
        let inspected = store.inspect().await.ok();
        return Ok(Answer { endpoint, status, inspected, embedded: None });
    }
    match group.inspect().await {
        Ok(node) => Ok(embedded::answer(endpoint, node)),
        Err(failure) => Err(Failure::new(format!("{endpoint}: {failure}"))),
    }
}

fn tables(answers: &[Answer]) -> String {
    let has_store = answers.iter().any(|answer| answer.embedded.is_none());
    let has_embedded = answers.iter().any(|answer| answer.embedded.is_some());
    let members = best_informed(answers).map(|(inspected, node)| member_table(inspected, node));
    let tables = [
        has_store.then(|| status_table(answers)),
        has_embedded.then(|| embedded::table(answers)),
        if has_store { members } else { members.map(Table::without_empty_columns) },
        groups::summary(answers),
    ];
    tables.iter().flatten().map(Table::boxed).collect()
}

/// Returns the problems that the endpoints report, such as a missing leader or a raised alarm, and
/// whether they belong to different clusters.
fn problems_of(answers: &[Answer]) -> Vec<String> {
    let errors = |Answer { endpoint, status, .. }: &Answer| {
        let errors = status.errors.iter();
        errors.map(|error| format!("{endpoint}: {}", error.trim_end())).collect::<Vec<_>>()
    };
    let mut problems: Vec<String> = answers.iter().flat_map(errors).collect();
    problems.extend(silent_voters(answers));
    let mut clusters = BTreeMap::<u64, Vec<String>>::new();
    for Answer { endpoint, status, .. } in answers {
        let cluster_id = status.header.unwrap_or_default().cluster_id;
        clusters.entry(cluster_id).or_default().push(endpoint.to_string());
    }
    if clusters.len() > 1 {
        let clusters =
            clusters.iter().map(|(id, endpoints)| format!("{id:x} ({})", endpoints.join(", ")));
        problems.push(format!(
            "the endpoints belong to different clusters: {}; correct --endpoints, or recreate the \
             nodes that are in the wrong cluster",
            clusters.collect::<Vec<_>>().join(", ")
        ));
    }
    problems
}

/// Describes the voters that the leader does not hear. Only the answer of the leader has that fact.
fn silent_voters(answers: &[Answer]) -> Vec<String> {
    let Some((inspected, embedded)) = best_informed(answers) else { return Vec::new() };
    let is_silent = |member: &&InspectedMember| {
        member.state.starts_with("voter")
            && member.progress.is_some_and(|progress| !progress.is_live)
    };
    let describe = |member: &InspectedMember| {
        let id = embedded.map_or(format!("{:x}", member.id), |node| in_group(node, member.id));
        format!("voter {id} does not answer the leader; start it, or replace it")
    };
    inspected.members.iter().filter(is_silent).map(describe).collect()
}

/// Returns the response of the leader with the highest term, which knows the replication progress.
/// Without a leader, any response has at least the member list.
fn best_informed(answers: &[Answer]) -> Option<(&InspectResponse, Option<&NodeState>)> {
    let inspected = answers
        .iter()
        .filter_map(|answer| Some((answer.inspected.as_ref()?, answer.embedded.as_ref())));
    inspected.max_by_key(|(it, _)| (it.leader == it.member_id && it.leader != 0, it.term))
}

pub(super) fn member_table(inspected: &InspectResponse, embedded: Option<&NodeState>) -> Table {
    let mut table = Table::new([
        ("MEMBER", Align::Left),
        ("NAME", Align::Left),
        ("STATE", Align::Left),
        ("PRIORITY", Align::Right),
        ("LIVE", Align::Left),
        ("BEHIND", Align::Right),
        ("CAUGHT UP", Align::Left),
        ("SNAPSHOT", Align::Left),
        ("ALARMS", Align::Left),
        ("PEER URLS", Align::Left),
    ]);
    for member in &inspected.members {
        let progress = member.progress.as_ref();
        let is_leader = member.id == inspected.leader;
        let cell = |format: &dyn Fn(&Progress) -> String| progress.map(format).unwrap_or_default();
        let behind = |it: &Progress| match it.matched {
            // The leader does not know the log of a member before its first response.
            0 if !it.is_live => "unknown".to_owned(),
            matched => inspected.last.saturating_sub(matched).to_string(),
        };
        table.row([
            embedded.map_or(format!("{:x}", member.id), |node| in_group(node, member.id)),
            member.name.clone(),
            if is_leader { "leader".to_owned() } else { member.state.clone() },
            member.priority.to_string(),
            cell(&|it| it.is_live.to_string()),
            cell(&behind),
            cell(&|it| it.has_caught_up.to_string()),
            cell(&snapshot_progress),
            member.alarms.join(","),
            member.peer_urls.join(","),
        ]);
    }
    table
}

/// Formats how much of a needed snapshot has been sent.
fn snapshot_progress(progress: &Progress) -> String {
    match (progress.needs_snapshot, progress.snapshot_len_bytes) {
        (false, _) => String::new(),
        (true, 0) => "needed".to_owned(),
        // The length of a stream is unknown.
        (true, len) if len <= progress.snapshot_sent_bytes => format!("{} sent", size(len)),
        (true, len) => format!("{} of {}", size(progress.snapshot_sent_bytes), size(len)),
    }
}

fn status_table(answers: &[Answer]) -> Table {
    let mut table = Table::new([
        ("ENDPOINT", Align::Left),
        ("ID", Align::Left),
        ("VERSION", Align::Left),
        ("DB SIZE", Align::Right),
        ("IS LEADER", Align::Left),
        ("IS LEARNER", Align::Left),
        ("RAFT TERM", Align::Right),
        ("RAFT INDEX", Align::Right),
        ("APPLIED", Align::Right),
        ("ERRORS", Align::Left),
        ("KONTIKI", Align::Left),
    ]);
    for Answer { endpoint, status, inspected, .. } in
        answers.iter().filter(|it| it.embedded.is_none())
    {
        let member_id = status.header.as_ref().map_or(0, |header| header.member_id);
        table.row([
            endpoint.to_string(),
            format!("{member_id:x}"),
            status.version.clone(),
            size(status.db_size.unsigned_abs()),
            (status.leader != 0 && status.leader == member_id).to_string(),
            status.is_learner.to_string(),
            status.raft_term.to_string(),
            status.raft_index.to_string(),
            status.raft_applied_index.to_string(),
            status.errors.join("; "),
            inspected.as_ref().map(|node| node.version.clone()).unwrap_or_default(),
        ]);
    }
    table
}

fn answer_json(answer: &Answer) -> serde_json::Value {
    let Answer { endpoint, status, inspected, embedded } = answer;
    let header = status.header.unwrap_or_default();
    let mut json = json!({
        "endpoint": endpoint.to_string(),
        "cluster_id": format!("{:x}", header.cluster_id),
        "member_id": format!("{:x}", header.member_id),
        "revision": header.revision,
        "version": status.version,
        "kontiki_version": inspected.as_ref().map(|it| &it.version),
        "db_size": status.db_size,
        "db_size_in_use": status.db_size_in_use,
        "leader": format!("{:x}", status.leader),
        "is_learner": status.is_learner,
        "raft_term": status.raft_term,
        "raft_index": status.raft_index,
        "raft_applied_index": status.raft_applied_index,
        "errors": status.errors,
        "inspected": inspected.as_ref().map(|inspected| inspected_json(inspected, embedded.as_ref())),
    });
    if let (Some(node), Some(fields)) = (embedded, json.as_object_mut()) {
        fields.retain(|name, _| !STORE_FIELDS.contains(&name.as_str()));
        fields.insert("app".to_owned(), node.app.as_ref().map(embedded::app_json).into());
        fields.insert("plaintext".to_owned(), json!(node.plaintext));
        fields.insert("ignored_backup".to_owned(), json!(node.ignored_backup));
        fields.extend(node.host.as_ref().map(|host| ("host".to_owned(), groups::host_json(host))));
    }
    json
}

fn inspected_json(inspected: &InspectResponse, embedded: Option<&NodeState>) -> serde_json::Value {
    let id = |id: u64| (id != 0).then(|| format!("{id:x}"));
    json!({
        "role": inspected.role,
        "base": inspected.base,
        "last": inspected.last,
        "durable": inspected.durable,
        "snapshot": inspected.snapshot,
        "repair_target": inspected.repair_target,
        "is_storage_stalled": inspected.is_storage_stalled,
        "transferring_to": id(inspected.transferring_to),
        "membership_index": inspected.membership_index,
        "members": inspected.members.iter().map(|member| member_json(member, embedded)).collect::<Vec<_>>(),
    })
}

pub(super) fn member_json(
    member: &InspectedMember,
    embedded: Option<&NodeState>,
) -> serde_json::Value {
    let mut json = json!({
        "id": format!("{:x}", member.id),
        "name": member.name,
        "peer_urls": member.peer_urls,
        "client_urls": member.client_urls,
        "state": member.state,
        "priority": member.priority,
        "incarnation": format!("{:x}", member.incarnation),
        "progress": member.progress.map(|it| json!({
            "matched": it.matched,
            "is_live": it.is_live,
            "has_caught_up": it.has_caught_up,
            "needs_snapshot": it.needs_snapshot,
            "snapshot_sent_bytes": it.snapshot_sent_bytes,
            "snapshot_len_bytes": it.snapshot_len_bytes,
        })),
    });
    let mut views = embedded.iter().flat_map(|node| &node.members);
    if let Some(view) = views.find(|view| view.id == member.id && view.given_id != 0) {
        json["given_id"] = view.given_id.into();
        json["generation"] = view.generation.into();
    }
    json
}

/// Shows a size with decimal units, as etcdctl does.
pub(super) fn size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().si().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::etcdserverpb::ResponseHeader;

    #[test]
    fn formats_sizes_with_decimal_units() {
        for (bytes, text) in
            [(0, "0 B"), (999, "999 B"), (1000, "1.0 kB"), (20_480, "20.5 kB"), (2 << 30, "2.1 GB")]
        {
            assert_eq!(size(bytes), text);
        }
    }

    fn answer(port: u16, cluster_id: u64, errors: &[&str]) -> Answer {
        let status = StatusResponse {
            header: Some(ResponseHeader { cluster_id, ..Default::default() }),
            errors: errors.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        let endpoint = format!("127.0.0.1:{port}").parse().expect("a valid endpoint");
        Answer { endpoint, status, inspected: None, embedded: None }
    }

    #[test]
    fn finds_a_silent_voter_that_is_no_endpoint() {
        let member = |id: u64, state: &str, is_live: bool| InspectedMember {
            id,
            state: state.to_owned(),
            progress: Some(Progress { is_live, ..Default::default() }),
            ..Default::default()
        };
        let members = vec![
            member(2, "voter", true),
            member(0x1f, "voter", false),
            member(4, "learner", false),
        ];
        let inspected = InspectResponse { member_id: 1, leader: 1, members, ..Default::default() };
        let leader = Answer { inspected: Some(inspected), ..answer(1, 0xa, &[]) };
        let expected = ["voter 1f does not answer the leader; start it, or replace it"];
        assert_eq!(problems_of(&[leader]), expected);
    }

    #[test]
    fn finds_missing_leaders_alarms_and_different_clusters() {
        assert_eq!(problems_of(&[answer(1, 0xa, &[]), answer(2, 0xa, &[])]), [""; 0]);
        let sick = [answer(1, 0xa, &["etcdserver: no leader", "memberID:7 alarm:NOSPACE "])];
        let expected =
            ["127.0.0.1:1: etcdserver: no leader", "127.0.0.1:1: memberID:7 alarm:NOSPACE"];
        assert_eq!(problems_of(&sick), expected);
        let split = [answer(1, 0xa, &[]), answer(2, 0xb, &[]), answer(3, 0xa, &[])];
        let [problem] = &problems_of(&split)[..] else { panic!("not one problem") };
        let expected = "different clusters: a (127.0.0.1:1, 127.0.0.1:3), b (127.0.0.1:2)";
        assert!(problem.contains(expected), "{problem}");
    }
}
