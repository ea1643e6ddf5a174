//! Tests of a single node, for cases that the stories cannot express: invalid events and messages,
//! completions and timers that arrive early, and the read-only methods.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::internal::restore_hosted;
use kontiki_core::{
    AdminOutcome, AdminRequest, Append, AppendReply, Change, Config, Effect, Entries, Entry,
    Envelope, Event, HardState, Index, Instant, Lane, Lease, LogPosition, Membership, Message,
    NewMember, NodeId, Payload, Raft, Refusal, RequestId, Requests, RoleKind, Round, Saved,
    Snapshot, Term, TermRuns, Ticket,
};

/// A node without an engine. Its writes become durable when the test says so.
struct Hand {
    raft: Raft,
    now: Instant,
    newest: Ticket,
}

fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}

fn group(voters: u64) -> Membership {
    Membership::new((1..=voters).map(node)).expect("there are voters")
}

fn requests(first: u64, count: u64) -> Requests {
    Requests { first: RequestId(first), count }
}

fn command() -> Entries {
    Entries::proposal([Bytes::from_static(b"x")])
}

impl Hand {
    fn start(config: Config, saved: Saved, seed: u64, now: Instant) -> Self {
        let raft = restore_hosted(config, saved, seed, now).expect("a valid state");
        Self { raft, now, newest: Ticket::ZERO }
    }

    fn restore(saved: Saved, seed: u64, now: Instant) -> Self {
        Self::start(Config::new(node(1)), saved, seed, now)
    }

    fn founder(voters: u64) -> Self {
        Self::restore(Saved::first_start(group(voters)), 7, Instant(0))
    }

    /// Returns node 1 of three, which leads term 1 and has committed its first entry.
    fn leader() -> Self {
        Self::leader_of(group(3), |_| {})
    }

    fn leader_of(group: Membership, set: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(node(1));
        set(&mut config);
        let mut hand = Self::start(config, Saved::first_start(group), 7, Instant(0));
        hand.time_out();
        hand.receive(2, 0, Message::PreVoteReply { asked: Term(0), granted: true });
        hand.persist();
        hand.receive(2, 1, Message::VoteReply { granted: true });
        hand.persist();
        hand.receive(2, 1, Message::AppendReply(AppendReply::Accept { matched: Index(1) }));
        assert_eq!((hand.raft.role(), hand.raft.commit_index()), (RoleKind::Leader, Index(1)));
        hand.step(Event::Applied(Index(1)));
        hand
    }

    fn step(&mut self, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.raft.handle(self.now, event, &mut effects);
        // Each start repeats this effect.
        effects.retain(|effect| !matches!(effect, Effect::MembershipCommitted { .. }));
        let mut tickets = effects.iter().filter_map(|effect| match effect {
            Effect::Persist(write) => Some(write.ticket),
            _ => None,
        });
        self.newest = tickets.next_back().unwrap_or(self.newest);
        effects
    }

    fn persist(&mut self) -> Vec<Effect> {
        self.step(Event::Persisted(self.newest))
    }

    fn receive(&mut self, from: u64, term: u64, message: Message) -> Vec<Effect> {
        let (from, to) = (node(from), self.raft.id());
        self.step(Event::Receive(Envelope { from, to, term: Term(term), message }))
    }

    /// Answers the heartbeats among these effects, with the promise of a second for a lease.
    fn echo(&mut self, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Send(Envelope { to, term, message, .. }) = effect
                && let Message::Heartbeat { round, sent_at, .. } = *message
            {
                self.receive(
                    to.get(),
                    term.0,
                    Message::HeartbeatReply { round, sent_at, promise_ms: 1000 },
                );
            }
        }
    }

    /// Says yes to the polls among these effects.
    fn pass_polls(&mut self, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Send(Envelope { to, term, message: Message::Poll(_), .. }) = effect {
                self.receive(to.get(), term.0, Message::PollReply { asked: *term });
            }
        }
    }

    /// Answers only the heartbeats and polls of this leader, for at most a thousand seconds.
    fn seconds_until_resignation(&mut self) -> u64 {
        self.persist();
        let began = self.now;
        while self.raft.role() == RoleKind::Leader && self.now.since(began).as_secs() < 1000 {
            let heartbeats = self.time_out();
            self.echo(&heartbeats);
            self.pass_polls(&heartbeats);
        }
        self.now.since(began).as_secs()
    }

    /// Lets the timer expire on time.
    fn time_out(&mut self) -> Vec<Effect> {
        self.now = self.raft.deadline().expect("a deadline");
        self.step(Event::Timer)
    }
}

