//! A model of a host's log, and random histories of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki_core::{
    Entry, Founding, GroupChange, GroupId, GroupWrite, Index, Knowledge, LogPosition, LogReader,
    LogStore, Membership, NodeId, Payload, ReplicaId, Snapshot, SnapshotStore, Write,
};
use kontiki_storage::{Recovered, Wal};
use kontiki_testkit::disk::SimDisk;
use rand::{Rng, RngExt};

use crate::model::{Model, at, body, command, entries, hard, mark, model_of, node, try_open};

pub fn replica(group: u64, generation: u16) -> ReplicaId {
    ReplicaId { group: GroupId(group), member: node(1).with_generation(generation) }
}

pub fn founding() -> Founding {
    Founding::new("shard", [1, 2, 3].map(node)).expect("valid")
}

pub fn created(replica: ReplicaId) -> GroupWrite {
    GroupWrite { replica, change: GroupChange::Create(founding()) }
}

pub fn written(replica: ReplicaId, write: Write) -> GroupWrite {
    GroupWrite { replica, change: GroupChange::Write(write) }
}

pub fn removed(replica: ReplicaId) -> GroupWrite {
    GroupWrite { replica, change: GroupChange::Remove }
}

pub fn remembered(replica: ReplicaId, knowledge: Knowledge) -> GroupWrite {
    GroupWrite { replica, change: GroupChange::Remember(Box::new(knowledge)) }
}

pub fn publish(store: &dyn SnapshotStore, snapshot: &Snapshot) {
    let mut sink = store.build(snapshot).expect("a healthy disk");
    sink.write(&body(snapshot.last)).expect("a healthy disk");
    sink.publish().expect("a healthy disk");
}

/// Returns the sizes of the segments, oldest first.
pub fn segment_sizes(disk: &SimDisk) -> Vec<u64> {
    let files = disk.files().into_iter();
    let segments = files.filter(|(path, _)| path.extension().is_some_and(|it| it == "seg"));
    segments.map(|(_, bytes)| bytes.len() as u64).collect()
}

/// The expected content of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct World {
    pub root: Model,
    pub replicas: BTreeMap<ReplicaId, (Model, Knowledge)>,
    pub tombstones: BTreeMap<GroupId, NodeId>,
}

/// The arguments of one call of `persist_groups`.
#[derive(Clone, Debug, Default)]
pub struct Call {
    pub root: Vec<Write>,
    pub groups: Vec<GroupWrite>,
}

impl Call {
    pub fn of(groups: impl IntoIterator<Item = GroupWrite>) -> Self {
        Self { root: Vec::new(), groups: groups.into_iter().collect() }
    }

    /// Publishes each snapshot before its mark, and deletes older ones afterwards, as a host does.
    pub fn persist(&self, wal: &mut Wal) {
        let root: Arc<dyn SnapshotStore> = Arc::new(wal.snapshots());
        let others = self.groups.iter().filter_map(|write| match &write.change {
            GroupChange::Write(inner) => Some((wal.groups().snapshots(write.replica), inner)),
            _ => None,
        });
        let writes = self.root.iter().map(|write| (Arc::clone(&root), write)).chain(others);
        let marks: Vec<_> =
            writes.filter_map(|(store, write)| Some((store, write.snapshot.as_ref()?))).collect();
        marks.iter().for_each(|(store, mark)| publish(&**store, &mark.snapshot));
        wal.persist_groups(&self.root, &self.groups).expect("a healthy disk");
        for (store, mark) in marks {
            store.retain(mark.snapshot.last).expect("a healthy disk");
        }
    }
}

impl World {
    pub fn open(disk: &SimDisk) -> (Wal, Self) {
        let (wal, recovered) = try_open(disk).unwrap_or_else(|error| panic!("{error}"));
        let world = Self::read(&wal, &recovered);
        (wal, world)
    }

    /// Reads all entries and snapshots of a log that was just opened.
    pub fn read(wal: &Wal, recovered: &Recovered) -> Self {
        let mut world = Self { root: model_of(wal, recovered), ..Self::default() };
        let saved = wal.saved_groups();
        world.tombstones = saved.tombstones.iter().map(|id| (id.group, id.member)).collect();
        for replica in saved.replicas {
            assert_eq!(replica.founding, founding());
            assert_eq!(replica.saved.repair_target, replica.saved.knowledge.repair_target);
            let model = Model::read(&replica.saved, &wal.groups().reader(replica.id));
            let model = model.expect("all recovered entries are readable");
            let newest = wal.groups().snapshots(replica.id).newest().expect("a healthy disk");
            assert_eq!(newest.map_or(LogPosition::ZERO, |it| it.snapshot().last), model.snapshot);
            world.replicas.insert(replica.id, (model, replica.saved.knowledge));
        }
        world
    }

    /// Checks the readers and the live bytes of a log that is being written.
    pub fn check(&self, wal: &Wal, disk: &SimDisk) {
        fn read(reader: &impl LogReader, model: &Model) {
            let (first, mut found) = (model.base.index.next(), Vec::new());
            let read = reader.read(first, Index(u64::MAX), usize::MAX, &mut found);
            assert_eq!((read.is_ok(), &found), (!model.entries.is_empty(), &model.entries));
        }
        read(&wal.reader(), &self.root);
        self.replicas.iter().for_each(|(id, (model, _))| read(&wal.groups().reader(*id), model));
        if wal.has_groups() {
            assert_eq!(wal.groups().live_bytes(), self.live_bytes());
            let sizes = segment_sizes(disk);
            let full: u64 = sizes[..sizes.len() - 1].iter().sum();
            assert!(full <= 2 * self.live_bytes() + 4096, "{sizes:?}, {}", self.live_bytes());
        }
    }

