use std::sync::Arc;

use kontiki_core::{
    Append, AppendReply, Change, ChangeError, Config, Entry, Envelope, HardState, LogPosition,
    Membership, Message, NewMember, NodeId, Payload, Round, Saved, SnapshotMark, Term, TermRuns,
    Ticket,
};

use super::pending::PAUSE_MIN;
use super::*;

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

fn position(index: u64) -> LogPosition {
    LogPosition { term: Term(1), index: Index(index) }
}

/// Node 1 of three, which follows node 2 in term 1.
struct Scene {
    driver: Driver<&'static str>,
    work: Work<&'static str>,
    now: Instant,
}

impl Scene {
    fn new() -> Self {
        let membership = Membership::new((1..=3).map(id)).expect("not empty");
        let saved = Saved::first_start(membership);
        let raft = kontiki_core::internal::restore_hosted(Config::new(id(1)), saved, 7, Instant(0))
            .expect("sound");
        let settings = Settings {
            election_timeout: Duration::from_secs(1),
            policy: SnapshotPolicy { entries: 1000, bytes: 1 << 20 },
            durable_state: DurableState::default(),
        };
        let driver = Driver::new(raft, settings);
        let mut scene = Self { driver, work: Work::default(), now: Instant(1) };
        scene.append(0, &[(1, Payload::Empty)], 1);
        scene.work.tasks.clear();
        scene.applied(1);
        scene
    }

    fn hear(&mut self, from: u64, term: u64, message: Message) {
        let envelope = Envelope { from: id(from), to: id(1), term: Term(term), message };
        self.driver.handle(self.now, Input::Receive(envelope), &mut self.work);
        self.persist();
    }

    /// Reports the pending writes as durable.
    fn persist(&mut self) {
        let newest: Option<Ticket> = self.work.writes.last().map(|write| write.ticket);
        self.work.writes.clear();
        if let Some(ticket) = newest {
            self.driver.handle(self.now, Input::Persisted(ticket), &mut self.work);
        }
    }

    fn append(&mut self, after: u64, entries: &[(u64, Payload)], commit: u64) {
        let previous = if after == 0 { LogPosition::ZERO } else { position(after) };
        let entry = |(index, payload): &(u64, Payload)| Entry {
            index: Index(*index),
            term: Term(1),
            payload: payload.clone(),
        };
        let entries = entries.iter().map(entry).collect();
        let commit = Index(commit);
        self.hear(2, 1, Message::Append(Append { previous, entries, commit }));
    }

    fn applied(&mut self, index: u64) {
        let (applied, durable) = (Index(index), None);
        let progress = Progress { applied, last: applied, bytes: 9, durable };
        self.driver.handle(self.now, Input::Applied(progress), &mut self.work);
    }

    fn propose(&mut self, text: &'static str) {
        let mut proposals = vec![(Bytes::from_static(text.as_bytes()), text)];
        self.driver.propose(self.now, &mut proposals, &mut self.work);
    }

    /// Returns the proposals that were forwarded since the last call.
    fn forwarded(&mut self) -> Vec<(Requests, Vec<Bytes>)> {
        let forwarded = self.work.sends.drain(..).filter_map(|envelope| match envelope.message {
            Message::Propose { requests, entries, .. } => Some((requests, commands(&entries))),
            _ => None,
        });
        forwarded.collect()
    }

    fn refuse(&mut self, requests: Requests, reason: Refusal) {
        self.hear(2, 1, Message::ProposeReply { requests, outcome: Err(reason) });
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.driver.handle(self.now, Input::Timer, &mut self.work);
        self.persist();
    }

    /// Makes this node the leader.
    fn win(&mut self) {
        self.wait(Duration::from_millis(1999));
        let term = self.driver.raft().term();
        self.hear(2, term.0, Message::PreVoteReply { asked: term, granted: true });
        self.hear(2, term.0 + 1, Message::VoteReply { granted: true });
        assert_eq!(self.driver.raft().role(), RoleKind::Leader);
    }