fn heartbeat() -> Message {
    Message::Heartbeat { commit: Index::ZERO, round: Round::ZERO, sent_at: Instant(0) }
}

#[test]
fn a_candidate_counts_its_own_vote_once_it_is_durable() {
    let mut hand = Hand::founder(1);
    // The term of another node is being written while this node starts the next one.
    hand.receive(9, 5, heartbeat());
    let earlier = hand.newest;
    hand.time_out(); // The leader is lost.
    hand.time_out();
    assert!(hand.newest > earlier);
    assert_eq!((hand.raft.role(), hand.raft.term()), (RoleKind::Candidate, Term(6)));
    hand.step(Event::Persisted(earlier));
    assert_eq!(hand.raft.role(), RoleKind::Candidate);
    hand.persist();
    assert_eq!(hand.raft.role(), RoleKind::Leader);
}

#[test]
fn early_timers_are_ignored_and_late_ones_are_not() {
    let late = Duration::from_nanos(1);
    for role in [RoleKind::PreCandidate, RoleKind::Candidate] {
        let mut hand = Hand::founder(3);
        hand.time_out();
        if role == RoleKind::Candidate {
            hand.receive(2, 0, Message::PreVoteReply { asked: Term(0), granted: true });
            hand.persist();
        }
        assert_eq!(hand.raft.role(), role);
        let deadline = hand.raft.deadline().expect("a deadline");
        hand.now = Instant(deadline.0 - 1);
        assert_eq!(hand.step(Event::Timer), []);
        assert_eq!(hand.raft.deadline(), Some(deadline));
        hand.now = deadline + late;
        let asked = hand.step(Event::Timer).into_iter();
        let asked = asked.filter(|it| {
            matches!(it, Effect::Send(Envelope { message, .. })
            if matches!(message, Message::PreVote { .. }))
        });
        assert_eq!(asked.count(), 2, "a new pre-vote, as {role:?}");
    }
}

#[test]
fn ignores_messages_for_other_nodes_and_from_itself() {
    for (from, to) in [(2, 3), (1, 1)] {
        let mut hand = Hand::founder(3);
        let (from, to) = (node(from), node(to));
        let envelope = Envelope { from, to, term: Term(5), message: heartbeat() };
        assert_eq!(hand.step(Event::Receive(envelope)), []);
        assert_eq!((hand.raft.term(), hand.raft.leader()), (Term(0), None));
    }
}

/// A message of the largest term would prevent all further elections.
#[test]
fn a_term_too_far_ahead_is_ignored() {
    let missed = 1 << 32; // The maximum number of terms that a node can have missed.
    let messages = [
        heartbeat(),
        Message::Vote { last: LogPosition::ZERO, transfer: true },
        Message::VoteReply { granted: false },
        Message::PreVoteReply { asked: Term(3), granted: false },
        Message::AppendReply(AppendReply::Accept { matched: Index::ZERO }),
    ];
    for message in messages {
        let mut hand = Hand::founder(3);
        hand.receive(2, 3, heartbeat());
        for term in [missed + 4, u64::MAX >> 1, u64::MAX] {
            assert_eq!(hand.receive(3, term, message.clone()), [], "{message:?} in {term}");
            assert_eq!(hand.raft.term(), Term(3));
        }
        hand.receive(3, missed + 3, message);
        assert_eq!(hand.raft.term(), Term(missed + 3));
    }

    let mut hand = Hand::founder(3);
    let membership = Arc::new(Membership::new([node(1), node(2)]).expect("voters"));
    let last = LogPosition { term: Term(1), index: Index(9) };
    let snapshot = Snapshot { last, membership, membership_index: Index(1) };
    let (from, term) = (node(2), Term(missed + 1));
    assert_eq!(hand.step(Event::SnapshotReceived { from, term, snapshot }), []);
    assert_eq!(hand.raft.term(), Term(0));
}

