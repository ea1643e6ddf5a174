//! State machines of the application in the groups of a host.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kontiki::codec::{CodecError, decode, encode};
use kontiki::host::{HostedMachine, MachineNode};
use kontiki::kontiki_storage::Disk;
use kontiki::kontiki_storage::internal::Archive;
use kontiki::machine::{Entry, StateMachine};
use kontiki::sessions::{Answer, Sessions};
use kontiki::{
    ActivateError, CallerLimits, Consistency, ExecuteError, GroupId, Host, Index, NodeId,
    NotExecuted,
};
use kontiki_testkit::world::{Cluster, Fault, World};
use tokio::time::sleep;

use super::backups::{FILE, saved};
use super::callers::connect;
use crate::kit::journals::Journal;

const GROUP: GroupId = GroupId(7);
const SECOND: Duration = Duration::from_secs(1);

/// The durable states by machine and group, and whether deleting one fails.
#[derive(Clone, Default)]
struct Files(Arc<Mutex<(States, bool)>>);

type States = BTreeMap<(u64, GroupId), (Index, Sessions, u8)>;

/// Counts commands, each of which is the version that it needs.
#[derive(Clone)]
struct Counter<const RELEASE: u32>(Files, (u64, GroupId));

impl Files {
    fn lock(&self) -> MutexGuard<'_, (States, bool)> {
        self.0.lock().expect("not poisoned")
    }
}

impl<const RELEASE: u32> Counter<RELEASE> {
    fn with<T>(&self, change: impl FnOnce(&mut (Index, Sessions, u8)) -> T) -> T {
        change(self.0.lock().0.entry(self.1).or_default())
    }
}

impl<const RELEASE: u32> StateMachine for Counter<RELEASE> {
    type Response = Answer;
    type Error = CodecError;

    fn applied(&self) -> Index {
        self.with(|state| state.0)
    }

    fn durable(&self) -> Option<Index> {
        Some(self.applied())
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), CodecError> {
        self.with(|(applied, sessions, count)| {
            for entry in entries {
                answers.extend(sessions.apply(entry, |context, _| {
                    *count += 1;
                    encode(&(*count, context.version()))
                })?);
                *applied = entry.index;
            }
            Ok(())
        })
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, CodecError> {
        Ok(Box::new(Cursor::new(self.with(|state| encode(state))?)))
    }

    fn restore(&mut self, _: Index, state: &mut dyn Read) -> Result<(), CodecError> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes).expect("readable");
        decode(&bytes).map(|new| self.with(|state| *state = new))
    }
}

impl<const RELEASE: u32> HostedMachine for Counter<RELEASE> {
    const VERSION: u32 = RELEASE;
    type Reader = Self;

    fn reader(&self) -> Self {
        self.clone()
    }

    fn version_of(command: &[u8]) -> u32 {
        command[0].into()
    }
}

async fn restart_as<const RELEASE: u32>(world: &World, id: u64, files: &Files) {
    let members = [1, 2, 3, 4].map(|id| (id, world.machine(id).address()));
    let files = files.clone();
    world.machine(id).install(move |builder| {
        let [files, deleting] = [files.clone(), files.clone()];
        builder
            .members(members.clone())
            .log_retention(Duration::ZERO)
            .snapshot_entries(3)
            .serve_callers(CallerLimits::default())
            .on_replica_removed(move |group| match &mut *deleting.lock() {
                (_, true) => Err(io::Error::other("as requested")),
                (states, false) => {
                    states.remove(&(id, group));
                    Ok(())
                }
            })
            .start_host(Journal::default(), move |group| {
                let machine = Counter::<RELEASE>(files.clone(), (id, group.id()));
                group.start_machine(|_| io::Result::Ok(machine))
            })
    });
    world.machine(id).stop().await;
    world.machine(id).start().await.expect("started");
}

async fn start(world: &World) -> (Cluster<Host<Journal>>, Files) {
    let files = Files::default();
    for id in 1..=4 {
        restart_as::<2>(world, id, &files).await;
    }
    let hosts: Cluster<Host<Journal>> = world.cluster();
    hosts.get(1).await.create(GROUP, [1, 2, 3], "").await.expect("created");
    for count in 1..=5 {
        assert_eq!(open(&hosts, 1).await.execute(vec![1]).await, Ok(vec![count, 1].into()));
    }
    (hosts, files)
}

async fn open(hosts: &Cluster<Host<Journal>>, id: u64) -> MachineNode<Counter<2>> {
    hosts.get(id).await.open_machine(GROUP).await.expect("it has a replica")
}

async fn count(hosts: &Cluster<Host<Journal>>, id: u64) -> u8 {
    open(hosts, id).await.reader(Consistency::Linearizable).await.expect("readable").with(|it| it.2)
}

fn dirs(world: &World, id: u64) -> Vec<String> {
    world.machine(id).disk().list(Path::new("/raft/machines")).expect("it exists")
}

