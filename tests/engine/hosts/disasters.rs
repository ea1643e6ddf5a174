//! Restoring one group from a backup, and saving one that has lost its majority.

use std::time::Duration;

use kontiki::host::{Group, HostError};
use kontiki::{App, Context, GroupId};
use serde::{Deserialize, Serialize};

use super::versions::Release;
use super::{Root, Texts, Watch, found, open, start, stop, texts, until};
use crate::kit::simulate;
use crate::kit::site::Site;

#[test]
fn a_backup_becomes_a_new_group_with_later_indexes_and_tokens() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        let (file, new) = (site.path("backup"), GroupId(8));
        one.create(GroupId(7), [1], "texts").await.expect("created");
        let (old, large) = (open(&one, 7).await, "x".repeat(700 << 10));
        old.execute(large.clone()).await.expect("executed");
        let backup = old.backup(&file).await.expect("saved");
        old.execute("after the backup".into()).await.expect("executed");

        site.share(1, &file);
        two.restore(new, [1, 2, 3], "texts", &file).await.expect("restored");
        stop([two]).await; // A majority has the state.
        let node = open(&three, 8).await;
        assert_eq!(node.execute("new".into()).await, Ok(2));
        let status = node.status();
        assert!(status.applied > backup.snapshot.last.index && status.leadership.term.0 > 1 << 20);

        let two = start(site.founder(2)).await;
        for host in [&one, &two, &three] {
            host.restore(new, [1, 2, 3], "texts", &file).await.expect("repeated");
            assert_eq!(texts(host, 8).await, [large.as_str(), "new"]);
        }
        assert_eq!(texts(&one, 7).await.len(), 2, "the old group is unchanged");
        stop([one, two, three]).await;
    });
}

#[tokio::test]
async fn a_wrong_restore_says_what_is_wrong() {
    let (site, [one, two]) = found(|it| it).await;
    let (file, old, new) = (site.path("backup"), GroupId(7), GroupId(8));
    one.create(old, [1], "texts").await.expect("created");
    let node = open(&one, 7).await;
    node.execute("x".repeat(10_000)).await.expect("executed");
    node.backup(&file).await.expect("saved");
    let mut bytes = std::fs::read(&file).expect("readable");
    bytes[5_000] ^= 1;
    std::fs::write(site.path("damaged"), bytes).expect("written");

    for (name, cause) in [("damaged", "is damaged at byte"), ("absent", "does not exist")] {
        let refused = one.restore(new, [1], "texts", site.path(name)).await;
        assert!(refused.expect_err("refused").to_string().contains(cause));
    }
    let elsewhere = two.restore(new, [1], "texts", &file).await;
    assert_eq!(elsewhere, Err(HostError::NotAmongHosts { group: new, host: 2 }));
    assert_eq!(one.restore(old, [1], "texts", &file).await, Err(HostError::OtherOrigin(old)));

    one.restore(new, [1], "texts", &file).await.expect("the id is still free");
    assert_eq!(one.create(new, [1], "texts").await, Err(HostError::OtherOrigin(new)));
    let other_app = one.salvage(old, Watch, &file).await;
    assert!(matches!(other_app, Err(HostError::OtherApp { .. })), "{other_app:?}");
    stop([one, two]).await;
}

#[test]
fn a_backup_of_another_app_or_of_a_later_version_changes_nothing() {
    simulate(async {
        let (site, file, new) = (Site::new(1), "backup", GroupId(8));
        let start_kind = |group: Group| match group.kind() {
            "1" => group.start(Release::<1>),
            "2" => group.start(Release::<2>),
            "texts" => group.start(Texts::default()),
            other => panic!("what is {other}?"),
        };
        let host = site.founder(1).start_host(Root, start_kind).await.expect("starts");
        host.create(GroupId(7), [1], "2").await.expect("created");
        let node = host.open::<Release<2>>(GroupId(7)).await.expect("opens");
        node.execute(()).await.expect("executed");
        node.backup(site.path(file)).await.expect("saved");
        host.create(GroupId(6), [1], "texts").await.expect("created");
        let node = open(&host, 6).await;
        node.execute("a".into()).await.expect("executed");
        node.backup(site.path("texts")).await.expect("saved");

        for (kind, file, cause) in [
            ("1", file, "has activated version 2"),
            ("2", "texts", "cannot restore it"),
            ("this", file, "what is this?"),
        ] {
            let refused = host.restore(new, [1], kind, site.path(file)).await.expect_err("refused");
            let message = refused.to_string();
            assert!(message.contains(cause) && !message.contains("default"), "{message}");
            assert_eq!(
                matches!(refused, HostError::UnfitBackup { .. }),
                kind != "this",
                "{message}"
            );
            assert_eq!(host.groups().await.expect("runs").len(), 2, "{message}");
        }
        host.restore(new, [1], "2", site.path(file)).await.expect("the id is still free");
        assert_eq!(host.remote::<Release<2>>(new, []).execute(()).await, Ok(2));
        stop([host]).await;
    });
}