    /// Node 2 acknowledges all entries of this leader, which commits them.
    fn accept_all(&mut self) {
        let raft = self.driver.raft();
        let (term, matched) = (raft.term().0, raft.last().index);
        self.hear(2, term, Message::AppendReply(AppendReply::Accept { matched }));
    }

    fn ended(&mut self) -> Vec<(&'static str, RequestResult)> {
        mem::take(&mut self.work.ended)
    }
}

fn commands(entries: &Entries) -> Vec<Bytes> {
    let command = |entry: &Entry| match &entry.payload {
        Payload::Command(bytes) => bytes.clone(),
        Payload::Empty | Payload::Membership(_) => Bytes::new(),
    };
    entries.iter().map(command).collect()
}

fn one(text: &'static str) -> Vec<Bytes> {
    vec![Bytes::from_static(text.as_bytes())]
}

fn heartbeat() -> Message {
    Message::Heartbeat { commit: Index::ZERO, round: Round(1), sent_at: Instant(0) }
}

#[test]
fn a_proposal_refused_during_a_transfer_is_proposed_again() {
    let mut scene = Scene::new();
    scene.propose("a");
    let [(requests, _)] = scene.forwarded()[..] else { panic!("not forwarded") };
    scene.refuse(requests, Refusal::Transferring);
    assert_eq!(scene.ended(), []);
    assert_eq!(scene.forwarded(), [], "retries are paused");
    assert_eq!(scene.driver.deadline(scene.now), Some(scene.now + PAUSE_MIN));
    scene.wait(PAUSE_MIN);
    let [(requests, again)] = &scene.forwarded()[..] else { panic!("not proposed again") };
    assert_eq!(*again, one("a"));
    assert_ne!(
        *requests,
        Requests { first: kontiki_core::RequestId(1), count: 1 },
        "a new request"
    );

    // The next leader is asked as soon as it is known.
    scene.refuse(*requests, Refusal::Transferring);
    scene.hear(3, 2, heartbeat());
    assert_eq!(scene.forwarded().into_iter().map(|(_, it)| it).collect::<Vec<_>>(), [one("a")]);
}

#[test]
fn an_endless_transfer_does_not_hold_a_proposal_beyond_its_deadline() {
    let mut scene = Scene::new();
    scene.propose("a");
    for _ in 0..1000 {
        for (requests, _) in scene.forwarded() {
            scene.refuse(requests, Refusal::Transferring);
        }
        let ended = scene.ended();
        if !ended.is_empty() {
            assert_eq!(ended, [("a", RequestResult::Refused(Refusal::Transferring))]);
            assert!(scene.now >= Instant(1) + Duration::from_secs(2), "{:?}", scene.now);
            return;
        }
        // The leader is alive, but its transfer never ends.
        scene.append(1, &[], 0);
        scene.wait(PAUSE_MIN);
    }
    panic!("the request did not end");
}

/// Returns a follower in term 3, which has no leader yet.
fn leaderless() -> Scene {
    let mut scene = Scene::new();
    scene.now = scene.now + Duration::from_secs(10);
    scene.hear(3, 3, Message::Vote { last: position(1), transfer: false });
    assert_eq!(scene.driver.raft().leader(), None);
    scene
}

#[test]
fn requests_wait_out_an_election() {
    let mut scene = leaderless();
    scene.propose("a");
    let mut readers = vec!["r"];
    scene.driver.read(scene.now, ReadKind::Confirmed, &mut readers, &mut scene.work);
    scene.driver.admin(scene.now, AdminRequest::Transfer(None), "t", &mut scene.work);
    assert_eq!(scene.ended(), []);
    scene.hear(3, 3, heartbeat());
    let asked: Vec<_> = scene.work.sends.drain(..).map(|envelope| envelope.message).collect();
    assert!(asked.iter().any(|it| matches!(it, Message::Propose { .. })), "{asked:?}");
    assert!(asked.iter().any(|it| matches!(it, Message::Read { .. })), "{asked:?}");
    assert!(asked.iter().any(|it| matches!(it, Message::Admin { .. })), "{asked:?}");
    assert_eq!(scene.ended(), []);
}