#[test]
fn a_command_waits_for_its_version_which_a_backup_keeps() {
    World::search(0..1, async |world| {
        let (hosts, files) = start(&world).await;
        restart_as::<1>(&world, 3, &files).await;
        world.settle().await;
        let node = open(&hosts, 1).await;
        let remote = hosts.get(4).await.remote_machine::<Counter<2>>(GROUP, [3]);
        let inactive = Err(NotExecuted::Inactive { needed: 2, active: 1 }.into());
        assert_eq!(node.execute(vec![2]).await, inactive);
        assert_eq!(remote.execute(vec![2]).await, inactive);
        let members = vec![(NodeId::new(3).expect("not zero"), Some(1))];
        assert_eq!(
            node.activate_version(2).await,
            Err(ActivateError::Behind { version: 2, members })
        );

        restart_as::<2>(&world, 3, &files).await;
        world.settle().await;
        world
            .spawn(async move { node.activate_version(2).await })
            .await
            .expect("it ends")
            .expect("activated");
        assert_eq!(remote.execute(vec![2]).await, Ok(vec![6, 2].into()));

        open(&hosts, 1).await.backup("/raft/backup").await.expect("written");
        hosts.get(1).await.restore(GroupId(8), [1, 4], "", "/raft/backup").await.expect("restored");
        let copy = hosts.get(2).await.remote_machine::<Counter<2>>(GroupId(8), []);
        assert_eq!(copy.execute(vec![2]).await, Ok(vec![7, 2].into()));
    });
}

#[test]
#[ignore = "slow: simulates hosts through several restarts"]
fn a_moved_replica_deletes_its_files_at_the_latest_after_a_restart() {
    World::search(0..2, async |world| {
        let (hosts, files) = start(&world).await;
        let places = || files.lock().0.keys().map(|(machine, _)| *machine).collect::<Vec<_>>();
        hosts.get(1).await.move_replica(GROUP, 3, 4).await.expect("moved");
        world.settle().await;
        assert_eq!((places(), dirs(&world, 3).len()), (vec![1, 2, 4], 0));

        files.lock().1 = true;
        hosts.get(1).await.move_replica(GROUP, 2, 3).await.expect("moved");
        world.faults(Fault::ALL, 4 * SECOND).await;
        world.settle().await;
        assert_eq!(places(), [1, 2, 3, 4]);
        files.lock().1 = false;
        world.machines().iter().for_each(|it| it.cut_power());
        world.settle().await;
        assert_eq!((places(), dirs(&world, 2).len()), (vec![1, 3, 4], 0));
        assert_eq!([count(&hosts, 1).await, count(&hosts, 3).await], [5, 5]);
    });
}

#[test]
fn a_machine_without_its_state_refuses_and_is_rebuilt_on_request() {
    World::search(0..1, async |world| {
        let (hosts, files) = start(&world).await;
        sleep(SECOND).await;
        world.machine(1).kill();
        files.lock().0.remove(&(1, GROUP));
        world.heal().await;
        let error =
            hosts.get(1).await.open_machine::<Counter<2>>(GROUP).await.expect_err("it refuses");
        let dir = format!("/raft/machines/{}", dirs(&world, 1)[0]);
        assert!(error.to_string().contains(&dir), "{error}");

        world.machine(1).kill();
        world.machine(1).disk().put_file(&Path::new(&dir).join("REBUILD"), &[]);
        world.settle().await;
        assert_eq!(count(&hosts, 1).await, 5);
    });
}

#[test]
fn a_caller_reaches_a_machine_before_and_after_a_restore_of_all_groups() {
    World::run(0, async |world| {
        let (hosts, _) = start(&world).await;
        let remote =
            async || connect(&world).await.expect("connects").remote_machine::<Counter<2>>(GROUP);
        let counter = remote().await;
        assert_eq!(counter.execute(vec![1]).await, Ok(vec![6, 1].into()));
        let inactive = NotExecuted::Inactive { needed: 2, active: 1 };
        assert_eq!(counter.execute(vec![2]).await, Err(inactive.into()));
        // The empty command makes `version_of` panic.
        let junk = counter.execute(vec![]).await;
        assert!(
            matches!(junk, Err(ExecuteError::NotExecuted(NotExecuted::Refused(_)))),
            "{junk:?}"
        );
        hosts.get(1).await.backup(FILE).await.expect("saved");
        assert_eq!(counter.execute(vec![1]).await, Ok(vec![7, 1].into()));

        let file = saved(&world);
        for machine in (1..=4).map(|id| world.machine(id)) {
            machine.uninstall();
            machine.lose_disk();
            machine.disk().put_file(&Path::new("/raft").join(Archive::STAGED), &file);
        }
        let files = Files::default();
        for id in 1..=4 {
            restart_as::<2>(&world, id, &files).await;
        }
        assert_eq!(remote().await.execute(vec![1]).await, Ok(vec![7, 1].into()));
        assert_eq!(count(&hosts, 3).await, 7);
    });
}