#[test]
fn the_last_replica_of_a_group_saves_its_snapshot_and_all_of_its_log() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        one.create(GroupId(7), [1, 3], "texts").await.expect("created");
        let node = open(&one, 7).await;
        node.execute("in the snapshot".into()).await.expect("executed");
        node.backup(site.path("unused")).await.expect("a snapshot is taken");
        node.execute("in the log".into()).await.expect("executed");
        stop([three, one]).await;

        let (one, file) = (start(site.founder(1)).await, site.path("backup"));
        one.salvage(GroupId(7), Texts::default(), &file).await.expect("saved");
        one.restore(GroupId(8), [1, 2], "texts", &file).await.expect("restored");
        one.remove(GroupId(7)).await.expect("removed");
        assert_eq!(texts(&two, 8).await, ["in the snapshot", "in the log"]);
        stop([one, two]).await;
    });
}

/// Damages the entry that repeats the word "lost", on host 1.
pub(super) fn damage_log(site: &Site) {
    let files = site.path(1).read_dir().expect("readable").flatten().map(|entry| entry.path());
    for path in files.filter(|path| path.extension().is_some_and(|it| it == "seg")) {
        let mut bytes = std::fs::read(&path).expect("readable");
        if let Some(at) = bytes.windows(8).position(|it| it == b"lostlost") {
            bytes[at + 4000] ^= 1;
            std::fs::write(path, bytes).expect("written");
        }
    }
}

#[tokio::test]
async fn a_damaged_group_with_one_replica_says_so_and_saves_what_is_left() {
    let (site, [host]) = found(|it| it).await;
    host.create(GroupId(7), [1], "texts").await.expect("created");
    let node = open(&host, 7).await;
    for text in ["kept".to_owned(), "lost".repeat(2000)] {
        node.execute(text).await.expect("executed");
    }
    host.shutdown().await;
    damage_log(&site);

    let (host, file) = (start(site.founder(1)).await, site.path("backup"));
    until(&host, "the replica has failed", |groups| {
        groups[0].failure.as_ref().is_some_and(|it| it.contains("knows no other member"))
    })
    .await;
    host.salvage(GroupId(7), Texts::default(), &file).await.expect("saved");
    host.restore(GroupId(8), [1], "texts", &file).await.expect("restored");
    assert_eq!(texts(&host, 8).await, ["kept"]);
    stop([host]).await;
}

#[test]
fn after_a_restore_of_the_root_each_group_is_restored_under_its_old_id() {
    simulate(async {
        let (site, [host]) = found(|it| it).await;
        host.create(GroupId(7), [1], "texts").await.expect("created");
        let node = open(&host, 7).await;
        node.execute("a".into()).await.expect("executed");
        node.backup(site.path("group")).await.expect("saved");
        host.root().backup(site.path("root")).await.expect("saved");
        stop([host]).await;
        site.lose_disk(1);

        let host = start(site.founder(1).found_from_backup(site.path("root"))).await;
        host.restore(GroupId(7), [1], "texts", site.path("group")).await.expect("restored");
        assert_eq!(texts(&host, 7).await, ["a"]);
        stop([host]).await;
    });
}

/// Counts commands. Calls a function during the first one.
#[derive(Default, Serialize, Deserialize)]
struct Interrupted {
    count: usize,
    #[serde(skip)]
    interruption: Option<Box<dyn FnOnce() + Send + Sync>>,
}

impl App for Interrupted {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, _: &Context, _: String) -> usize {
        if let Some(interruption) = self.interruption.take() {
            interruption();
        }
        self.count += 1;
        self.count
    }
}

/// Runs in real time, because the replay blocks its thread.
#[tokio::test]
async fn a_salvage_continues_after_its_log_was_compacted() {
    let site = Site::new(1);
    let builder = site.founder(1).log_retention(Duration::ZERO);
    let host = builder.start_host(Root, |group| group.start(Interrupted::default()));
    let host = host.await.expect("starts");
    host.create(GroupId(7), [1], "").await.expect("created");
    let node = host.open::<Interrupted>(GroupId(7)).await.expect("opens");
    for _ in 0..2 {
        // The replay needs a read for each.
        node.execute("a".repeat(600_000)).await.expect("executed");
    }
    let runtime = tokio::runtime::Handle::current();
    let compact = move || {
        runtime.block_on(async {
            node.snapshot().await.expect("written");
            node.execute("b".into()).await.expect("executed");
        });
    };
    let app = Interrupted { count: 0, interruption: Some(Box::new(compact)) };
    let file = site.path("salvaged");
    host.salvage(GroupId(7), app, &file).await.expect("salvaged");

    host.restore(GroupId(8), [1], "", &file).await.expect("restored");
    let restored = host.open::<Interrupted>(GroupId(8)).await.expect("opens");
    assert_eq!(restored.read(|app| app.count).await, Ok(3));
    stop([host]).await;
}
