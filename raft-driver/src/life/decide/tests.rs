//! The decisions of founder 3, for each disk, group and setting.

use std::collections::BTreeMap;

use kontiki_core::internal::successor_id;
use kontiki_core::{Change, Membership, NewMember, Term};

use super::*;
use crate::life::ID_STEP;

/// The outcomes with the start-up code of release 0.1.3, on which programs rely.
const RECORDED: &str = "\
    disk   group      members  never    join     rejoin   auto     cluster  recover  survivor applied  copy
    empty  silent     found    silence  silence  found    found    found    silence  no-log   found    no-log
    empty  leaderless found    join     join     found    found    found    cluster  no-log   found    no-log
    empty  late       found    join     join     found    found    found    cluster  no-log   found    no-log
    empty  recorded   lost     lost     lost     request  lost     found    cluster  no-log   ahead    no-log
    empty  replaced   next     next     lost     next     next     found    cluster  no-log   ahead    no-log
    empty  removed    removed  removed  removed  removed  removed  found    removed  no-log   ahead    no-log
    empty  unknown    unknown  unknown  unknown  unknown  request  unknown  unknown  no-log   ahead    no-log
    empty  foreign    join     join     join     join     join     found    join     join     ahead    no-log
    used   recorded   resume   resume   resume   resume   resume   owner    old      recover  resume   resume
    used   removed    resume   resume   resume   resume   resume   owner    old      recover  resume   resume
    unused recorded   lost     lost     lost     request  lost     owner    old      recover  ahead    lost
    unused replaced   next     next     lost     next     next     owner    old      recover  ahead    next
    unused unknown    unknown  unknown  resume   unknown  request  owner    old      recover  ahead    unknown";

/// The deliberate differences: the disk, the group, the setting and the outcome.
const CHANGED: [[&str; 4]; 1] = [["empty", "removed", "auto", "request"]];

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

fn intent(setting: &str) -> Intent {
    let plain = Intent::new(id(3), vec![id(1), id(2), id(3)]);
    let recovery = |survivor| Some(Recovery { survivor, lost_cluster_id: 0 });
    match setting {
        "members" => plain,
        "never" => Intent { never_founds: true, ..plain },
        "join" => Intent { joins: true, founders: Vec::new(), ..plain },
        "rejoin" => Intent { rejoins: true, ..plain },
        "auto" => Intent { auto_joins: true, ..plain },
        "return" => Intent { auto_joins: true, returns: true, ..plain },
        "backup" => Intent { has_backup: true, ..plain },
        "cluster" => Intent { cluster_id: Some(7), ..plain },
        "recover" => Intent { recovery: recovery(1), ..plain },
        "survivor" => Intent { recovery: recovery(3), ..plain },
        "applied" => Intent { applied: Index(1), ..plain },
        "copy" => Intent { is_rolled_back: true, ..plain },
        _ => panic!("{setting} is no setting"),
    }
}

fn marks(count: u32) -> BTreeMap<NodeId, u32> {
    (1..=count).map(|number| (id(number.into()), number)).collect()
}

fn replies(group: &str) -> Vec<Reply> {
    let voters = |count| Membership::new((1..=count).map(id)).expect("voters");
    let changed = |group: Membership, change| group.changed(&[change], |_| true).expect("valid");
    let removed = || changed(voters(3), Change::Remove(id(3))).after_joint().expect("joint");
    let add_next = Change::AddVoter(NewMember { id: id(3 + ID_STEP), address: String::new() });
    let (cluster, membership, marks) = match group {
        "silent" => return Vec::new(),
        "leaderless" | "unreached" => (0, voters(3), marks(0)),
        "late" => (0, voters(3), marks(2)),
        "recorded" => (0, voters(3), marks(3)),
        "replaced" => (0, changed(voters(3), add_next), marks(3)),
        "removed" => (0, removed(), marks(2)),
        "returned" => (0, changed(removed(), add_next), marks(2)),
        "unknown" => (0, voters(2), marks(2)),
        "foreign" => (8, voters(3), marks(2)),
        "restored" => (successor_id(0, 0), voters(3), marks(2)),
        _ => panic!("{group} is no group"),
    };
    let joined = marks.keys().copied().collect();
    vec![Reply {
        node: id(1),
        cluster,
        membership,
        joined,
        marks,
        expects_history: group != "leaderless",
        has_majority: false,
    }]
}

fn used_log() -> Log {
    Log {
        cluster: 0,
        id: id(3),
        mark: 3,
        marks: marks(3),
        knows: Knows::Itself,
        provisional: None,
        is_alone: false,
    }
}

fn new_log(provisional: Provisional) -> Log {
    Log { mark: 9, marks: marks(0), provisional: Some(provisional), ..used_log() }
}