#[test]
fn retries_a_forwarded_change_while_another_is_in_progress() {
    let mut scene = Scene::new();
    let change = AdminRequest::Change(Change::Remove(id(3)).into());
    scene.driver.admin(scene.now, change, "c", &mut scene.work);
    let forwarded = |scene: &mut Scene| {
        let requests = scene.work.sends.drain(..).filter_map(|envelope| match envelope.message {
            Message::Admin { request, .. } => Some(Requests::one(request)),
            _ => None,
        });
        requests.collect::<Vec<_>>()
    };
    for reason in [ChangeError::InProgress, ChangeError::TooEarly] {
        let [requests] = forwarded(&mut scene)[..] else { panic!("not forwarded") };
        scene.refuse(requests, Refusal::Change(reason));
        assert_eq!(scene.ended(), []);
        scene.wait(PAUSE_MIN * 2);
    }
    let [requests] = forwarded(&mut scene)[..] else { panic!("not forwarded again") };
    scene.refuse(requests, Refusal::Change(ChangeError::NoLiveQuorum));
    let refused = RequestResult::Refused(Refusal::Change(ChangeError::NoLiveQuorum));
    assert_eq!(scene.ended(), [("c", refused)]);
}

#[test]
fn a_resigning_node_does_not_depose_the_next_leader() {
    let mut scene = leaderless();
    scene.win();
    scene.driver.resign(scene.now, "r", &mut scene.work);
    assert_eq!(scene.ended(), [], "the leader waits for its first commit");
    let term = scene.driver.raft().term().0;
    scene.hear(3, term + 1, heartbeat());
    scene.wait(PAUSE_MIN);
    let leader = Some(id(3));
    assert_eq!(scene.ended(), [("r", RequestResult::Refused(Refusal::NotLeader { leader }))]);
}

#[test]
fn takes_a_snapshot_on_request() {
    let mut scene = Scene::new();
    scene.append(1, &[(2, Payload::Empty)], 2);
    scene.applied(2);
    scene.work.tasks.clear();
    for caller in ["a", "b"] {
        scene.driver.take_snapshot(scene.now, caller, &mut scene.work);
    }
    assert!(matches!(scene.work.tasks[..], [Task::Capture]), "{:?}", scene.work.tasks);
    let snapshot =
        scene.driver.captured(scene.now, Some(Index(2))).expect("the membership is known");
    assert_eq!(scene.ended(), []);
    scene.driver.handle(scene.now, Input::Built(Ok(snapshot)), &mut scene.work);
    scene.driver.take_snapshot(scene.now, "late", &mut scene.work);
    assert_eq!(scene.ended(), [], "a restart would not begin with the snapshot yet");
    let record = scene.work.writes.iter().rfind(|write| write.snapshot.is_some());
    let record = record.expect("the log records the snapshot").ticket;
    scene.driver.handle(scene.now, Input::Persisted(record), &mut scene.work);
    let taken = RequestResult::Snapshot(Ok(Index(2)));
    let nothing = RequestResult::Snapshot(Err(NoSnapshot::NothingNew(Index(2))));
    assert_eq!(scene.ended(), [("a", taken.clone()), ("b", taken), ("late", nothing.clone())]);

    scene.driver.take_snapshot(scene.now, "c", &mut scene.work);
    assert_eq!(scene.ended(), [("c", nothing)]);

    scene.append(2, &[(3, Payload::Empty)], 3);
    scene.applied(3);
    scene.driver.take_snapshot(scene.now, "d", &mut scene.work);
    scene.driver.captured(scene.now, Some(Index(3))).expect("the membership is known");
    scene.driver.handle(scene.now, Input::Built(Err(BuildFailed)), &mut scene.work);
    assert_eq!(scene.ended(), [("d", RequestResult::Snapshot(Err(NoSnapshot::Failed)))]);
}