/// The term of a group jumps in each restore.
#[test]
fn a_node_that_joins_accepts_the_term_of_a_restored_group() {
    let saved = Saved::first_start(Membership::unknown());
    let raft = restore_hosted(Config::new(node(4)), saved, 7, Instant(0)).expect("sound");
    assert!(raft.accepts_term(Term(1 << 62)));
    assert!(!raft.accepts_term(Term(u64::MAX >> 1)));
}

#[test]
fn proposals_and_reads_without_requests_have_no_effect() {
    let mut hand = Hand::leader();
    let nothing = requests(7, 0);
    assert_eq!(hand.step(Event::Propose { requests: nothing, entries: Entries::EMPTY }), []);
    assert_eq!(hand.step(Event::Read { requests: nothing, lease: false }), []);
}

#[test]
fn a_leader_accepts_only_well_formed_forwarded_proposals() {
    let mut hand = Hand::leader();
    let empty = Entry { index: Index::ZERO, term: Term::ZERO, payload: Payload::Empty };
    let mixed: Entries = command().iter().cloned().chain([empty.clone()]).collect();
    for (requests, entries) in [
        (requests(7, 0), Entries::EMPTY),
        (requests(7, 1), Entries::EMPTY),
        (requests(7, 0), command()),
        (requests(7, 2), command()),
        (requests(7, 1), vec![empty].into()),
        (requests(7, 2), mixed),
    ] {
        let propose = Message::Propose { session: 4, requests, entries };
        assert_eq!(hand.receive(2, 1, propose.clone()), [], "{propose:?}");
    }
    let propose = Message::Propose { session: 4, requests: requests(7, 1), entries: command() };
    assert!(!hand.receive(2, 1, propose).is_empty());
    assert_eq!(hand.raft.last().index, Index(2));
}

#[test]
fn a_leader_executes_a_forwarded_change_once_and_only_for_members() {
    let operation = AdminRequest::Change(Change::SetPriority(node(3), 5).into());
    let admin = |request| Message::Admin {
        session: 4,
        request: RequestId(request),
        operation: operation.clone(),
    };
    let sent = |effects: Vec<Effect>| {
        let messages = effects.into_iter().filter_map(|effect| match effect {
            Effect::Send(envelope) if envelope.message.lane() == Lane::Bulk => {
                Some((envelope.to, envelope.message))
            }
            _ => None,
        });
        messages.filter(|(_, it)| !matches!(it, Message::Append(_))).collect::<Vec<_>>()
    };
    let mut hand = Hand::leader();
    assert_eq!(hand.receive(9, 1, admin(7)), [], "node 9 is not a member");
    assert!(!hand.receive(2, 1, admin(7)).is_empty());
    assert_eq!(hand.receive(2, 1, admin(7)), [], "a duplicate");
    hand.persist();
    let accept = Message::AppendReply(AppendReply::Accept { matched: Index(2) });
    let (request, outcome) = (RequestId(7), AdminOutcome::Changed(Index(2)));
    let reply = Message::AdminReply { request, outcome };
    assert!(sent(hand.receive(3, 1, accept)).contains(&(node(2), reply)));

    // A former leader refuses only the requests that it has not seen.
    hand.receive(3, 2, heartbeat());
    let (requests, reason) = (requests(8, 1), Refusal::NotLeader { leader: Some(node(3)) });
    let refused = Message::ProposeReply { requests, outcome: Err(reason) };
    assert_eq!(sent(hand.receive(2, 1, admin(8))), [(node(2), refused)]);
    assert_eq!(sent(hand.receive(2, 1, admin(7))), []);
    assert_eq!(sent(hand.receive(9, 1, admin(9))), []);
}

#[test]
fn ignores_acknowledgements_beyond_the_end_of_the_log() {
    let mut hand = Hand::leader();
    hand.receive(3, 1, Message::AppendReply(AppendReply::Accept { matched: Index(9) }));
    let matched: Vec<_> = hand.raft.matched().collect();
    assert_eq!(matched, [(node(2), Index(1)), (node(3), Index::ZERO)]);
}

