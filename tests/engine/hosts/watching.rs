//! The metrics and the log messages of a host.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Mutex;

use kontiki::GroupId;

use super::{found, is_at_rest, open, stop, until};
use crate::kit::simulate;

#[test]
fn one_page_has_the_numbers_of_the_host_and_the_metrics_of_the_chosen_groups() {
    simulate(async {
        let (_site, [host]) = found(|it| it).await;
        for group in [7, 8, 10] {
            host.create(GroupId(group), [1], "texts").await.expect("created");
        }
        until(&host, "all groups sleep", is_at_rest).await;
        let page = host.metrics([10, 7, 7, 99].map(GroupId)).await.expect("runs");
        let lines =
            |prefix| page.lines().filter(|line| line.starts_with(prefix)).collect::<Vec<_>>();
        assert_eq!(
            lines("kontiki_is_leader"),
            ["", "{group=\"7\"}", "{group=\"10\"}"].map(|it| format!("kontiki_is_leader{it} 1"))
        );
        assert_eq!(lines("kontiki_log_written_bytes_total").len(), 1, "the groups share the log");
        for gauge in ["groups 3", "groups_leading 3", "groups_leaderless 0", "groups_failed 0"] {
            assert!(page.contains(&format!("\nkontiki_host_{gauge}\n")), "{gauge}:\n{page}");
        }
        let types = lines("# TYPE ");
        assert_eq!(types.iter().collect::<BTreeSet<_>>().len(), types.len(), "each family once");

        let manual = include_str!("../../../docs/embed/metrics.md");
        let listed =
            manual.lines().filter_map(|row| row.strip_prefix("| `kontiki_host_")?.split_once('`'));
        let shown = types
            .iter()
            .filter_map(|line| line.strip_prefix("# TYPE kontiki_host_")?.split_once(' '));
        assert_eq!(
            listed.map(|it| it.0).collect::<BTreeSet<_>>(),
            shown.map(|it| it.0).collect::<BTreeSet<_>>()
        );
        stop([host]).await;
    });
}

#[test]
fn a_leader_names_a_live_host_whose_replica_is_gone() {
    simulate(async {
        let (_site, [one, two, three]) = found(|it| it).await;
        one.create(GroupId(7), [1, 2, 3], "texts").await.expect("created");
        one.prefer_leader(GroupId(7), 1).await.expect("preferred");
        until(&one, "host 1 leads", |groups| super::leader(&groups[0]) == Some(1)).await;
        three.remove(GroupId(7)).await.expect("removed");
        until(&one, "host 3 is missing", |groups| groups[0].missing_hosts == [3]).await;
        stop([one, two, three]).await;
    });
}

/// The errors that all tests of this process have logged.
static ERRORS: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Errors;

impl Write for Errors {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        ERRORS.lock().expect("not poisoned").write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn the_messages_about_a_panic_name_the_group() {
    let errors = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR);
    errors.with_ansi(false).with_writer(|| Errors).init();
    let (_site, [host]) = found(|it| it).await;
    host.create(GroupId(4711), [1], "texts").await.expect("created");
    open(&host, 4711).await.execute("panic".into()).await.expect_err("rejected");
    stop([host]).await;
    let errors = String::from_utf8_lossy(&ERRORS.lock().expect("not poisoned")).into_owned();
    let is_it = |line: &str| line.contains("group{id=4711}") && line.contains("a command panicked");
    assert!(errors.lines().any(is_it), "{errors}");
}