/// Follows the steps of a start, and names the last one.
fn outcome(content: &str, group: &str, setting: &str) -> &'static str {
    let replies = replies(group);
    let log = if content == "used" { used_log() } else { new_log(Provisional::Unused) };
    let mut disk =
        if content == "empty" { Disk::Empty } else { Disk::Closed { cluster: 0, id: id(3) } };
    let mut heard = Heard::NotAsked;
    loop {
        match decide(&intent(setting), &disk, heard) {
            StartAction::Ask => heard = Heard::First(&replies),
            StartAction::Open { cluster: 0, .. } => disk = Disk::Open(log.clone()),
            StartAction::Open { .. } => return "owner",
            StartAction::Recover(_) => return "recover",
            StartAction::Found(_) => return "found",
            StartAction::Restore(_) => return "restore",
            StartAction::Resume(_) => return "resume",
            StartAction::Join { id, .. } if id == log.id => return "join",
            StartAction::Join { .. } => return "next",
            StartAction::Request { .. } => return "request",
            StartAction::Wait(obstacle) | StartAction::Refuse(obstacle) => return name(obstacle),
        }
    }
}

fn name(obstacle: Cause) -> &'static str {
    match obstacle {
        Cause::NothingRolledBack | Cause::NothingToRecover | Cause::NothingToJoin => "no-log",
        Cause::LostGroup { .. } => "old",
        Cause::StateAhead => "ahead",
        Cause::NoAddress(_) => "address",
        Cause::Unreachable => "silence",
        Cause::NoHistory { .. } => "history",
        Cause::FoundedBefore => "called",
        Cause::OwnGroup { .. } => "own",
        Cause::WrongCluster(_) => "cluster",
        Cause::NotExpected { need: Need::Membership, .. } => "unknown",
        Cause::NotExpected { need: Need::Replacement, .. } => "lost",
        Cause::NotExpected { need: Need::Return, .. } => "removed",
    }
}

#[test]
fn the_recorded_decisions_hold() {
    let rows: Vec<Vec<&str>> =
        RECORDED.lines().map(|row| row.split_whitespace().collect()).collect();
    for row in &rows[1..] {
        for (setting, recorded) in rows[0].iter().zip(row).skip(2) {
            let case = [row[0], row[1], setting];
            let changed = CHANGED.iter().find(|changed| changed[..3] == case);
            let expected = changed.map_or(*recorded, |changed| changed[3]);
            assert_eq!(outcome(row[0], row[1], setting), expected, "{case:?}");
        }
    }
}

#[test]
fn a_first_election_needs_a_node_that_may_found() {
    for setting in ["never", "join"] {
        assert_eq!(outcome("empty", "unreached", setting), "history", "{setting}");
    }
    assert_eq!(outcome("empty", "unreached", "members"), "found");
    assert_eq!(outcome("unused", "unreached", "never"), "resume");
    let from_shell = new_log(Provisional::Restored(LogPosition { term: Term(1), index: Index(5) }));
    assert!(intent("never").expects_history(&new_log(Provisional::Unused)));
    assert!(!intent("never").expects_history(&from_shell));
}

#[test]
fn a_backup_succeeds_only_a_group_that_was_not_restored() {
    for group in ["silent", "recorded", "restored"] {
        assert_eq!(outcome("empty", group, "backup"), "restore", "{group}");
    }
    assert_eq!(outcome("unused", "restored", "members"), "join");
    assert_eq!(outcome("used", "restored", "backup"), "resume");
    let last = LogPosition { term: Term(1), index: Index(5) };
    let from_shell = new_log(Provisional::Restored(last));
    assert_eq!(superseding(&intent("members"), &from_shell, &replies("restored")), None);
}

#[test]
fn a_backup_in_the_settings_yields_to_a_majority_that_lists_the_node() {
    let majority = |group| [Reply { has_majority: true, ..replies(group).remove(0) }];
    let step =
        |intent: &Intent, replies: &[Reply]| decide(intent, &Disk::Empty, Heard::First(replies));
    let backup = intent("backup");
    let rejoins = Intent { rejoins: true, ..backup.clone() };
    let (reply, id, need) = (0, id(3), Need::Replacement);
    assert_eq!(step(&rejoins, &majority("recorded")), StartAction::Request { reply, id, need });
    let lost = StartAction::Refuse(Cause::NotExpected { reply, id, need });
    assert_eq!(step(&backup, &majority("recorded")), lost);

    let restore = StartAction::Restore(Standing::Founding);
    assert_eq!(step(&rejoins, &replies("recorded")), restore, "a minority");
    let staged = Intent { is_backup_staged: true, ..rejoins.clone() };
    assert_eq!(step(&staged, &majority("recorded")), restore, "an operator's act");
    let renumbered = Intent { cluster_id: Some(7), ..rejoins.clone() };
    assert_eq!(step(&renumbered, &majority("recorded")), restore, "a new cluster id");

    let last = LogPosition { term: Term(1), index: Index(5) };
    let log = Log { cluster: successor_id(0, 0), ..new_log(Provisional::Restored(last)) };
    assert!(superseding(&rejoins, &log, &majority("recorded")).is_some());
    assert_eq!(superseding(&rejoins, &log, &replies("recorded")), None);
    assert_eq!(superseding(&rejoins, &log, &majority("unknown")), None);
}

