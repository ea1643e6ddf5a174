//! `kontiki snapshot` on an embedded group.

use std::fs;

use kontiki::{App, Context, Node};
use serde::{Deserialize, Serialize};

use super::group::{Group, Sum, kontiki};
use crate::kit::until;

#[derive(Default, Serialize, Deserialize)]
struct Text(String);

impl App for Text {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: &Context, more: String) {
        self.0 += &more;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_several_chunks_is_saved_verified_and_restored() {
    let group = Group::planned(1);
    let node = group.founder(1).start(Text::default()).await.expect("starts");
    let text: String = (0..120_000).map(|number| format!("{number} ")).collect();
    node.execute(text.clone()).await.expect("executed");
    let path = group.dir.path().join("backup");
    let file = path.display().to_string();
    assert!(group.run(&["snapshot", "save", &file]).await.succeeded().contains("Snapshot saved"));

    let table = kontiki(&["snapshot", "status", &file]).await.succeeded();
    assert!(table.contains("STATE SIZE") && table.contains(" kB |"), "{table}");
    let json = kontiki(&["snapshot", "status", "--json", &file]).await.succeeded();
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["members"], serde_json::json!(["1"]));

    let dir = group.data_dir(2);
    let restore = ["snapshot", "restore", &file, &format!("--data-dir={}", dir.display())];
    kontiki(&restore).await.failed(2, "Builder::found_from_backup");
    assert!(!dir.exists());
    // The directory is a link to a new volume.
    let volume = group.dir.path().join("volume");
    fs::create_dir_all(volume.join("lost+found")).expect("created");
    std::os::unix::fs::symlink(volume, &dir).expect("linked");
    let restored = Node::builder(2).data_dir(dir).found_from_backup(&path).start(Text::default());
    let restored = restored.await.expect("restores");
    assert!(until("it serves", async || restored.read(|it| it.0 == text).await.ok()).await);

    let mut bytes = fs::read(&path).expect("the backup");
    bytes[100_000] ^= 1;
    fs::write(&path, bytes).expect("written");
    kontiki(&["snapshot", "status", &file]).await.failed(1, "is damaged at byte");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_has_the_last_command_although_an_endpoint_is_down() {
    let group = Group::start(3).await;
    let path = group.dir.path().join("backup");
    let save = ["snapshot", "save", path.to_str().expect("UTF-8")];
    group.run(&save).await.succeeded();
    group.nodes[0].shutdown().await;
    group.nodes[2].execute(5).await.expect("executed");
    group.run(&save).await.succeeded();

    let restored =
        group.builder(4).found_from_backup(&path).start(Sum::default()).await.expect("restores");
    assert_eq!(restored.execute(1).await, Ok(6));
}