#[test]
fn refuses_all_requests_after_a_storage_failure() {
    let mut hand = Hand::leader();
    hand.step(Event::StorageFailed);
    let one = requests(7, 1);
    let set = Change::Remove(node(3)).into();
    for event in [
        Event::Propose { requests: one, entries: command() },
        Event::Read { requests: one, lease: false },
        Event::Admin { request: one.first, operation: AdminRequest::Change(set) },
        Event::Admin { request: one.first, operation: AdminRequest::Transfer(None) },
    ] {
        let refused = Effect::Refuse { requests: one, reason: Refusal::StorageFailed };
        assert_eq!(hand.step(event.clone()), [refused], "{event:?}");
    }
}

#[test]
fn reports_its_log_and_the_target_of_a_transfer() {
    let mut hand = Hand::leader();
    assert_eq!((hand.raft.vote(), hand.raft.is_stalled()), (Some(node(1)), false));
    hand.step(Event::Propose { requests: requests(1, 1), entries: command() });
    assert_eq!((hand.raft.durable_index(), hand.raft.last().index), (Index(1), Index(2)));
    let both = hand.raft.recent_entries(Index(1), Index(2), usize::MAX).expect("in memory");
    assert_eq!(both.iter().map(|entry| entry.index).collect::<Vec<_>>(), [Index(1), Index(2)]);
    hand.persist();
    assert_eq!(hand.raft.durable_index(), Index(2));

    assert_eq!(hand.raft.transferring_to(), None);
    let to = Some(node(2));
    hand.step(Event::Admin { request: RequestId(2), operation: AdminRequest::Transfer(to) });
    assert_eq!(hand.raft.transferring_to(), to);
}

#[test]
fn reports_a_stalled_disk() {
    let mut hand = Hand::founder(3);
    hand.receive(2, 1, heartbeat());
    assert!(!hand.raft.is_stalled());
    hand.now = hand.now + Config::new(node(1)).disk_stall_timeout + Duration::from_nanos(1);
    hand.step(Event::Timer);
    assert!(hand.raft.is_stalled());
    hand.persist();
    assert!(!hand.raft.is_stalled());
}

/// Returns the state of a node with two entries, the second one with this configuration.
fn saved(commit: u64, second: Membership) -> Saved {
    let mut log = TermRuns::default();
    log.push(Index(1), Index(2), Term(1));
    Saved {
        hard_state: HardState { term: Term(1), vote: None, commit: Index(commit) },
        log,
        memberships: vec![(Index::ZERO, Arc::new(group(3))), (Index(2), Arc::new(second))],
        ..Saved::first_start(group(3))
    }
}

#[test]
fn a_node_is_removed_once_its_removal_is_committed() {
    let others = Membership::new((2..=4).map(node)).expect("there are voters");
    // Removing a learner needs no joint phase.
    let without = |id| {
        let change = |group: &Membership, change| group.changed(&[change], |_| true);
        let new = NewMember { id: node(id), address: String::new() };
        let added = change(&others, Change::AddLearner(new)).expect("a new member");
        change(&added, Change::Remove(node(id))).expect("a member")
    };
    for (commit, id, removed) in [(1, 1, false), (2, 1, true), (2, 9, false)] {
        let hand = Hand::restore(saved(commit, without(id)), 7, Instant(0));
        assert_eq!(hand.raft.is_removed(), removed, "of N{id}, at commit {commit}");
    }
}

#[test]
fn restores_a_snapshot_at_the_start_if_the_state_machine_is_behind() {
    let last = LogPosition { term: Term(3), index: Index(40) };
    let saved = Saved {
        hard_state: HardState { term: Term(3), vote: None, commit: Index(40) },
        log: TermRuns::starting_after(last),
        snapshot: last,
        ..Saved::first_start(group(3))
    };
    let now = Instant(5_000);
    let mut hand = Hand::restore(saved, 7, now);
    assert_eq!(hand.raft.deadline(), Some(now));
    assert_eq!(hand.step(Event::Timer), [Effect::Install { last }]);
    assert!(hand.raft.deadline() > Some(now));
}