#[test]
fn only_a_node_that_has_always_been_alone_is_refused_beside_another_group() {
    let alone = Log { marks: [(id(3), 3)].into(), is_alone: true, ..used_log() };
    let step = |log: &Log, heard| decide(&intent("join"), &Disk::Open(log.clone()), heard);
    let resume = StartAction::Resume(Standing::Expected);
    let [other, own, waiting] = ["unknown", "recorded", "leaderless"].map(replies);
    assert_eq!(step(&alone, Heard::NotAsked), StartAction::Ask);
    assert_eq!(
        step(&alone, Heard::First(&other)),
        StartAction::Refuse(Cause::OwnGroup { peer: id(1) })
    );
    for replies in [&own[..], &waiting, &[]] {
        assert_eq!(step(&alone, Heard::First(replies)), resume, "{replies:?}");
    }
    assert_eq!(step(&Log { is_alone: false, ..alone }, Heard::First(&other)), resume);
}

#[test]
fn a_node_that_its_group_has_called_only_joins() {
    let called = Intent { was_called: true, ..intent("rejoin") };
    let unused = Disk::Open(new_log(Provisional::Unused));
    assert_eq!(
        decide(&called, &unused, Heard::First(&[])),
        StartAction::Wait(Cause::FoundedBefore)
    );
    assert_eq!(
        decide(&called, &Disk::Empty, Heard::First(&[])),
        StartAction::Wait(Cause::Unreachable)
    );
    let step = decide(&called, &unused, Heard::First(&replies("recorded")));
    assert!(matches!(step, StartAction::Request { need: Need::Replacement, .. }), "{step:?}");
    let member = Disk::Open(used_log());
    assert_eq!(decide(&called, &member, Heard::NotAsked), StartAction::Resume(Standing::Expected));
}

#[test]
fn a_node_that_has_met_its_group_founds_none_when_that_falls_silent() {
    for disk in [Disk::Empty, Disk::Open(new_log(Provisional::Unused))] {
        let step = decide(&intent("rejoin"), &disk, Heard::Again(&[]));
        assert_eq!(step, StartAction::Wait(Cause::Unreachable));
    }
}

#[test]
fn a_used_log_is_set_aside_after_its_own_group_has_removed_it() {
    assert_eq!(outcome("used", "removed", "return"), "request");
    for group in ["silent", "recorded", "replaced", "unknown", "restored"] {
        assert_eq!(outcome("used", group, "return"), "resume", "{group}");
    }
    let step =
        |log| decide(&intent("return"), &Disk::Open(log), Heard::First(&replies("returned")));
    let old = Some(OldLog::SetAside);
    assert_eq!(step(used_log()), StartAction::Join { reply: 0, id: id(3 + ID_STEP), old });
    let of_other_group = Log { marks: [(id(1), 7)].into(), ..used_log() };
    assert_eq!(step(of_other_group), StartAction::Resume(Standing::Expected));
}

#[test]
fn a_used_log_is_set_aside_once_the_member_with_another_disk_is_replaced() {
    let mut own_marks = marks(2);
    own_marks.insert(id(3), 9);
    let log = Log { mark: 9, marks: own_marks, ..used_log() };
    let returns = Intent { rejoins: true, ..intent("return") };
    let step = |intent: &Intent, log: &Log, group| {
        decide(intent, &Disk::Open(log.clone()), Heard::First(&replies(group)))
    };
    let request = StartAction::Request { reply: 0, id: id(3), need: Need::Replacement };
    assert_eq!(step(&returns, &log, "recorded"), request);
    let join = StartAction::Join { reply: 0, id: id(3 + ID_STEP), old: Some(OldLog::SetAside) };
    assert_eq!(step(&returns, &log, "replaced"), join);

    let resume = StartAction::Resume(Standing::Expected);
    for setting in ["rejoin", "return"] {
        assert_eq!(step(&intent(setting), &log, "recorded"), resume, "only {setting}");
    }
    assert_eq!(step(&returns, &log, "late"), resume, "no disk is recorded yet");
    assert_eq!(step(&returns, &used_log(), "recorded"), resume, "its own disk is recorded");
    let of_other_group = Log { marks: [(id(3), 9)].into(), ..log };
    assert_eq!(step(&returns, &of_other_group, "recorded"), resume);
}

#[test]
fn a_successor_keeps_its_empty_log_if_a_stale_answer_lacks_it() {
    let log = Log { id: id(3 + ID_STEP), knows: Knows::Nobody, ..new_log(Provisional::Empty) };
    let stale = replies("recorded");
    assert_eq!(superseding(&intent("rejoin"), &log, &stale), None);
    let step = decide(&intent("rejoin"), &Disk::Open(log), Heard::First(&stale));
    assert!(matches!(step, StartAction::Wait(_)), "{step:?}");
}