#[test]
fn a_membership_change_waits_until_the_leader_has_committed_in_its_term() {
    let mut scene = leaderless();
    scene.driver = scene.driver.with_retry_timeout(Duration::from_secs(5));
    let change = AdminRequest::Change(Change::Remove(id(9)).into());
    scene.driver.admin(scene.now, change, "c", &mut scene.work);
    scene.win();
    assert_eq!(scene.ended(), []);
    scene.accept_all();
    scene.wait(PAUSE_MIN);
    let reason = Refusal::Change(ChangeError::UnknownMember(id(9)));
    assert_eq!(scene.ended(), [("c", RequestResult::Refused(reason))], "the leader has checked it");
}

#[test]
fn a_transfer_waits_until_the_leader_knows_who_has_caught_up() {
    let mut scene = leaderless();
    scene.driver = scene.driver.with_retry_timeout(Duration::from_secs(5));
    scene.win();
    scene.driver.admin(scene.now, AdminRequest::Transfer(None), "t", &mut scene.work);
    assert_eq!(scene.ended(), []);
    scene.accept_all();
    scene.wait(PAUSE_MIN);
    assert_eq!(scene.driver.raft().transferring_to(), Some(id(2)));
}

/// The leader records the disks of the members, which is a membership change of its own.
#[test]
fn a_membership_change_waits_for_the_end_of_another() {
    let mut scene = leaderless();
    scene.driver = scene.driver.with_retry_timeout(Duration::from_secs(5));
    scene.win();
    scene.accept_all();
    let incarnation = kontiki_core::Incarnation::new(7).expect("not zero");
    let disk = Input::Identified { peer: id(2), incarnation };
    scene.driver.handle(scene.now, disk, &mut scene.work);
    scene.wait(Duration::from_millis(100)); // A heartbeat.
    let raft = scene.driver.raft();
    assert!(raft.membership_index() > raft.commit_index(), "the change is not committed");
    for (name, member) in [("c", 3), ("d", 9)] {
        let set = Change::SetPriority(id(member), 1).into();
        scene.driver.admin(scene.now, AdminRequest::Change(set), name, &mut scene.work);
    }
    assert_eq!(scene.ended(), []);
    scene.accept_all();
    scene.wait(PAUSE_MIN);
    scene.accept_all();
    assert!(matches!(scene.ended()[..], [("c", RequestResult::Changed(_))]));
    scene.wait(PAUSE_MIN * 2);
    let reason = Refusal::Change(ChangeError::UnknownMember(id(9)));
    assert_eq!(scene.ended(), [("d", RequestResult::Refused(reason))], "the leader has checked it");
}

#[test]
fn without_a_leader_each_request_is_refused_at_its_deadline() {
    let mut scene = leaderless();
    scene.driver = scene.driver.with_retry_timeout(Duration::from_secs(5));
    scene.propose("a");
    scene.now = scene.now + Duration::from_secs(1);
    scene.propose("b");
    let refused = RequestResult::Refused(Refusal::NotLeader { leader: None });
    scene.wait(Duration::from_millis(3999));
    assert_eq!(scene.ended(), []);
    scene.wait(Duration::from_millis(1));
    assert_eq!(scene.ended(), [("a", refused.clone())]);
    scene.wait(Duration::from_secs(1));
    assert_eq!(scene.ended(), [("b", refused)]);
    assert!(scene.driver.is_idle());
}

#[test]
fn a_proposal_forwarded_to_a_dead_leader_ends_as_unknown_once_there_is_another() {
    let mut scene = Scene::new();
    scene.propose("a");
    assert_eq!(scene.forwarded().len(), 1);
    scene.wait(Duration::from_millis(500));
    scene.hear(3, 2, heartbeat());
    assert_eq!(scene.ended(), [], "the old leader may still reply");
    scene.wait(Duration::from_millis(200));
    assert_eq!(scene.ended(), [("a", RequestResult::Unknown)], "a retry could execute it twice");
    assert_eq!(scene.forwarded(), []);
}