    pub fn live_bytes(&self) -> u64 {
        let models = self.replicas.values().map(|(model, _)| model).chain([&self.root]);
        let size = |entry: &Entry| match &entry.payload {
            Payload::Empty => 48,
            Payload::Command(bytes) => 48 + bytes.len() as u64,
            Payload::Membership(membership) => 48 + membership.encoded_len() as u64,
        };
        models.flat_map(|model| &model.entries).map(size).sum()
    }

    /// Applies a call to the model and to the log.
    pub fn persist(&mut self, wal: &mut Wal, call: &Call) {
        call.root.iter().for_each(|write| self.root.apply(write));
        call.groups.iter().for_each(|write| self.apply(write));
        call.persist(wal);
    }

    fn apply(&mut self, GroupWrite { replica, change }: &GroupWrite) {
        match change {
            GroupChange::Create(founding) => {
                let memberships = vec![(Index::ZERO, founding.first_membership(*replica).into())];
                let model = Model { memberships, ..Model::default() };
                self.replicas.insert(*replica, (model, Knowledge::default()));
            }
            GroupChange::Write(write) => self.replica(*replica).0.apply(write),
            GroupChange::Remember(knowledge) => self.replica(*replica).1.clone_from(knowledge),
            GroupChange::Remove => {
                self.replicas.remove(replica);
                self.tombstones.insert(replica.group, replica.member);
            }
            other => panic!("{other:?}"),
        }
    }

    fn replica(&mut self, id: ReplicaId) -> &mut (Model, Knowledge) {
        self.replicas.get_mut(&id).expect("the replica exists")
    }

    /// Returns a random call for the root and the groups up to `groups`, and applies it. The higher
    /// groups are written rarely.
    pub fn random_call(&mut self, groups: u64, random: &mut impl Rng) -> Call {
        let mut call = Call::default();
        for _ in 0..[1, 1, 1, 2, 3, 8][random.random_range(0..6)] {
            let group = random.random_range(0..=groups).min(random.random_range(0..=groups));
            if group == 0 {
                call.root.push(random_write(&self.root, random));
                self.root.apply(&call.root[call.root.len() - 1]);
                continue;
            }
            let tombstone = self.tombstones.get(&GroupId(group));
            let id = replica(group, tombstone.map_or(0, |member| member.generation() + 1));
            let write = match (self.replicas.get(&id), random.random_range(0..20)) {
                (_, 0) => removed(id),
                (None, _) => created(id),
                (Some(_), 1) => {
                    let mut knowledge = Knowledge::default();
                    knowledge.committed = at(random.random_range(1..99), 1);
                    remembered(id, knowledge)
                }
                (Some((model, _)), _) => written(id, random_write(model, random)),
            };
            self.apply(&write);
            call.groups.push(write);
        }
        call
    }
}

pub fn last_of(model: &Model) -> LogPosition {
    model.entries.last().map_or(model.base, Entry::position)
}

/// Returns a write that Raft could make: no index and term ever gets a second payload.
fn random_write(model: &Model, random: &mut impl Rng) -> Write {
    let (term, last) = (model.hard_state.term.0, last_of(model).index.0);
    let commit = model.hard_state.commit.0.max(model.snapshot.index.0);
    let position = |index: u64| match index.checked_sub(model.base.index.0 + 1) {
        Some(at) => model.entries[at as usize].position(),
        None => model.base,
    };
    let marked = |last: LogPosition, base| {
        let members = model.memberships.iter().rfind(|(index, _)| *index <= last.index);
        mark(last, base, members.expect("a first membership").clone())
    };
    match if term == 0 { 0 } else { random.random_range(0..14) } {
        0 => hard(term + 1, Some(random.random_range(1..4)), commit),
        1 => {
            let kept = random.random_range(commit..=last);
            let entries = random_entries(kept + 1, term + 1, random).entries;
            Write { truncate: Some(Index(kept)), entries, ..hard(term + 1, None, commit) }
        }
        2 => hard(term, model.hard_state.vote.map(NodeId::get), last),
        3 | 4 if last > model.snapshot.index.0 => {
            let end = random.random_range(model.snapshot.index.0 + 1..=last);
            marked(position(end), position(random.random_range(model.base.index.0..=end)))
        }
        5 if random.random() => {
            let end = at(commit + random.random_range(1..5), term + 1);
            Write { snapshot: marked(end, end).snapshot, ..hard(term + 1, None, commit) }
        }
        _ => random_entries(last + 1, term, random),
    }
}

fn random_entries(first: u64, term: u64, random: &mut impl Rng) -> Write {
    entries((first..first + random.random_range(0..4)).map(|index| {
        let entry = command(index, term, &[]);
        let payload = match random.random_range(0..12) {
            0 => Payload::Empty,
            1 => {
                let voters = Membership::new((1..random.random_range(2..6)).map(node));
                Payload::Membership(voters.expect("voters").into())
            }
            2 => Payload::Command(vec![random.random(); random.random_range(0..1500)].into()),
            _ => Payload::Command(vec![random.random(); random.random_range(0..150)].into()),
        };
        Entry { payload, ..entry }
    }))
}
