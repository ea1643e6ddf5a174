//! The status page in Chromium.

use kontiki_harness::browser::Browser;
use kontiki_server::proto::etcdserverpb::alarm_request::AlarmAction;
use kontiki_server::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use kontiki_server::proto::etcdserverpb::{AlarmRequest, AlarmType, AuthDisableRequest};

use crate::kit::Cluster;
use crate::users::enable;

const MARKUP: &str = "<img src=x onerror=alert(1)>";
/// The place and the size of every card.
const LAYOUT: &str = "[...document.querySelectorAll('#summary, main .card')]\
    .map(it => it.getBoundingClientRect()).map(it => [it.x, it.y + scrollY, it.width, it.height])";

/// ```text
/// log in ─ kill the leader ─ alarm ─ kill the other member ─ kill the page's member ─ start all
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs chromium and chromedriver"]
async fn the_page_follows_the_cluster_while_its_members_are_killed() {
    let Some(browser) = Browser::start() else { return };
    let mut cluster = Cluster::plan("page");
    for (priority, node) in cluster.nodes.iter_mut().enumerate() {
        node.serve.extra_args.push(format!("--priority={priority}"));
    }
    cluster.start_all();
    cluster.make_leader(2).await;
    let member_id = cluster.id(1).await;
    let root = enable(&cluster).await;
    root.grant(1).await;
    root.lock(b"a<script>\xff</script>", 1).await;
    root.campaign("an election", 1, MARKUP).await;
    root.lock(b"secret", 1).await;

    browser.resize(360, 800);
    browser.open(&format!("http://{}/ui", cluster.endpoint(0)));
    browser.wait_for("h1", &["Log in"]);
    log_in(&browser, "wrong");
    browser.wait_for("#login-error", &["authentication failed, invalid user ID or password"]);
    log_in(&browser, "alice's password");
    browser.wait_for("h1", &["All members are up"]);
    browser.wait_for("#members .badge", &["follower", "follower", "leader"]);
    assert_eq!(browser.texts("#queues b"), [r"a<script>\xff</script>", "an election"]);
    assert!(browser.texts("#queues li")[1].contains(&format!("led by {MARKUP}")));
    assert_eq!(browser.evaluate("document.querySelectorAll('main img, main script').length"), 0);
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth <= 360"), true);
    let layout = browser.evaluate(LAYOUT);
    let expect = |headline: &str, roles: &[&str]| {
        browser.wait_for("h1, #members .badge", &[&[headline], roles].concat());
        assert_eq!(browser.evaluate(LAYOUT), layout, "{headline}");
    };

    cluster.nodes[2].kill();
    let roles = ["follower", "leader", "unreachable"];
    expect("n3 is unreachable", &roles);
    browser.wait_for("#detail", &["n2 leads. The cluster tolerates no more failures."]);
    browser.wait_for("#changes li:first-child b", &["n2"]);
    browser.wait_for("#coverage", &["2 of 3 members"]);

    let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Nospace.into());
    let raise = root.request(AlarmRequest { action, alarm, member_id });
    MaintenanceClient::new(root.channel.clone()).alarm(raise).await.expect("raised");
    expect("The store is full", &roles);
    assert_eq!(browser.texts("#alarms b, #alarms .badge"), ["n2", "NOSPACE"]);

    cluster.nodes[1].kill();
    let roles = ["candidate", "unreachable", "unreachable"];
    expect("No leader", &roles);
    cluster.nodes[0].kill();
    expect("This member is unreachable", &roles);
    cluster.start_all();
    browser.wait_for("#coverage", &["all members"]);

    browser.click("#logout");
    browser.wait_for("h1", &["Log in"]);
    assert_eq!(browser.evaluate("document.body.textContent.includes('an election')"), false);
    assert_eq!(browser.errors(), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs chromium and chromedriver"]
async fn the_login_form_goes_when_users_are_disabled() {
    let Some(browser) = Browser::start() else { return };
    let cluster = Cluster::start().await;
    let root = enable(&cluster).await;
    browser.open(&format!("http://{}/ui", cluster.endpoint(0)));
    browser.wait_for("h1", &["Log in"]);
    root.auth().auth_disable(root.request(AuthDisableRequest {})).await.expect("disabled");
    browser.wait_for("h1", &["All members are up"]);
}

fn log_in(browser: &Browser, password: &str) {
    browser.fill("[name=user]", "alice");
    browser.fill("[name=password]", password);
    browser.click("#login button");
}