#[test]
fn a_superseded_proposal_is_proposed_again() {
    let mut scene = Scene::new();
    scene.propose("a");
    let [(requests, _)] = scene.forwarded()[..] else { panic!("not forwarded") };
    scene.hear(2, 1, Message::ProposeReply { requests, outcome: Ok(Index(2)) });
    // The leader fails, and the next one commits another entry in its place.
    let previous = position(1);
    let entry = Entry { index: Index(2), term: Term(2), payload: Payload::Empty };
    let append = Append { previous, entries: entry.into(), commit: Index(2) };
    scene.hear(3, 2, Message::Append(append));
    scene.wait(PAUSE_MIN);
    assert_eq!(scene.ended(), []);
    let [(_, again)] = &scene.forwarded()[..] else { panic!("not proposed again") };
    assert_eq!(*again, one("a"));
}

#[test]
fn requests_wait_while_the_leader_is_unreachable() {
    let mut scene = Scene::new();
    scene.driver.set_leader_reachable(false);
    scene.propose("a");
    scene.wait(Duration::from_millis(100));
    assert!(scene.driver.has_pending());
    assert_eq!(scene.forwarded(), []);
    scene.driver.set_leader_reachable(true);
    let due = scene.driver.deadline(scene.now).expect("a retry is due");
    scene.wait(due.since(scene.now));
    assert_eq!(scene.forwarded().len(), 1);
}

#[test]
fn open_requests_are_limited() {
    let mut scene = leaderless();
    for _ in 0..CALLS_MAX.get() {
        scene.propose("a");
    }
    assert_eq!(scene.ended(), []);
    scene.propose("b");
    let mut readers = vec!["r"];
    scene.driver.read(scene.now, ReadKind::Leased, &mut readers, &mut scene.work);
    let overloaded = RequestResult::Refused(Refusal::Overloaded);
    assert_eq!(scene.ended(), [("b", overloaded.clone()), ("r", overloaded)]);
}

#[test]
fn proposals_covered_by_a_snapshot_end_as_unknown() {
    let mut scene = Scene::new();
    for text in ["applied", "known", "placed"] {
        scene.propose(text);
    }
    let requests: Vec<Requests> = scene.forwarded().into_iter().map(|(it, _)| it).collect();
    for (requests, index) in requests.iter().zip([2, 4, 5]) {
        let outcome = Ok(Index(index));
        scene.hear(2, 1, Message::ProposeReply { requests: *requests, outcome });
    }
    // The queue of the apply thread holds two batches, so the last entry has to wait.
    scene.append(1, &[(2, Payload::Command("applied".into()))], 2);
    scene.append(2, &[(3, Payload::Empty)], 3);
    scene.append(3, &[(4, Payload::Command("known".into()))], 4);
    let [Task::Apply(batch), Task::Apply(_)] = &scene.work.tasks[..] else {
        panic!("{:?}", scene.work.tasks)
    };
    assert_eq!(batch.waiters, [(Index(2), "applied")]);

    // A snapshot replaces all of these entries before they are applied.
    let membership = Arc::new(Membership::new((1..=3).map(id)).expect("not empty"));
    let last = position(50);
    let snapshot = Snapshot { last, membership, membership_index: Index::ZERO };
    let received = Input::SnapshotReceived { from: id(2), term: Term(1), snapshot };
    scene.driver.handle(scene.now, received, &mut scene.work);
    let marks: Vec<&SnapshotMark> =
        scene.work.writes.iter().filter_map(|write| write.snapshot.as_deref()).collect();
    assert_eq!(marks.iter().map(|mark| mark.base).collect::<Vec<_>>(), [last]);
    scene.persist();
    let mut ended = scene.ended();
    ended.sort_by_key(|(who, _)| *who);
    assert_eq!(ended, [("known", RequestResult::Unknown), ("placed", RequestResult::Unknown)]);
    let [Task::Apply(_), Task::Apply(_), Task::Install(found)] = scene.work.tasks[..] else {
        panic!("{:?}", scene.work.tasks)
    };
    assert_eq!(found, last);
    let short = Progress { applied: Index(1), last: Index(2), bytes: 0, durable: None };
    assert_eq!(scene.driver.missing_entry(short), None, "the snapshot has the entry");

    // The snapshot is installed after the batches, and later entries follow it.
    scene.applied(2);
    scene.applied(3);
    scene.driver.handle(scene.now, Input::Installed(Index(50)), &mut scene.work);
    assert_eq!(scene.driver.raft().applied_index(), Index(50));
    assert_eq!(scene.driver.missing_entry(short), Some(Index(2)));
    scene.work.tasks.clear();
    scene.append(50, &[(51, Payload::Empty)], 51);
    let [Task::Apply(batch)] = &scene.work.tasks[..] else { panic!("{:?}", scene.work.tasks) };
    assert_eq!((batch.first, batch.last), (Index(51), Index(51)));
}

