//! Tests the encoding of messages, and that invalid input never panics.

use std::sync::Arc;

use crate::common::id;
use bytes::Bytes;
use kontiki_core::{
    AdminOutcome, AdminRequest, Append, AppendReply, Change, ChangeError, ChangeSet, Entry,
    Envelope, GroupId, HostMessage, Incarnation, Index, Instant, LogPosition, Membership, Message,
    NewMember, NodeId, Payload, PollPurpose, Refusal, RequestId, Requests, Round, Term,
    TransferError,
};
use kontiki_grpc::DecodeError;
use kontiki_grpc::internal::wire;
use proptest::collection::vec;
use proptest::prelude::*;

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![0..4u64, 0..=1u64 << 56]
}

fn position() -> impl Strategy<Value = LogPosition> {
    (number(), number())
        .prop_map(|(term, index)| LogPosition { term: Term(term), index: Index(index) })
}

fn payload() -> impl Strategy<Value = Payload> {
    let command = vec(any::<u8>(), 0..40).prop_map(|it| Payload::Command(Bytes::from(it)));
    let membership = vec(1..99u64, 1..5).prop_map(|ids| {
        let voters: std::collections::BTreeSet<_> = ids.into_iter().map(id).collect();
        let membership = Membership::new(voters).expect("at least one voter");
        Payload::Membership(Arc::new(membership))
    });
    prop_oneof![1 => Just(Payload::Empty), 4 => command, 1 => membership]
}

fn append() -> impl Strategy<Value = Message> {
    let index = (number(), 0..1u64 << 55);
    // Mostly one term, so that some commands are packed.
    let term = prop_oneof![9 => Just(1), 1 => 1..4u64];
    (index, vec((term, payload()), 0..40), number()).prop_map(|((term, at), all, commit)| {
        let previous = LogPosition { term: Term(term), index: Index(at) };
        let entry =
            |(index, (term, payload))| Entry { index: Index(index), term: Term(term), payload };
        let entries = (at + 1..).zip(all).map(entry).collect();
        Message::Append(Append { previous, entries, commit: Index(commit) })
    })
}

fn append_reply() -> impl Strategy<Value = Message> {
    let accept = number().prop_map(|it| AppendReply::Accept { matched: Index(it) });
    let reject = (number(), position()).prop_map(|(at, hint)| AppendReply::Reject {
        previous: Index(at),
        hint,
        repairing: at % 2 == 1,
    });
    prop_oneof![accept, reject].prop_map(Message::AppendReply)
}

fn propose() -> impl Strategy<Value = Message> {
    (any::<u64>(), number(), vec(payload(), 1..12)).prop_map(|(session, first, payloads)| {
        let requests = Requests { first: RequestId(first), count: payloads.len() as u64 };
        let entry = |payload| Entry { index: Index::ZERO, term: Term::ZERO, payload };
        let entries = payloads.into_iter().map(entry).collect();
        Message::Propose { session, requests, entries }
    })
}

fn propose_reply() -> impl Strategy<Value = Message> {
    let refusal = prop_oneof![
        any::<u64>().prop_map(|it| Refusal::NotLeader { leader: NodeId::new(it) }),
        Just(Refusal::NotLeader { leader: None }),
        Just(Refusal::Overloaded),
        Just(Refusal::TooLarge),
        Just(Refusal::StorageFailed),
        Just(Refusal::Transferring),
        change_error().prop_map(Refusal::Change),
        transfer_error().prop_map(Refusal::Transfer),
    ];
    let outcome = prop_oneof![number().prop_map(|it| Ok(Index(it))), refusal.prop_map(Err)];
    (number(), 1..1000u64, outcome).prop_map(|(first, count, outcome)| {
        let requests = Requests { first: RequestId(first), count };
        Message::ProposeReply { requests, outcome }
    })
}

fn change_error() -> impl Strategy<Value = ChangeError> {
    use ChangeError as E;
    (1..u64::MAX, number(), 0..18usize).prop_map(|(member, at, which)| {
        let member = id(member);
        [
            E::UnknownMember(member),
            E::DuplicateMember(member),
            E::RemovedMember(member),
            E::DuplicateAddress(member),
            E::AddressTooLong(member),
            E::MetadataTooLong(member),
            E::TooManyMembers,
            E::Contradiction(member),
            E::NoVoterLeft,
            E::NotLearner(member),
            E::NotVoter(member),
            E::LearnerLags(member),
            E::InProgress,
            E::Replacing,
            E::NotExpected { in_force: Index(at) },
            E::TooEarly,
            E::NoLiveQuorum,
            E::NothingChanges,
        ][which]
    })
}

