//! The kinds of start errors, and the state from which a node starts.

use std::sync::atomic::Ordering;

use kontiki::membership::{Change, NewMember};
use kontiki::{Builder, Index, StartError, StartErrorKind as Kind};

use crate::kit::site::{Running, Site, stop};
use crate::kit::{free_address, id};

async fn refusal(builder: Builder) -> StartError {
    builder.open().await.expect_err("refused")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_errors_tell_their_causes() {
    let site = Site::new(1);
    let one = Running::start(site.founder(1).cluster_id(7)).await;
    for number in [2, 3] {
        let member = NewMember { id: id(number), address: free_address() };
        one.node.change_membership(Change::AddLearner(member).into()).await.expect("added");
    }
    one.node.change_membership(Change::Remove(id(3)).into()).await.expect("removed");
    one.read().await;
    std::fs::write(site.path("text"), "not a backup").expect("written");

    let joining = |number| site.node(number).join(&site.addresses);
    let cases = [
        (site.node(0), Kind::Settings),
        (site.node(2).never_found(), Kind::NoLog),
        (site.node(2).rolled_back(), Kind::NoLog),
        (site.node(2).recover(1, 0), Kind::NoLog),
        (site.founder(1), Kind::Locked),
        (site.node(2).found_from_backup(site.path("text")), Kind::Backup),
        (site.node(2).listen(&site.addresses[0]), Kind::AddressInUse),
        (site.node(2).listen("no port"), Kind::Transport),
        (joining(2).cluster_id(8), Kind::WrongCluster),
        (joining(3), Kind::Removed),
    ];
    for (builder, kind) in cases {
        let error = refusal(builder).await;
        assert_eq!(error.kind(), kind, "{error}");
    }
    assert!(!site.path(2).exists());
    stop(vec![one]).await;
    assert_eq!(refusal(site.node(2).data_dir(site.path(1))).await.kind(), Kind::WrongOwner);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_from_its_newest_snapshot_or_else_from_its_whole_log() {
    let site = Site::new(1);
    let one = Running::start(site.founder(1)).await;
    one.add("a").await;
    one.node.snapshot().await.expect("taken");
    one.add("b").await;
    assert_eq!(one.node.status().base, Index::ZERO, "recent entries are retained");
    stop(vec![one]).await;
    let restores_at_start = async || {
        let one = Running::start(site.founder(1)).await;
        assert_eq!(one.read().await, ["a", "b"]);
        one.node.shutdown().await;
        one.list.restores.load(Ordering::SeqCst)
    };
    assert_eq!(restores_at_start().await, 1);

    let files = std::fs::read_dir(site.path(1)).expect("a directory").flatten();
    let mut files = files.map(|file| file.path());
    let file = files.find(|it| it.extension().is_some_and(|it| it == "snap")).expect("a snapshot");
    let mut bytes = std::fs::read(&file).expect("readable");
    // The last byte of the state precedes a trailer of 24 bytes.
    *bytes.iter_mut().nth_back(24).expect("a state") ^= 1;
    std::fs::write(&file, bytes).expect("written");
    assert_eq!(restores_at_start().await, 0);
    std::fs::remove_file(&file).expect("removed");
    assert_eq!(restores_at_start().await, 0);
}

#[test]
fn a_failed_start_says_whether_to_repeat_it() {
    use kontiki::{Builder, JoinAs, Retry, StartErrorKind as Kind};

    use crate::kit::simulate;
    use crate::kit::site::{Site, stop};

    simulate(async {
        let site = Site::new(3);
        let failure = async |builder: Builder| {
            let error = builder.open().await.expect_err("refused");
            (error.kind(), error.retry())
        };
        let applicant = || site.founder(4).address(site.new_address(4));
        assert_eq!(failure(site.founder(1).never_found()).await, (Kind::Unreachable, Retry::Later));
        let first = refusal(site.founder(1).never_found()).await.to_string();
        assert!(first.contains("remove never_found if this is the first start"), "{first}");
        assert_eq!(failure(site.node(1).never_found()).await, (Kind::NoLog, Retry::Never));

        let admitting = |builder: Builder| builder.auto_join(JoinAs::Voter).rejoin();
        let mut nodes = site.establish("a", admitting).await;
        let stranger = site.node(4).join(&site.addresses);
        assert_eq!(failure(stranger).await, (Kind::NotMember, Retry::Never));

        // Without a majority, no request is granted in time.
        stop(nodes.split_off(1)).await;
        assert_eq!(failure(admitting(applicant())).await, (Kind::NotMember, Retry::Later));
        site.lose_disk(3);
        assert_eq!(failure(site.founder(3)).await, (Kind::DiskLost, Retry::Never));
        assert_eq!(failure(admitting(site.founder(3))).await, (Kind::DiskLost, Retry::Later));
    });
}