#[test]
fn an_old_snapshot_changes_nothing() {
    let mut scene = Scene::new();
    scene.append(1, &[(2, Payload::Empty), (3, Payload::Empty)], 3);
    scene.work.tasks.clear();
    let membership = Arc::new(Membership::new((1..=3).map(id)).expect("not empty"));
    let snapshot = Snapshot { last: position(2), membership, membership_index: Index::ZERO };
    let received = Input::SnapshotReceived { from: id(2), term: Term(1), snapshot };
    scene.driver.handle(scene.now, received, &mut scene.work);
    assert!(scene.work.tasks.is_empty() && scene.work.writes.is_empty());
}

/// Returns a leader that is the only voter, has truncated its log up to index 5, and has a learner
/// with an empty log. Its state machine is durable by itself.
fn leader_with_an_empty_learner() -> Scene {
    let members = Membership::new([id(1)]).expect("not empty");
    let learner = NewMember { id: id(2), address: String::new() };
    let members = members.changed(&[Change::AddLearner(learner)], |_| false).expect("a new member");
    let log = TermRuns::starting_after(position(5));
    let (snapshot, applied) = (position(5), Index(5));
    let memberships = vec![(Index(2), Arc::new(members))];
    let hard_state = HardState { term: Term(1), vote: None, commit: applied };
    let empty = Saved::first_start(Membership::unknown());
    let saved = Saved { hard_state, log, memberships, snapshot, applied, ..empty };
    let config = Config { log_retention_bytes: 0, ..Config::new(id(1)) };
    let raft = kontiki_core::internal::restore_hosted(config, saved, 7, Instant(0)).expect("sound");
    let settings = Settings {
        election_timeout: Duration::from_secs(1),
        policy: SnapshotPolicy { entries: 2, bytes: 1 << 20 },
        durable_state: DurableState { file: None, durable: Some(applied) },
    };
    let driver = Driver::new(raft, settings);
    let mut scene = Scene { driver, work: Work::default(), now: Instant(1) };
    while scene.driver.raft().role() != RoleKind::Leader {
        scene.now = scene.driver.deadline(scene.now).expect("an election timeout");
        scene.wait(Duration::ZERO);
    }
    scene.persist();
    scene
}

