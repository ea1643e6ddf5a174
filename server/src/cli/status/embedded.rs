//! The status of the nodes of an embedded group.

use kontiki::kontiki_grpc::internal::operator::{AppState, NodeState};
use kontiki_client::ClientUrl;
use serde_json::json;

use super::{Answer, groups, size};
use crate::admin::inspected;
use crate::cli::ids::in_group;
use crate::cli::{Align, Table};
use crate::proto::etcdserverpb::{ResponseHeader, StatusResponse};

/// Converts the state of a node to the form in which a store answers.
pub(super) fn answer(endpoint: ClientUrl, node: NodeState) -> Answer {
    let header =
        ResponseHeader { cluster_id: node.cluster, member_id: node.node, ..Default::default() };
    let status = StatusResponse {
        header: Some(header),
        leader: node.leader,
        is_learner: node.role == "learner",
        raft_term: node.term,
        raft_index: node.committed,
        raft_applied_index: node.applied,
        errors: problems(&node),
        ..Default::default()
    };
    Answer { endpoint, status, inspected: Some(inspected(&node)), embedded: Some(node) }
}

fn problems(node: &NodeState) -> Vec<String> {
    let mut problems = Vec::new();
    if node.leader == 0 {
        problems.push("no leader".to_owned());
    }
    if node.is_storage_stalled {
        problems.push("a write to the log is stalled; check the disk".to_owned());
    }
    if !node.awaited_founders.is_empty() {
        let founders: Vec<String> =
            node.awaited_founders.iter().map(|id| in_group(node, *id)).collect();
        problems.push(format!("a new group, waiting for the founders {}", founders.join(", ")));
    }
    if !node.awaited_voters.is_empty() {
        let voters: Vec<String> =
            node.awaited_voters.iter().map(|id| in_group(node, *id)).collect();
        problems.push(format!("restored, and waiting for the voters {}", voters.join(", ")));
    }
    if let Some(target) = node.replay_target {
        problems.push(format!("replaying its log, at entry {} of {target}", node.applied));
    }
    problems.extend(node.conflicts.iter().chain(&node.refusals).cloned());
    problems.extend(node.app.as_ref().and_then(|app| app.divergence.clone()));
    problems.extend(node.host.iter().flat_map(groups::problems));
    problems
}

/// Returns the table of the embedded nodes among the answers.
pub(super) fn table(answers: &[Answer]) -> Table {
    let mut table = Table::new([
        ("ENDPOINT", Align::Left),
        ("ID", Align::Left),
        ("ROLE", Align::Left),
        ("TERM", Align::Right),
        ("COMMITTED", Align::Right),
        ("APPLIED", Align::Right),
        ("VERSION", Align::Right),
        ("ACTIVE VERSION", Align::Right),
        ("STATE SIZE", Align::Right),
        ("DIVERGED", Align::Left),
        ("PLAINTEXT", Align::Left),
        ("IGNORED BACKUP", Align::Left),
        ("KONTIKI", Align::Left),
    ]);
    for Answer { endpoint, embedded, .. } in answers {
        let Some(node) = embedded else { continue };
        let cell =
            |format: fn(&AppState) -> String| node.app.as_ref().map(format).unwrap_or_default();
        table.row([
            endpoint.to_string(),
            in_group(node, node.node),
            node.role.clone(),
            node.term.to_string(),
            node.committed.to_string(),
            node.applied.to_string(),
            cell(|app| app.version.to_string()),
            cell(|app| app.active_version.to_string()),
            cell(|app| size(app.state_bytes)),
            cell(|app| app.divergence.is_some().to_string()),
            node.plaintext.join(","),
            node.ignored_backup.clone().unwrap_or_default(),
            node.release.clone(),
        ]);
    }
    table.without_empty_columns()
}

pub(super) fn app_json(app: &AppState) -> serde_json::Value {
    json!({
        "version": app.version,
        "active_version": app.active_version,
        "divergence": app.divergence,
        "repairs": app.repairs,
        "rejected_commands": app.rejected_commands,
        "state_bytes": app.state_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::super::{answer_json, problems_of};
    use super::*;

    #[test]
    fn shows_the_versions_and_reports_a_divergence() {
        let divergence = Some("entries 5 to 9 differ".to_owned());
        let app = AppState { version: 3, active_version: 2, divergence, ..Default::default() };
        let node = NodeState { node: 0x1f, leader: 1, app: Some(app), ..Default::default() };
        let answers = [answer("a:1".parse().expect("an endpoint"), node)];
        assert_eq!(problems_of(&answers), ["a:1: entries 5 to 9 differ"]);
        let text = table(&answers).markdown().replace(' ', "");
        assert!(text.contains("|VERSION|ACTIVEVERSION|STATESIZE|DIVERGED|\n"), "{text}");
        assert!(text.contains("|a:1|1f|") && text.ends_with("|3|2|0B|true|\n"), "{text}");
        let json = answer_json(&answers[0]);
        assert_eq!(
            (&json["app"]["version"], &json["app"]["active_version"]),
            (&json!(3), &json!(2))
        );
    }

    #[test]
    fn shows_where_a_node_with_a_secret_allows_plaintext() {
        let plaintext = vec!["http://a:1".to_owned(), "http://b:1".to_owned()];
        let node = NodeState { leader: 1, plaintext: plaintext.clone(), ..Default::default() };
        let answers = [answer("a:1".parse().expect("an endpoint"), node)];
        let text = table(&answers).markdown().replace(' ', "");
        assert!(text.contains("|PLAINTEXT|\n"), "{text}");
        assert!(text.ends_with("|http://a:1,http://b:1|\n"), "{text}");
        assert_eq!(answer_json(&answers[0])["plaintext"], json!(plaintext));
    }

    #[test]
    fn shows_an_ignored_backup_of_a_healthy_node() {
        let ignored_backup = Some("/monday".to_owned());
        let node = NodeState { leader: 1, ignored_backup, ..Default::default() };
        let answers = [answer("a:1".parse().expect("an endpoint"), node)];
        let text = table(&answers).markdown().replace(' ', "");
        assert!(text.contains("|IGNOREDBACKUP|\n") && text.ends_with("|/monday|\n"), "{text}");
        assert_eq!(answer_json(&answers[0])["ignored_backup"], "/monday");
        assert_eq!(problems_of(&answers), [""; 0]);
    }

    #[test]
    fn a_node_that_cannot_take_part_has_a_problem() {
        let node = NodeState {
            is_storage_stalled: true,
            awaited_voters: vec![2, 10],
            ..Default::default()
        };
        let expected = [
            "no leader",
            "a write to the log is stalled; check the disk",
            "restored, and waiting for the voters 2, a",
        ];
        assert_eq!(problems(&node), expected);
    }
}