fn transfer_error() -> impl Strategy<Value = TransferError> {
    use TransferError as E;
    (1..u64::MAX, 0..6usize).prop_map(|(member, which)| {
        let member = id(member);
        [
            E::UnknownMember(member),
            E::NotVoter(member),
            E::Lags(member),
            E::InProgress,
            E::NoSuitableVoter,
            E::Failed(member),
        ][which]
    })
}

fn change() -> impl Strategy<Value = Change> {
    (1..u64::MAX, "[a-z:/é]{0,20}", 0..10usize).prop_map(|(number, text, which)| {
        let (member, address) = (id(number), text.clone());
        [
            Change::AddVoter(NewMember { id: member, address }),
            Change::AddLearner(NewMember { id: member, address: text.clone() }),
            Change::Promote(member),
            Change::Demote(member),
            Change::Remove(member),
            Change::SetAddress(member, text.clone()),
            Change::SetPriority(member, number as u8),
            Change::SetMetadata(member, text),
            Change::SetIncarnation(member, Incarnation::new(number).expect("not zero")),
            Change::Cancel,
        ][which]
            .clone()
    })
}

fn admin() -> impl Strategy<Value = Message> {
    let set = (vec(change(), 0..5), proptest::option::of(number()), any::<bool>());
    let change = set.prop_map(|(changes, expected, force)| {
        AdminRequest::Change(ChangeSet { changes, expected: expected.map(Index), force })
    });
    let transfer = any::<u64>().prop_map(|to| AdminRequest::Transfer(NodeId::new(to)));
    let operation = prop_oneof![change, transfer];
    (any::<u64>(), 0..u64::MAX, operation).prop_map(|(session, request, operation)| {
        Message::Admin { session, request: RequestId(request), operation }
    })
}

fn admin_reply() -> impl Strategy<Value = Message> {
    let outcome = prop_oneof![
        number().prop_map(|index| AdminOutcome::Changed(Index(index))),
        (1..u64::MAX).prop_map(|leader| AdminOutcome::Transferred(id(leader))),
        Just(AdminOutcome::Unknown),
    ];
    (0..u64::MAX, outcome)
        .prop_map(|(request, outcome)| Message::AdminReply { request: RequestId(request), outcome })
}

fn message() -> impl Strategy<Value = Message> {
    prop_oneof![
        position().prop_map(|last| Message::PreVote { last }),
        (number(), any::<bool>())
            .prop_map(|(asked, granted)| Message::PreVoteReply { asked: Term(asked), granted }),
        (position(), any::<bool>()).prop_map(|(last, transfer)| Message::Vote { last, transfer }),
        any::<bool>().prop_map(|granted| Message::VoteReply { granted }),
        append(),
        append_reply(),
        (number(), any::<u64>(), any::<u64>()).prop_map(|(commit, round, sent)| {
            Message::Heartbeat {
                commit: Index(commit),
                round: Round(round),
                sent_at: Instant(sent),
            }
        }),
        any::<(u64, u64, u32)>().prop_map(|(round, sent, promise_ms)| Message::HeartbeatReply {
            promise_ms,
            round: Round(round),
            sent_at: Instant(sent),
        }),
        Just(Message::TimeoutNow),
        Just(Message::Poll(PollPurpose::Transfer)),
        Just(Message::Poll(PollPurpose::Succession)),
        Just(Message::RollCall),
        number().prop_map(|asked| Message::PollReply { asked: Term(asked) }),
        Just(Message::DeclineTransfer),
        number().prop_map(|commit| Message::Commit { commit: Index(commit) }),
        any::<u64>().prop_map(|read_id| Message::Read { read_id: Round(read_id) }),
        (any::<u64>(), number()).prop_map(|(read_id, index)| Message::ReadReply {
            read_id: Round(read_id),
            index: Index(index)
        }),
        propose(),
        propose_reply(),
        admin(),
        admin_reply(),
    ]
}

fn envelopes() -> impl Strategy<Value = Vec<Envelope>> {
    let envelope = (number(), message()).prop_map(|(term, message)| Envelope {
        from: id(1),
        to: id(2),
        term: Term(term),
        message,
    });
    vec(envelope, 0..6)
}