#[test]
fn the_log_is_truncated_although_no_snapshot_can_be_built_for_a_peer() {
    let mut scene = leader_with_an_empty_learner();
    let reject =
        AppendReply::Reject { previous: Index(5), hint: LogPosition::ZERO, repairing: false };
    scene.hear(2, 2, Message::AppendReply(reject));
    assert!(matches!(scene.work.tasks.last(), Some(Task::Capture)), "{:?}", scene.work.tasks);
    assert_eq!(scene.driver.captured(scene.now, None), None, "capturing fails");
    for text in ["a", "b", "c"] {
        // The learner still replies, and still needs a snapshot.
        scene.wait(Duration::from_millis(100));
        let (round, sent_at) = (Round::ZERO, Instant(0));
        scene.hear(2, 2, Message::HeartbeatReply { round, sent_at, promise_ms: 0 });
        scene.propose(text);
        scene.persist();
        let last = scene.driver.raft().commit_index();
        let progress = Progress { applied: last, last, bytes: 9, durable: Some(last) };
        scene.driver.handle(scene.now, Input::Applied(progress), &mut scene.work);
        scene.persist();
    }
    let raft = scene.driver.raft();
    assert!(raft.base().index > Index(5), "the log begins after {:?}", raft.base());
}

#[test]
fn reports_are_sent_when_a_leader_is_lost_before_a_campaign_and_by_a_new_leader() {
    let mut scene = Scene::new();
    // No request is retried within this test.
    scene.driver = scene.driver.with_reports(Duration::from_secs(60));
    let asks = |scene: &mut Scene| scene.driver.take_questions().map(|it| it.to);
    let all = Some(vec![id(2), id(3)]);
    let heartbeat = Message::Heartbeat { commit: Index(1), round: Round(0), sent_at: Instant(0) };
    scene.wait(Duration::ZERO);
    assert_eq!(asks(&mut scene), all, "after the start");
    scene.hear(3, 2, heartbeat);
    assert_eq!(asks(&mut scene), None, "the new leader sends its own");
    scene.driver.handle(scene.now, Input::PeerGone(id(3)), &mut scene.work);
    assert_eq!(asks(&mut scene), all, "before it votes");
    scene.wait(Duration::from_millis(100));
    assert_eq!(asks(&mut scene), None, "the pre-vote shares that round");
    scene.hear(2, 2, Message::PreVoteReply { asked: Term(2), granted: true });
    assert_eq!((scene.driver.raft().role(), asks(&mut scene)), (RoleKind::Candidate, None));
    scene.hear(2, 3, Message::VoteReply { granted: true });
    assert_eq!((scene.driver.raft().role(), asks(&mut scene)), (RoleKind::Leader, all));
}

#[test]
fn a_campaign_long_after_the_last_round_of_reports_begins_another() {
    let mut scene = Scene::new();
    scene.driver = scene.driver.with_reports(Duration::from_millis(1));
    let round = |scene: &mut Scene| scene.driver.take_questions().expect("asked").round;
    scene.wait(Duration::ZERO);
    scene.driver.handle(scene.now, Input::PeerGone(id(2)), &mut scene.work);
    scene.wait(Duration::from_millis(5));
    let before = round(&mut scene);
    scene.wait(Duration::from_secs(3));
    assert_eq!(scene.driver.raft().role(), RoleKind::PreCandidate);
    assert!(round(&mut scene) > before);
}

#[test]
fn a_confirmed_read_ends_if_the_leader_is_lost_before_its_entries_arrive() {
    let mut scene = Scene::new();
    scene.driver.read(scene.now, ReadKind::Confirmed, &mut vec!["read"], &mut scene.work);
    let asked = scene.work.sends.iter().find_map(|envelope| match envelope.message {
        Message::Read { read_id } => Some(read_id),
        _ => None,
    });
    scene.hear(2, 1, Message::ReadReply { read_id: asked.expect("sent"), index: Index(5) });
    scene.driver.handle(scene.now, Input::PeerGone(id(2)), &mut scene.work);
    assert_eq!(scene.ended(), [], "another leader may confirm it");
    scene.wait(Duration::from_secs(2));
    let no_leader = RequestResult::Refused(Refusal::NotLeader { leader: None });
    assert_eq!(scene.ended(), [("read", no_leader)]);
    assert!(scene.driver.is_idle());
}