#[test]
fn equality_ignores_time_and_randomness() {
    let start = |seed, now| Hand::restore(Saved::first_start(group(3)), seed, Instant(now)).raft;
    assert_eq!(start(1, 0), start(2, 5_000));
    let mut other = Hand::founder(3);
    let append =
        Append { previous: LogPosition::ZERO, entries: Entries::EMPTY, commit: Index::ZERO };
    other.receive(2, 0, Message::Append(append));
    assert_ne!(other.raft, start(7, 0));
}

#[test]
fn uncommitted_entries_are_limited_except_for_a_single_proposal() {
    let size = command().size_bytes();
    let mut hand = Hand::leader_of(group(3), |config| config.uncommitted_bytes_max = 2 * size);
    let propose = |hand: &mut Hand, id, entries| {
        let requests = requests(id, 1);
        let refused = Effect::Refuse { requests, reason: Refusal::Overloaded };
        !hand.step(Event::Propose { requests, entries }).contains(&refused)
    };
    assert!(propose(&mut hand, 1, command()) && propose(&mut hand, 2, command()));
    assert!(!propose(&mut hand, 3, command()));
    hand.persist();
    hand.receive(2, 1, Message::AppendReply(AppendReply::Accept { matched: Index(3) }));
    let large = Entries::proposal([Bytes::from(vec![0; 3 * size])]);
    assert!(propose(&mut hand, 4, large), "no other entry is uncommitted");
    assert!(!propose(&mut hand, 5, command()));
}

#[test]
fn a_large_append_gets_the_time_of_a_slow_link_and_more_after_each_resignation() {
    let mut hand = Hand::leader();
    let entries = Entries::proposal([Bytes::from(vec![0; 1_250_000])]);
    hand.step(Event::Propose { requests: requests(1, 1), entries });
    // The entry takes ten seconds for each of the two peers.
    for seconds in [31 + 20, 31 + 40, 31 + 80] {
        assert_eq!(hand.seconds_until_resignation(), seconds);

        let asked = hand.raft.term();
        while hand.raft.role() == RoleKind::Follower {
            hand.time_out();
        }
        hand.receive(2, asked.0, Message::PreVoteReply { asked, granted: true });
        hand.persist();
        let previous = hand.raft.last().index;
        let hint = LogPosition { term: Term(1), index: Index(1) };
        for message in [
            Message::VoteReply { granted: true },
            Message::AppendReply(AppendReply::Reject { previous, hint, repairing: false }),
            Message::AppendReply(AppendReply::Accept { matched: hint.index }),
        ] {
            hand.receive(2, asked.0 + 1, message);
        }
    }
}

#[test]
fn a_hosted_leader_allows_for_other_groups_also_after_a_broken_connection() {
    let mut hand = Hand::leader();
    hand.raft = hand.raft.sharing_memory();
    let entries = Entries::proposal([Bytes::from(vec![0; 125_000])]);
    hand.step(Event::Propose { requests: requests(1, 1), entries });
    hand.time_out();
    let hint = LogPosition { term: Term(1), index: Index(1) };
    let reject = AppendReply::Reject { previous: Index(2), hint, repairing: false };
    hand.receive(2, 1, Message::AppendReply(reject));
    assert_eq!(hand.seconds_until_resignation(), 31 + 2 * 16);
}

#[test]
fn a_lease_ends_on_time() {
    let lease = Lease { clock_error_ppm: 500, margin: Duration::from_millis(100) };
    let mut hand = Hand::leader_of(group(3), |config| config.lease = Some(lease));
    let heartbeats = hand.time_out();
    hand.echo(&heartbeats);
    let read = |hand: &mut Hand| {
        let read = hand.step(Event::Read { requests: requests(1, 1), lease: true });
        read.into_iter().find_map(|effect| match effect {
            Effect::ReadReady { until, .. } => until,
            _ => None,
        })
    };
    let until = read(&mut hand).expect("a lease");
    hand.now = Instant(until.0 - 1);
    assert_eq!(read(&mut hand), Some(until));
    hand.now = until;
    assert_eq!(read(&mut hand), None);
}

