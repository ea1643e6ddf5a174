//! Nodes with the real log and the real transport, and the validation of their settings.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kontiki::kontiki_grpc::node_uri;
use kontiki::machine::Handle;
use kontiki::membership::{Change, NewMember};
use kontiki::{Builder, Consistency, Index, Node, PeerTls, StopReason};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::kit::site::{Running, Site};
use crate::kit::{ELECTION, HEARTBEAT, LIMIT, List, eventually, free_address, id, simulate};

fn builder(id: u64) -> Builder {
    Node::builder(id).cluster_id(7).heartbeat_interval(HEARTBEAT).election_timeout(ELECTION)
}

async fn refusal(builder: Builder) -> String {
    builder.start_machine(List::default()).await.expect_err("refused").to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_invalid_settings_with_the_reason() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("data");
    let base = |id| builder(id).data_dir(&path);
    let cases = [
        (base(0), "0 is not a valid node id; use another number"),
        (base(1).members([(0, "a:1"), (1, "b:1")]), "0 is not a valid node id; use another number"),
        (base(1).members([(2, "a:1")]), "this node, 1, is not among the members; add it to them"),
        (base(1).members([(1, "a:1"), (1, "b:1")]), "two members have the id 1; give each its own"),
        (
            base(1).members([(1, "a:1"), (2, "a:1")]),
            "members 1 and 2 have the same address, \"a:1\"; give each its own",
        ),
        (
            base(1).members([(1, "a:1"), (2, "")]),
            "member 2 has the invalid address \"\"; write it as host:port, and use https only with \
             certificates",
        ),
        (
            base(1).join(["a:1x"]),
            "cannot join through the invalid address \"a:1x\"; write it as host:port, and use https \
             only with certificates",
        ),
        (
            base(1).heartbeat_interval(Duration::ZERO),
            "the heartbeat interval is zero; set it to 100 ms, for example",
        ),
        (
            base(1).election_timeout(HEARTBEAT * 4),
            "the election timeout (200ms) is shorter than five heartbeat intervals (50ms each), so a \
             late heartbeat could depose a healthy leader; make it at least 250ms",
        ),
        (
            base(1).members([(1, "a:1")]).metadata(2, "zone=a"),
            "invalid metadata of a member: there is no member 2",
        ),
        (base(1).entry_bytes_max(0), "entry_bytes_max is zero; set it to at least 1"),
        (
            base(1).snapshot_bytes_per_second(0),
            "snapshot_bytes_per_second is zero; set it to at least 1",
        ),
        (
            base(1).join([free_address()]).segment_bytes(1),
            "segment_bytes is 1; set it to at least 4096 (the default is 64 MiB)",
        ),
    ];
    for (builder, reason) in cases {
        assert_eq!(refusal(builder).await, reason);
        assert!(!path.exists(), "the data directory was created: {reason}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_belongs_to_one_node_and_survives_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let one = || builder(1).members([(1, "")]).metadata(1, "zone=a").data_dir(dir.path());
    let list = List::default();
    let node: Handle<usize> = one().start_machine(list.clone()).await.expect("starts");
    timeout(LIMIT, node.leader()).await.expect("in time").expect("running");
    for text in ["a", "b", "c"] {
        node.propose(Bytes::from_static(text.as_bytes())).await.expect("committed");
    }
    let second = one().start_machine(List::default()).await.expect_err("the log is in use");
    assert!(second.kind() == kontiki::StartErrorKind::Locked, "{second}");
    assert_eq!(timeout(LIMIT, node.shutdown()).await, Ok(StopReason::Shutdown));

    for (other, what) in [
        (builder(2).data_dir(dir.path()), "another node"),
        (one().cluster_id(8), "another cluster"),
    ] {
        let error = refusal(other).await;
        assert!(error.contains(&dir.path().display().to_string()), "{what}: {error}");
    }

    // The log contains the cluster id and the members, so these settings are ignored.
    let restarted = List::default();
    let again = Node::builder(1).heartbeat_interval(HEARTBEAT).election_timeout(ELECTION);
    let again = again.data_dir(dir.path()).members([(2, "127.0.0.1:1"), (3, "127.0.0.1:1")]);
    let again = again.join(["127.0.0.1:1"]);
    let node = again.start_machine(restarted.clone()).await.expect("restarts");
    let members = node.status().members.membership;
    assert_eq!(members.voters().collect::<Vec<_>>(), [id(1)]);
    assert_eq!(members.member(id(1)).map(|own| own.metadata.as_str()), Some("zone=a"));
    timeout(LIMIT, node.leader()).await.expect("in time").expect("running");
    let permit = node.read(Consistency::Linearizable).await.expect("leads");
    assert!(permit.index > Index(4), "the new term must begin with a new entry");
    assert_eq!(restarted.contents(), ["a", "b", "c"], "all entries are applied again, once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_address_in_use_is_reported() {
    let taken = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = taken.local_addr().expect("bound").to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let error = refusal(builder(1).members([(1, &address)]).data_dir(dir.path())).await;
    assert!(error.starts_with(&format!("cannot listen on {address} for peers: ")), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_node_releases_its_address() {
    let dir = tempfile::tempdir().expect("a directory");
    let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(one_of_three(number, dir.path(), &addresses, List::default()).await);
    }
    for _ in 0..5 {
        for (node, address) in nodes.iter_mut().zip(&addresses) {
            // A committed entry implies that its peers are connected.
            node.propose(Bytes::from_static(b"x")).await.expect("committed");
            let number = node.status().id.get();
            node.shutdown().await;
            drop(std::net::TcpListener::bind(address).expect("the address is free"));
            *node = one_of_three(number, dir.path(), &addresses, List::default()).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_listens_on_several_addresses() {
    let dir = tempfile::tempdir().expect("a directory");
    let addresses = [free_address(), free_address()];
    let node: Handle<usize> = addresses
        .iter()
        .fold(builder(1).data_dir(dir.path()), |builder, address| builder.listen(address))
        .start_machine(List::default())
        .await
        .expect("starts");
    for address in addresses {
        tokio::net::TcpStream::connect(&address).await.expect("the node listens");
    }
    assert_eq!(node.shutdown().await, StopReason::Shutdown);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_certificates_encrypt_their_connections() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = |name: &str| dir.path().join(name);
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    let key = KeyPair::generate().expect("a key");
    let authority = CertifiedIssuer::self_signed(authority, key).expect("signed");
    std::fs::write(file("ca.crt"), authority.pem()).expect("written");

    let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let mut certificate = CertificateParams::default();
        let uri = node_uri(id(number)).try_into().expect("ASCII");
        certificate.subject_alt_names.push(SanType::URI(uri));
        let key = KeyPair::generate().expect("a key");
        let certificate = certificate.signed_by(&key, &authority).expect("signed");
        let paths = ["crt", "key"].map(|kind| file(&format!("node{number}.{kind}")));
        std::fs::write(&paths[0], certificate.pem()).expect("written");
        std::fs::write(&paths[1], key.serialize_pem()).expect("written");
        let node: Handle<usize> = builder(number)
            .members((1..).zip(&addresses))
            .data_dir(file(&number.to_string()))
            .tls(PeerTls::files(file("ca.crt"), &paths[0], &paths[1]))
            .start_machine(List::default())
            .await
            .expect("starts");
        nodes.push(node);
    }
    nodes[0].propose(Bytes::from_static(b"x")).await.expect("committed");
    let page = nodes[0].metrics();
    for kind in ["own", "trusted"] {
        let series =
            format!("\nkontiki_certificate_expiry_seconds{{kind=\"{kind}\",port=\"peer\",");
        assert_eq!(page.matches(&series).count(), 1, "{page}");
    }

    let mut stranger = tokio::net::TcpStream::connect(&addresses[0]).await.expect("connected");
    stranger.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("written");
    let first = timeout(LIMIT, stranger.read_u8()).await.expect("in time").expect("an answer");
    assert_eq!(first, 21, "the answer must be a TLS alert");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_is_truncated_after_snapshots_and_after_durable_applies() {
    for survives in [false, true] {
        let dir = tempfile::tempdir().expect("a directory");
        let one = || builder(1).data_dir(dir.path()).snapshot_entries(50).log_retention_bytes(700);
        let list = List::default();
        list.survives.store(survives, Ordering::SeqCst);
        let node = one().start_machine(list.clone()).await.expect("starts");
        timeout(LIMIT, node.leader()).await.expect("in time").expect("running");
        for _ in 0..200 {
            node.propose(Bytes::from_static(b"x")).await.expect("committed");
        }
        eventually("the log is truncated", || node.status().base > Index(100)).await;
        assert_eq!(timeout(LIMIT, node.shutdown()).await, Ok(StopReason::Shutdown));

        if survives {
            // The state is lost, but the log is intact. Failed starts must not change it.
            for _ in 0..2 {
                let lost = List::default();
                lost.survives.store(true, Ordering::SeqCst);
                let refused = one().start_machine(lost).await.expect_err("the state is lost");
                assert!(refused.kind() == kontiki::StartErrorKind::StateLost, "{refused}");
            }
        }
        let restarted = if survives { list.reopened() } else { List::default() };
        let opened = one().open().await.expect("opens");
        assert_eq!(opened.recovered().repairs, Vec::<String>::new(), "the log is intact");
        let node = opened.start(restarted.clone()).expect("restarts");
        timeout(LIMIT, node.leader()).await.expect("in time").expect("running");
        node.read(Consistency::Linearizable).await.expect("leads");
        assert_eq!(restarted.contents().len(), 200, "survives: {survives}");
        assert!(node.status().base > Index(100));
    }
}

#[test]
fn a_node_joins_receives_a_snapshot_votes_and_is_removed() {
    simulate(async {
        let site = Site::new(1);
        let second = site.new_address(2);
        let (one_list, two_list) = (List::default(), List::default());
        let one = site.founder(1).snapshot_entries(50).log_retention_bytes(700);
        let one = one.start_machine(one_list.clone()).await.expect("starts");
        timeout(LIMIT, one.leader()).await.expect("in time").expect("running");
        for _ in 0..200 {
            one.propose(Bytes::from_static(b"x")).await.expect("committed");
        }
        eventually("the log is truncated", || one.status().base > Index(100)).await;

        let join = || site.node(2).join(&site.addresses);
        let new = NewMember { id: id(2), address: second.clone() };
        one.change_membership(Change::AddVoter(new).into()).await.expect("added");
        // It stops before it has received the membership, and has to discover it again.
        drop(join().open().await.expect("knows the group"));
        let two = join().start_machine(two_list.clone()).await.expect("joins");
        eventually("it becomes a voter", || two.status().members.membership.is_voter(id(2))).await;
        eventually("it has all entries", || two_list.contents() == one_list.contents()).await;
        eventually("it has installed a snapshot", || two.status().base > Index(100)).await;
        let disk = || one.status().members.membership.member(id(2)).and_then(|it| it.incarnation);
        eventually("its disk is recorded", || disk().is_some()).await;

        // After a restart it uses the membership in its log, and ignores the address to join.
        assert_eq!(timeout(LIMIT, two.shutdown()).await, Ok(StopReason::Shutdown));
        let two_list = List::default();
        let two = join().start_machine(two_list.clone()).await.expect("restarts");
        let applied = two.propose(Bytes::from_static(b"y")).await.expect("committed");
        assert_eq!(applied.response, 201);

        eventually("there is a leader", || one.status().leadership.leader.is_some()).await;
        let leader = if one.status().leadership.is_leader() { &one } else { &two };
        remove(leader, 2).await;
        let reason = timeout(LIMIT, two.stopped()).await.expect("notices its removal");
        assert_eq!(reason, StopReason::Removed);
        site.lose_disk(2);
        let refused = join().start_machine(List::default()).await.expect_err("the id was removed");
        assert!(refused.to_string().contains("removed ids cannot be used again"), "{refused}");
    });
}

/// Its log has no membership yet, so it can authenticate callers only through the addresses to
/// join.
#[test]
fn a_node_that_stopped_before_it_received_the_membership_still_joins() {
    simulate(async {
        let site = Site::new(1);
        let second = site.new_address(2);
        let one = site.founder(1);
        let one: Handle<usize> = one.start_machine(List::default()).await.expect("starts");
        timeout(LIMIT, one.leader()).await.expect("in time").expect("running");
        let new = NewMember { id: id(2), address: second.clone() };
        // The change waits until the leader has recorded its own disk.
        one.change_membership(Change::AddVoter(new).into()).await.expect("added");

        let join = || site.node(2).listen(&second).join(&site.addresses);
        drop(join().open().await.expect("creates its log"));
        let two = join().start_machine(List::default()).await.expect("restarts");
        eventually("it becomes a voter", || two.status().members.membership.is_voter(id(2))).await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stopped_with_only_the_members_before_itself_still_joins() {
    let dir = tempfile::tempdir().expect("a directory");
    let (first, second) = (free_address(), free_address());
    let one = builder(1).members([(1, &first)]).data_dir(dir.path().join("1"));
    let one: Handle<usize> = one.start_machine(List::default()).await.expect("starts");
    let new = NewMember { id: id(2), address: second };
    one.change_membership(Change::AddVoter(new).into()).await.expect("added");

    let identity = kontiki_storage::Identity { cluster_id: 7, node_id: id(2), incarnation: 7 };
    let earlier = kontiki_core::Membership::founded([(id(1), first.as_str())]);
    let (path, earlier) = (dir.path().join("2"), earlier.expect("a member"));
    drop(
        kontiki_storage::Wal::create(&path, identity, &earlier, &Default::default())
            .expect("a log"),
    );
    let refused = builder(2).data_dir(&path).open().await.expect_err("it has no address");
    assert!(refused.to_string().contains("start it with join"), "{refused}");
    let two = builder(2).data_dir(&path).join([&first]).start_machine(List::default()).await;
    let two = two.expect("restarts");
    eventually("it becomes a voter", || two.status().members.membership.is_voter(id(2))).await;
}

async fn remove(leader: &Handle<usize>, number: u64) {
    leader.change_membership(Change::Remove(id(number)).into()).await.expect("removed");
}

#[test]
fn a_removed_node_reports_its_removal_at_every_start() {
    simulate(async {
        let site = Site::new(3);
        let start = async |number| Running::start(site.founder(number)).await.node;
        let nodes = [start(1).await, start(2).await, start(3).await];
        let leader =
            timeout(LIMIT, nodes[0].leader()).await.expect("in time").expect("running").get();
        let gone = leader % 3 + 1;
        remove(&nodes[leader as usize - 1], gone).await;
        let reason = timeout(LIMIT, nodes[gone as usize - 1].stopped()).await.expect("notices it");
        assert_eq!(reason, StopReason::Removed);
        for _ in 0..2 {
            // Neither the members nor the settings contain its address.
            let again = site.node(gone);
            let again = again.start_machine(List::default()).await.expect("starts");
            let reason = timeout(LIMIT, again.stopped()).await.expect("notices it");
            assert_eq!(reason, StopReason::Removed);
        }
    });
}

/// Starts one member of a group of three.
async fn one_of_three(number: u64, dir: &Path, addresses: &[String], list: List) -> Handle<usize> {
    let base = builder(number).data_dir(dir.join(number.to_string()));
    let base = base.snapshot_entries(50).log_retention_bytes(700);
    base.members((1..).zip(addresses)).start_machine(list).await.expect("starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_corrupt_snapshot_is_repaired_by_its_peers() {
    let dir = tempfile::tempdir().expect("a directory");
    let addresses: Vec<String> = (0..3).map(|_| free_address()).collect();
    let start = |number, list| one_of_three(number, dir.path(), &addresses, list);
    let (one, two) = (start(1, List::default()).await, start(2, List::default()).await);
    let three = start(3, List::default()).await;
    timeout(LIMIT, one.leader()).await.expect("in time").expect("running");
    for _ in 0..200 {
        one.propose(Bytes::from_static(b"x")).await.expect("committed");
    }
    eventually("the log is truncated", || three.status().base > Index(100)).await;
    three.shutdown().await;
    let files = std::fs::read_dir(dir.path().join("3")).expect("the data directory");
    let files = files.map(|file| file.expect("a file").path());
    let snapshot = files.filter(|path| path.extension().is_some_and(|ext| ext == "snap"));
    for path in snapshot {
        let mut bytes = std::fs::read(&path).expect("a snapshot");
        let last_block = bytes.len() - 64;
        bytes[last_block] ^= 1;
        std::fs::write(&path, bytes).expect("written");
    }

    let list = List::default();
    let three = start(3, list.clone()).await;
    eventually("its state is complete", || list.contents().len() == 200).await;
    eventually("the repair is complete", || three.status().repair_target.is_none()).await;
    let leader = |node: &Handle<usize>| node.status().leadership.leader;
    eventually("it knows the leader", || leader(&three) == leader(&two)).await;
}

#[test]
fn a_member_with_an_empty_disk_is_rejected() {
    simulate(async {
        let site = Site::new(3);
        let start = async |number| Running::start(site.founder(number)).await.node;
        let (one, two, three) = (start(1).await, start(2).await, start(3).await);
        let known = |node: &Handle<usize>| {
            let members = node.status().members.membership;
            members.members().iter().all(|member| member.incarnation.is_some())
        };
        eventually("all disks are recorded", || known(&one) && known(&two) && known(&three)).await;
        three.shutdown().await;
        site.lose_disk(3);

        // No member answers its question, so it founds the group again.
        crate::kit::world().network().isolate(3);
        let three = start(3).await;
        crate::kit::world().network().heal();
        let reason = timeout(LIMIT, three.stopped()).await.expect("it is rejected");
        let StopReason::WrongDisk(reason) = reason else { panic!("{reason}") };
        assert!(reason.contains("a new member must replace it"), "{reason}");
        timeout(LIMIT, one.leader()).await.expect("in time").expect("running");
        one.propose(Bytes::from_static(b"x")).await.expect("the other members still commit");
    });
}

#[test]
fn a_node_that_was_not_added_cannot_join() {
    simulate(async {
        let site = Site::new(1);
        let _founders = site.found(|it| it).await;
        let stranger = site.node(2).join(&site.addresses);
        let refused = stranger.open().await.expect_err("refused");
        assert_eq!(refused.kind(), kontiki::StartErrorKind::NotMember);
        let refused = refused.to_string();
        assert!(refused.starts_with("node 2 is not a member of cluster"), "{refused}");
        assert!(!site.has_directory(2), "the data directory was created");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn meters_count_disk_writes_and_do_not_keep_the_node_running() {
    let dir = tempfile::tempdir().expect("a directory");
    let opened = builder(1).data_dir(dir.path()).open().await.expect("opens");
    let (node, meters) = opened.start_metered(List::default()).expect("starts");
    timeout(LIMIT, node.leader()).await.expect("in time").expect("running");
    let before = meters.log();
    let command = Bytes::from(vec![7; 4000]);
    node.propose(command.clone()).await.expect("committed");
    let after = meters.log();
    assert!(after.syncs > before.syncs && after.sync_time > before.sync_time);
    assert!(after.written_bytes >= before.written_bytes + command.len() as u64);
    assert_eq!(timeout(LIMIT, node.shutdown()).await, Ok(StopReason::Shutdown));
    eventually("the transport is dropped", || meters.peers().is_empty()).await;
    assert!(meters.log().syncs >= after.syncs);
}

#[tokio::test]
async fn large_commands_need_one_setting() {
    let site = Site::new(1);
    let refused = site.node(1).entry_bytes_max(usize::MAX).open().await.expect_err("too large");
    assert_eq!(refused.kind(), kontiki::StartErrorKind::Settings);
    Running::start(site.node(1).entry_bytes_max(1000 << 20)).await.add("a").await;
}
