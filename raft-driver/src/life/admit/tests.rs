use super::*;
use crate::life::ID_STEP;

const LIMIT: Duration = Duration::from_secs(60);
const OPEN: Policy = Policy {
    joins: true,
    rejoins: true,
    certificate: Certificate::Absent,
    replaces_after: Some(LIMIT),
    moves_after: LIMIT,
};

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

fn disk(number: u64) -> Incarnation {
    Incarnation::new(number).expect("not zero")
}

fn changed(group: &Membership, changes: &[Change]) -> Membership {
    group.changed(changes, |_| true).expect("a valid change")
}

fn three() -> Membership {
    let group = Membership::founded([(id(1), "a"), (id(2), "b"), (id(3), "c")]).expect("voters");
    changed(&group, &[1, 2, 3].map(|number| Change::SetIncarnation(id(number), disk(number))))
}

fn request(number: u64, address: &str, claim: Claim) -> Request {
    Request { id: id(number), address: address.to_owned(), claim, metadata: String::new() }
}

fn silent(numbers: &[u64], time: Duration) -> Liveness {
    let silences = numbers.iter().map(|number| (id(*number), time)).collect();
    Liveness { own: id(1), leader: id(1), silences }
}

/// Grants a request, and checks that its repetition changes nothing.
fn granted(group: &Membership, request: &Request, dead: &[u64]) -> Membership {
    let liveness = silent(dead, LIMIT);
    let after = changed(group, &admit(group, request, &liveness, OPEN).expect("granted").changes);
    assert_eq!(admit(&after, request, &liveness, OPEN), Ok(Admission::default()));
    after
}

fn completed(group: &Membership) -> Membership {
    group.promoted(|_| true).and_then(|joint| joint.after_joint()).expect("promoted")
}

#[test]
fn only_the_leader_replaces_and_only_a_silent_member() {
    let lost = request(3, "c", Claim::LostDisk);
    let running = Refusal::Running { member: id(3), address: "c".to_owned() };
    assert_eq!(admit(&three(), &lost, &silent(&[], LIMIT), OPEN), Err(running));
    let follower = Liveness { own: id(2), ..silent(&[3], LIMIT) };
    let redirect = Refusal::NotLeader { leader: id(1), address: "a".to_owned() };
    assert_eq!(admit(&three(), &lost, &follower, OPEN), Err(redirect));
    let at_other = admit(&three(), &request(3, "b", Claim::LostDisk), &silent(&[3], LIMIT), OPEN);
    assert_eq!(at_other, Err(Refusal::AddressTaken(id(2))));
}

#[test]
fn a_closed_group_calls_a_node_without_the_members_certificate_at_the_stored_address() {
    for (certificate, address) in
        [(Certificate::Absent, "c"), (Certificate::OfOtherHost, "c"), (Certificate::OfMember, "x")]
    {
        let policy = Policy { rejoins: true, certificate, ..Policy::default() };
        let moved =
            admit(&three(), &request(3, "x", Claim::LostDisk), &silent(&[3], LIMIT), policy);
        assert_eq!(moved.expect("granted").call_back.as_deref(), Some(address));
    }
}

#[test]
fn a_new_voter_waits_for_a_silent_one_and_may_itself_be_replaced() {
    let four = request(4, "c", Claim::NewVoter);
    let undecided = Refusal::Undecided { member: id(3), remaining: LIMIT / 2 };
    assert_eq!(admit(&three(), &four, &silent(&[3], LIMIT / 2), OPEN), Err(undecided));
    let group = granted(&three(), &four, &[3]);
    let group = granted(&group, &request(5, "e", Claim::NewVoter), &[3, 4]);
    assert_eq!(completed(&group).to_string(), "1, 2, 5");

    let learner = granted(&three(), &request(4, "d", Claim::NewLearner), &[3]);
    assert_eq!(learner.to_string(), "1, 2, 3, 4 (learner)");
}

#[test]
fn a_voter_whose_disk_has_returned_stays_and_can_be_replaced_again() {
    let lost = request(3, "x", Claim::LostDisk);
    let group = granted(&three(), &lost, &[3]);
    let other_disk = request(3, "c", Claim::KeptDisk(disk(9)));
    admit(&group, &other_disk, &silent(&[3 + ID_STEP], LIMIT), OPEN).expect_err("refused");
    let group = granted(&group, &request(3, "c", Claim::KeptDisk(disk(3))), &[3 + ID_STEP]);
    assert_eq!(group.members(), three().members());
    assert_eq!(format!("{:#}", completed(&granted(&group, &lost, &[3]))), "1, 2, 3 (generation 2)");
}

#[test]
fn a_replacement_is_announced_once_and_can_itself_be_replaced() {
    let (first, changes) = replacement(&three(), id(3)).expect("known");
    let group = changed(&three(), &changes);
    assert_eq!(replacement(&group, id(3)), Ok((first, Vec::new())));

    let group = changed(&group, &[Change::SetIncarnation(first, disk(9))]);
    let (second, changes) = replacement(&group, id(3)).expect("known");
    let group = completed(&changed(&group, &changes));
    assert_eq!(group.voters().collect::<Vec<_>>(), [id(1), id(2), second]);
    assert_eq!((current_id(&group, id(3)), second), (second, id(3 + 2 * ID_STEP)));
    assert_eq!(replacement(&group, id(4)), Err(ChangeError::UnknownMember(id(4))));
}

#[test]
fn a_disk_id_gives_another_host_no_place() {
    let group = granted(&three(), &request(3, "c", Claim::LostDisk), &[3]);
    let kept = request(3, "x", Claim::KeptDisk(disk(3)));
    for (certificate, address) in [(Certificate::Absent, "x"), (Certificate::OfOtherHost, "c")] {
        let policy = Policy { rejoins: true, certificate, ..Policy::default() };
        let admission = admit(&group, &kept, &silent(&[3 + ID_STEP], LIMIT), policy);
        assert_eq!(admission.expect("granted").call_back.as_deref(), Some(address));
    }
}

#[test]
fn only_a_node_at_another_address_waits_for_the_member_with_its_id() {
    let ask = |address, time| {
        admit(&three(), &request(3, address, Claim::LostDisk), &silent(&[3], time), OPEN)
    };
    assert_eq!(
        ask("x", LIMIT / 2),
        Err(Refusal::Undecided { member: id(3), remaining: LIMIT / 2 })
    );
    ask("x", LIMIT).expect("granted");
    ask("c", Duration::ZERO).expect("granted");
}