#[test]
fn a_transfer_to_a_higher_priority_is_repeated_after_ten_election_timeouts() {
    let prefer = [Change::SetPriority(node(2), 5)];
    let group = group(3).changed(&prefer, |_| true).expect("a member");
    let mut hand = Hand::leader_of(group, |_| {});
    let mut told = Vec::new();
    while told.len() < 3 {
        let effects = hand.time_out();
        let stands = |it: &Effect| matches!(it, Effect::Send(envelope) if envelope.message == Message::TimeoutNow);
        let reply = Message::PollReply { asked: hand.raft.term() };
        let after_poll = hand.receive(2, hand.raft.term().0, reply);
        told.extend(after_poll.iter().any(stands).then_some(hand.now));
        hand.echo(&effects); // Node 2 never campaigns.
        assert_eq!(hand.raft.role(), RoleKind::Leader);
    }
    let pause = Config::new(node(1)).election_timeout * 10;
    assert_eq!([told[1].since(told[0]), told[2].since(told[1])], [pause; 2]);
}

#[test]
fn a_commit_index_is_not_announced_twice() {
    let delay = Duration::from_millis(2);
    let mut hand = Hand::leader_of(group(3), |config| config.commit_notice_delay = delay);
    let notice = Some(hand.now + delay);
    assert_eq!(hand.raft.deadline(), notice);
    let told = hand.time_out();
    assert!(!told.is_empty());
    let deadline = hand.raft.deadline();
    let again = AppendReply::Accept { matched: Index(1) };
    assert_eq!(hand.receive(2, 1, Message::AppendReply(again)), []);
    assert_eq!(hand.raft.deadline(), deadline, "no new notice is due");
}

#[test]
fn an_invalid_append_changes_nothing() {
    let mut hand = Hand::founder(3);
    hand.receive(2, 1, heartbeat());
    hand.persist();
    let gap = Entry { index: Index(2), term: Term(1), payload: Payload::Empty };
    let append = |entries: Entries| {
        let (previous, commit) = (LogPosition::ZERO, Index::ZERO);
        Message::Append(Append { previous, entries, commit })
    };
    assert_eq!(hand.receive(2, 1, append(vec![gap.clone()].into())), []);
    let first = Entry { index: Index(1), ..gap };
    assert!(!hand.receive(2, 1, append(vec![first].into())).is_empty());
    assert_eq!(hand.raft.last().index, Index(1));
}

#[test]
fn the_number_of_waiting_reads_is_limited() {
    let mut hand = Hand::leader();
    let read = |hand: &mut Hand, id| {
        let requests = requests(id, 1);
        let refused = Effect::Refuse { requests, reason: Refusal::Overloaded };
        !hand.step(Event::Read { requests, lease: false }).contains(&refused)
    };
    // The first read begins a round. Only consecutive reads are stored together.
    let taken = (1..=4097).filter(|at| read(&mut hand, 2 * at)).count();
    assert_eq!(taken, 4097);
    assert!(!read(&mut hand, 1));
    assert!(read(&mut hand, 2 * 4097 + 1), "a consecutive read takes no extra space");
}

#[test]
fn a_membership_is_reported_once_when_it_is_committed() {
    let mut hand = Hand::leader();
    let change = AdminRequest::Change(Change::SetMetadata(node(2), "rack 2".into()).into());
    let mut committed = |event| {
        let mut effects = Vec::new();
        hand.raft.handle(hand.now, event, &mut effects);
        let index = |effect: &Effect| match effect {
            Effect::MembershipCommitted { index, .. } => Some(index.0),
            _ => None,
        };
        Vec::from_iter(effects.iter().filter_map(index))
    };
    let accepted = |from| {
        let message = Message::AppendReply(AppendReply::Accept { matched: Index(2) });
        Event::Receive(Envelope { from: node(from), to: node(1), term: Term(1), message })
    };
    assert_eq!(committed(Event::Admin { request: RequestId(1), operation: change }), [0; 0]);
    assert_eq!(committed(accepted(2)), [0; 0]);
    assert_eq!(committed(accepted(3)), [2]);
    assert_eq!(committed(accepted(2)), [0; 0]);
}
