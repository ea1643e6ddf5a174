//! Formats roles and configurations, and parses terms and times.

use std::time::Duration;

use kontiki_core::{Member, MemberState, Membership, RoleChange, RoleKind, Term, TransferError};

fn role_name(role: RoleKind) -> &'static str {
    match role {
        RoleKind::Follower => "follower",
        RoleKind::PreCandidate => "pre-candidate",
        RoleKind::Candidate => "candidate",
        RoleKind::Leader => "leader",
    }
}

pub fn role(change: &RoleChange) -> String {
    let of = match (change.role, change.leader) {
        (RoleKind::Follower, Some(leader)) => format!(" of {leader:?}"),
        _ => String::new(),
    };
    format!("{} {:?}{of}", role_name(change.role), change.term)
}

pub fn transfer_error(error: TransferError) -> String {
    match error {
        TransferError::UnknownMember(id) => format!("unknown member {id:?}"),
        TransferError::NotVoter(id) => format!("{id:?} is not a voter"),
        TransferError::InProgress => "another transfer is in progress".into(),
        TransferError::Lags(id) => format!("{id:?} has not caught up"),
        TransferError::NoSuitableVoter => "no other voter".into(),
        TransferError::Failed(id) => format!("{id:?} did not take over"),
    }
}

pub fn term_of(word: &str) -> Term {
    let number = word.strip_prefix('t').and_then(|number| number.parse().ok());
    Term(number.unwrap_or_else(|| panic!("`{word}` is not a term")))
}

pub fn duration(word: &str) -> Duration {
    let at = word.find(|letter: char| letter.is_alphabetic()).expect("a time has a unit");
    let number: u64 = word[..at].parse().expect("a time is a number and a unit");
    match &word[at..] {
        "ms" => Duration::from_millis(number),
        "s" => Duration::from_secs(number),
        "min" => Duration::from_secs(number * 60),
        "h" => Duration::from_secs(number * 3600),
        unit => panic!("unknown unit `{unit}`"),
    }
}

/// Formats a configuration, such as `N1+N2+N3-learner`.
pub fn members(membership: &Membership) -> String {
    let member = |member: &Member| match member.state {
        MemberState::Voter { retiring: None } => format!("{:?}", member.id),
        MemberState::Voter { retiring: Some(_) } => format!("{:?}-retiring", member.id),
        MemberState::Learner { promote: false } => format!("{:?}-learner", member.id),
        MemberState::Learner { promote: true } => format!("{:?}-promoting", member.id),
        MemberState::Joining => format!("{:?}-joining", member.id),
        MemberState::Leaving(_) => format!("{:?}-leaving", member.id),
    };
    membership.members().iter().map(member).collect::<Vec<_>>().join("+")
}