/// Returns notes, and then messages of groups.
fn host_messages() -> impl Strategy<Value = Vec<HostMessage>> {
    let note = vec(any::<u8>(), 0..40).prop_map(|bytes| note(bytes.into()));
    let fields = (1..=u64::MAX, any::<u64>(), any::<[u16; 2]>(), number(), message());
    let raft = fields.prop_map(|(group, fingerprint, [from, to], term, message)| {
        let (from, to) = (id(1).with_generation(from), id(2).with_generation(to));
        let envelope = Envelope { from, to, term: Term(term), message };
        HostMessage::Raft { group: GroupId(group), fingerprint, envelope }
    });
    (vec(note, 0..3), vec(raft, 0..5)).prop_map(|(notes, groups)| [notes, groups].concat())
}

fn note(bytes: Bytes) -> HostMessage {
    HostMessage::Note { from: id(1), to: id(2), bytes }
}

fn decode_for_host(bytes: impl Into<Bytes>) -> Result<Vec<HostMessage>, DecodeError> {
    wire::decode_for_host(bytes.into(), id(1), id(2))
}

proptest! {
    #[test]
    fn every_host_message_round_trips_within_its_counted_size(sent in host_messages()) {
        let bytes = wire::encode_for_host(&sent);
        prop_assert!(bytes.len() <= sent.iter().map(wire::size_bytes_for_host).sum());
        prop_assert_eq!(decode_for_host(bytes), Ok(sent));
    }

    #[test]
    fn corrupted_host_messages_never_panic_or_name_other_hosts(
        sent in host_messages(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = wire::encode_for_host(&sent).to_vec();
        prop_assume!(!bytes.is_empty());
        for (place, value) in damage {
            *place.get_mut(&mut bytes) = value;
        }
        if let Ok(received) = decode_for_host(bytes) {
            prop_assert!(received.iter().all(|it| (it.from(), it.to()) == (id(1), id(2))));
            prop_assert_eq!(decode_for_host(wire::encode_for_host(&received)), Ok(received));
        }
    }

    #[test]
    fn every_message_round_trips(sent in envelopes()) {
        let received = wire::decode(wire::encode(&sent), id(1), id(2));
        prop_assert_eq!(received, Ok(sent));
    }

    #[test]
    fn random_bytes_never_panic(bytes in vec(any::<u8>(), 0..200)) {
        let _ = decode_for_host(bytes.clone());
        let _ = wire::decode(Bytes::from(bytes), id(1), id(2));
    }

    #[test]
    fn corrupted_messages_never_panic(
        sent in envelopes(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut bytes = wire::encode(&sent).to_vec();
        prop_assume!(!bytes.is_empty());
        for (place, value) in damage {
            *place.get_mut(&mut bytes) = value;
        }
        // If the bytes still decode, the result can be encoded again.
        if let Ok(received) = wire::decode(Bytes::from(bytes), id(1), id(2)) {
            prop_assert_eq!(wire::decode(wire::encode(&received), id(1), id(2)), Ok(received));
        }
    }

    #[test]
    fn encoded_size_is_within_the_counted_size(sent in envelopes()) {
        let counted: usize = sent.iter().map(wire::size_bytes).sum();
        prop_assert!(wire::encode(&sent).len() <= counted);
    }
}

#[test]
fn payloads_are_not_copied() {
    let sent = crate::common::append(1, 2, 1, &[500, 500]);
    let bytes = wire::encode(&[sent]);
    let place = bytes.as_ptr_range();
    let received = wire::decode(bytes, id(1), id(2)).expect("decodes");
    for entry in crate::common::appended(&received[0]).entries.iter() {
        let Payload::Command(payload) = &entry.payload else { panic!("a command") };
        assert!(place.contains(&payload.as_ptr()));
    }
}

#[test]
fn errors_name_the_invalid_field() {
    // Encoded by hand: envelope { term: 2^63, vote_reply {} }.
    let mut bytes = vec![0x0a, 13, 0x10];
    bytes.extend([0x80; 9]);
    bytes.extend([0x01, 0x72, 0x00]);
    let error = wire::decode(Bytes::from(bytes), id(1), id(2)).expect_err("refused");
    assert!(error.to_string().starts_with("envelope.term is 9223372036854775808"), "{error}");

    // envelope { group: 3 }, envelope {}.
    for (bytes, named) in [
        (vec![0x0a, 2, 0x08, 3], "envelope.group is 3"),
        (vec![0x0a, 0], "envelope.message is missing"),
        // append { runs { count: 1 } }, append { payloads: "" }.
        (vec![0x0a, 6, 0x1a, 4, 0x22, 2, 0x10, 1], "append.runs.count is 1"),
        (vec![0x0a, 4, 0x1a, 2, 0x2a, 0], "append.payloads is 1"),
        // append { runs { count: 1, kind: 9 }, payloads: "" }
        (vec![0x0a, 10, 0x1a, 8, 0x22, 4, 0x10, 1, 0x18, 9, 0x2a, 0], "append.runs.kind is 9"),
        // propose {}, propose_reply { count: 1 }
        (vec![0x0a, 2, 0x4a, 0], "propose.first_request is 0: there must be at least one request"),
        (vec![0x0a, 4, 0x52, 2, 0x10, 1], "propose_reply.outcome is missing"),
    ] {
        let error = wire::decode(Bytes::from(bytes), id(1), id(2)).expect_err(named);
        assert!(error.to_string().starts_with(named), "{error}");
    }
    let error = wire::decode(Bytes::from_static(b"\xff"), id(1), id(2));
    assert!(matches!(error, Err(DecodeError::Malformed(_))));
}

#[test]
fn notes_and_small_payloads_of_groups_are_copied() {
    let append = crate::common::append(1, 2, 1, &[(64 << 10) - 1, 64 << 10]);
    let entries = kontiki_core::Entries::proposal([Bytes::from("small")]);
    let message = Message::Propose { session: 1, requests: Requests::one(RequestId(1)), entries };
    let propose = Envelope { message, ..append.clone() };
    let raft = |envelope| HostMessage::Raft { group: GroupId(3), fingerprint: 0, envelope };
    let bytes = wire::encode_for_host(&[note("pulse".into()), raft(append), raft(propose)]);
    let place = bytes.as_ptr_range();

    let mut payloads = Vec::new();
    for message in decode_for_host(bytes.clone()).expect("decodes") {
        match message {
            HostMessage::Note { bytes, .. } => payloads.push(Payload::Command(bytes)),
            HostMessage::Raft { envelope, .. } => match envelope.message {
                Message::Append(Append { entries, .. }) | Message::Propose { entries, .. } => {
                    payloads.extend(entries.iter().map(|it| it.payload.clone()));
                }
                other => panic!("unexpected {other:?}"),
            },
            other => panic!("unexpected {other:?}"),
        }
    }
    let is_shared = |it: &_| matches!(it, Payload::Command(it) if place.contains(&it.as_ptr()));
    assert_eq!(payloads.iter().map(is_shared).collect::<Vec<_>>(), [false, false, true, false]);
}

#[test]
fn errors_name_the_invalid_field_of_a_host_message() {
    let note_of = |size| wire::encode_for_host(&[note(vec![0; size].into())]).to_vec();
    assert!(decode_for_host(note_of(HostMessage::NOTE_BYTES_MAX)).is_ok());
    for (bytes, named) in [
        (note_of(HostMessage::NOTE_BYTES_MAX + 1), "batch.notes is 65537"),
        // groups {}, groups { group: 3 }
        (vec![0x1a, 0], "groups.group is 0"),
        (vec![0x1a, 2, 0x08, 3], "groups.envelope is missing"),
        // groups { group: 3, from_generation: 65536 }, and likewise to_generation
        (vec![0x1a, 6, 0x08, 3, 0x18, 0x80, 0x80, 4], "groups.from_generation is 65536"),
        (vec![0x1a, 6, 0x08, 3, 0x20, 0x80, 0x80, 4], "groups.to_generation is 65536"),
    ] {
        let error = decode_for_host(bytes).expect_err(named);
        assert!(error.to_string().starts_with(named), "{error}");
    }

    // The members of this node would seem to be on host 1.
    let bytes = Bytes::from_static(&[0x1a, 2, 0x08, 3]);
    let error = wire::decode_for_host(bytes, id(1 << 48 | 1), id(2)).expect_err("refused");
    assert!(error.to_string().ends_with("the id of the host exceeds 48 bits"), "{error}");
}
