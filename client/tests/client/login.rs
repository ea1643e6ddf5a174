//! Logins, against real stores.

use std::time::Duration;

use kontiki_client::concurrency::{Election, Mutex, Session, SessionOptions};
use kontiki_client::proto::etcdserverpb::auth_client::AuthClient;
use kontiki_client::proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    PutRequest, WatchCreateRequest,
};
use kontiki_client::{Client, ClientError, Options, Timeouts, User};
use kontiki_harness::until;

use crate::cluster::{Cluster, each_system};
use crate::{PATIENCE, url};

each_system!(
    logs_in_again_when_the_token_is_refused: 1,
);

fn client(port: u16, password: &str) -> Client {
    let timeouts = Timeouts { dial: PATIENCE, command: PATIENCE };
    let user = Some(User::new("root", password));
    Client::new(vec![url(port)], Options { timeouts, user, ..Options::default() })
}

/// Creates the user `root` with the password `secret`, and enables authentication.
async fn enable(port: u16) {
    let channel = Options::default().connect(&url(port)).await.expect("a connection");
    let mut auth = AuthClient::new(channel);
    let [name, role] = ["root", "root"].map(str::to_owned);
    let user = AuthUserAddRequest {
        name: name.clone(),
        password: "secret".to_owned(),
        ..AuthUserAddRequest::default()
    };
    auth.user_add(user).await.expect("a new user");
    auth.role_add(AuthRoleAddRequest { name: role.clone() }).await.expect("a new role");
    let grant = AuthUserGrantRoleRequest { user: name, role };
    auth.user_grant_role(grant).await.expect("granted");
    auth.auth_enable(AuthEnableRequest {}).await.expect("enabled");
}

async fn logs_in_again_when_the_token_is_refused(mut cluster: Cluster) {
    let port = cluster.ports[0];
    let early = client(port, "secret");
    early.put(PutRequest::new("key", "0")).await.expect("authentication is not enabled yet");
    assert_eq!(early.token().await.expect("an answer"), None);
    enable(port).await;
    early.put(PutRequest::new("key", "1")).await.expect("logged in after the refusal");
    assert!(early.token().await.expect("logged in").is_some());

    let error = client(port, "wrong").get("key").await.expect_err("a wrong password");
    let ClientError::Refused(status) = error else { panic!("{error}") };
    assert!(status.message().contains("authentication failed"), "{status}");

    // Tokens do not survive a restart.
    let [writer, watcher] = [client(port, "secret"), client(port, "secret")];
    for client in [&writer, &watcher] {
        client.get("key").await.expect("logged in");
    }
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    until("the node serves again", async || client(port, "secret").get("key").await.ok()).await;
    // This call needs no token. It replaces the broken connection.
    writer.status().await.expect("connected again");
    writer.put(PutRequest::new("key", "2")).await.expect("written once, with a new token");
    let watch = WatchCreateRequest::key("key").from_revision(2);
    let mut events = watcher.watch(watch).await.expect("allowed with a new token");
    let changes = events.next().await.expect("events");
    assert_eq!(changes.events.len(), 3, "no write was repeated: {changes:?}");

    let session = Session::open(&writer, SessionOptions::new(Duration::from_secs(5))).await;
    let session = session.expect("a lease");
    let leadership = Election::new(&session, "e").campaign("me").await.expect("elected");
    leadership.resign().await.expect("resigned");
    let guard = Mutex::new(&session, "m").lock().await.expect("locked");
    guard.unlock().await.expect("unlocked");
    session.close().await.expect("closed");
}
