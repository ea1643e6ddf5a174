//! Takes the queue through idle workers, kills, a full outbox, a new consumer and two restores, on
//! simulated machines.

use kontiki_testkit::world::{Cluster, World};
use tokio::time::sleep;

use super::*;

const CAPACITY: u64 = 20;

/// Replaces the group by a new one in this directory, from the backup if there is one.
async fn found(
    world: &World,
    board: &Board,
    dir: &'static str,
    backup: Option<&'static str>,
) -> Cluster<Node<Queue>> {
    let members = [1, 2, 3].map(|id| (id, world.machine(id).address()));
    let files = world.machine(1).disk().files();
    for machine in world.machines() {
        machine.stop().await;
        machine.uninstall();
    }
    for machine in [1, 2, 3].map(|id| world.machine(id)) {
        for (path, bytes) in files.iter().filter(|(path, _)| path.to_str() == backup) {
            machine.disk().put_file(path, bytes);
        }
        let members = members.clone();
        let board = board.clone();
        machine.clone().install(move |builder| {
            let mut builder = builder.members(members.clone()).data_dir(dir);
            if let Some(backup) = backup {
                builder = builder.found_from_backup(backup);
            }
            let board = board.clone();
            let machine = machine.clone();
            async move {
                let queue = Queue { outbox: Outbox::with_capacity(CAPACITY), ..Queue::default() };
                let node = builder.start(queue).await?;
                drop(machine.spawn(relay(node.clone(), board)));
                Ok(node)
            }
        });
    }
    world.settle().await;
    world.cluster()
}

/// Repeats a command with a key on one node after the other, until it has a response.
async fn call(
    nodes: &Cluster<Node<Queue>>,
    key: &str,
    command: Command,
) -> <Queue as App>::Response {
    for id in (1..=3).cycle() {
        match nodes.get(id).await.execute_with_key(key, command.clone()).await {
            Ok(response) => return response,
            Err(error) => assert_ne!(error.retry(), Retry::Never, "{error}"),
        }
    }
    unreachable!("the cycle has no end")
}

async fn add(nodes: &Cluster<Node<Queue>>, task: &str) -> Result<u64, Full> {
    Ok(call(nodes, task, Command::Add(task.into())).await?.expect("added").id)
}

async fn finish(nodes: &Cluster<Node<Queue>>, ticket: &Ticket) -> bool {
    let Ticket { id, receipt, .. } = *ticket;
    let finished = call(nodes, &format!("{receipt:?}"), Command::Finish { id, receipt }).await;
    finished.expect("not full").is_some()
}

async fn take(node: Node<Queue>) -> Ticket {
    let api = Api { node, line: Arc::default() };
    api.take(Instant::now() + POLL_TIME).await.expect("executed").expect("not full").expect("a job")
}

/// Waits until the board has the jobs of the queue, and returns them.
async fn delivered(nodes: &Cluster<Node<Queue>>, board: &Board) -> Vec<(u64, Stage)> {
    loop {
        let read =
            |queue: &Queue| (queue.outbox.is_empty(), queue.outbox.last(), Board::contents(queue));
        let (is_empty, last, stages) = nodes.get(1).await.read(read).await.expect("serves");
        if is_empty && board.0.lock().expect("not poisoned").position == Some(last) {
            assert_eq!(board.0.lock().expect("not poisoned").stages, stages);
            return stages.into_iter().collect();
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Lets 60 workers wait for 10 jobs. Each job costs at most one command on each node.
async fn serve_idle_workers(world: &World, nodes: &Cluster<Node<Queue>>) {
    let mut workers = Vec::new();
    for id in 1..=3 {
        let api = Api { node: nodes.get(id).await, line: Arc::default() };
        for api in vec![api; 20] {
            workers.push(world.machine(id).spawn(async move {
                let taken = api.take(Instant::now() + Duration::from_secs(3)).await;
                taken.expect("executed").expect("not full")
            }));
        }
    }
    let before = nodes.get(1).await.status().last;
    for number in 0..10 {
        sleep(Duration::from_millis(100)).await;
        add(nodes, &format!("quick {number}")).await.expect("not full");
    }
    let mut tickets = Vec::new();
    for worker in workers {
        tickets.extend(worker.await.expect("it ends"));
    }
    // The other entries add jobs, acknowledge events, open sessions and compare the replicas.
    let entries = nodes.get(1).await.status().last.0 - before.0;
    assert!(entries < 150, "{entries} entries");
    assert_eq!(tickets.len(), 10);
    for ticket in &tickets {
        assert!(finish(nodes, ticket).await);
    }
}

#[test]
fn no_job_and_no_event_is_lost() {
    World::search(0..1, async |world| {
        let board = Board::default();
        let nodes = found(&world, &board, "/first", None).await;
        serve_idle_workers(&world, &nodes).await;
        assert_eq!(delivered(&nodes, &board).await, []);

        // Each attempt at a job ends with a kill of the leader, so the job dies.
        let dead = add(&nodes, "poison").await.expect("not full");
        let mut tickets = Vec::new();
        for _ in 0..ATTEMPTS_MAX {
            tickets.push(take(nodes.get(1).await).await);
            let leader = nodes.get(1).await.leader().await.expect("running");
            world.machine(leader.get()).kill();
            world.settle().await;
            assert_eq!(add(&nodes, "poison").await, Ok(dead), "a retry adds nothing");
        }
        sleep(2 * TIME_PER_JOB).await;
        assert!(!finish(&nodes, &tickets[2]).await, "the worker is late");
        assert_eq!(delivered(&nodes, &board).await, [(dead, Stage::Dead)]);
        nodes.get(1).await.backup("/early").await.expect("written");

        // The board refuses every token, so the outbox fills up, and a timer finds it full.
        board.0.lock().expect("not poisoned").token = u64::MAX;
        let slow = add(&nodes, "slow").await.expect("not full");
        let undone = take(nodes.get(1).await).await;
        for number in 2..CAPACITY {
            add(&nodes, &format!("filler {number}")).await.expect("not full");
        }
        assert_eq!(add(&nodes, "refused").await, Err(Full));
        sleep(2 * TIME_PER_JOB).await;
        *board.0.lock().expect("not poisoned") = Rows::default();
        delivered(&nodes, &board).await;
        add(&nodes, "refused").await.expect("its key is still unused");
        sleep(TIME_PER_JOB).await;
        let late = delivered(&nodes, &board).await;
        assert_eq!((late.len() as u64, late[1]), (CAPACITY + 1, (slow, Stage::Ready)));
        nodes.get(1).await.backup("/late").await.expect("written");

        let nodes = found(&world, &board, "/second", Some("/early")).await;
        assert_eq!(add(&nodes, "other").await, Ok(slow), "the restore repeats ids");
        take(nodes.get(1).await).await;
        assert!(!finish(&nodes, &undone).await, "a receipt from before the restore");
        assert_eq!(delivered(&nodes, &board).await.len(), 2);

        let nodes = found(&world, &board, "/third", Some("/late")).await;
        assert_eq!(delivered(&nodes, &board).await, late);
    });
}

#[test]
fn a_job_at_a_time_of_day_runs_once_through_a_failover_and_an_outage() {
    const HOUR: Duration = Duration::from_secs(3600);
    World::search(0..2, async |world| {
        let board = Board::default();
        let nodes = found(&world, &board, "/first", None).await;
        let soon = world.time_of_day() + Duration::from_secs(20);
        for (task, time) in [("soon", soon), ("tonight", soon + HOUR)] {
            call(&nodes, task, Command::AddAt(time, task.into())).await.expect("not full");
        }
        sleep(Duration::from_secs(18)).await;
        assert_eq!(delivered(&nodes, &board).await, [(1, Stage::Planned), (2, Stage::Planned)]);

        sleep(soon.duration_since(world.time_of_day()).expect("ahead")).await;
        world.machine(nodes.get(1).await.leader().await.expect("running").get()).kill();
        world.settle().await;
        let ticket = take(nodes.get(1).await).await;
        assert!(ticket.task == "soon" && finish(&nodes, &ticket).await);
        assert_eq!(delivered(&nodes, &board).await, [(2, Stage::Planned)]);

        for machine in world.machines() {
            machine.cut_power();
        }
        world.set_time_of_day(soon + 2 * HOUR);
        world.settle().await;
        let ticket = take(nodes.get(1).await).await;
        assert!(ticket.task == "tonight" && finish(&nodes, &ticket).await);

        // The night passes a second time.
        world.set_time_of_day(soon + HOUR - TIME_PER_JOB);
        sleep(2 * TIME_PER_JOB).await;
        assert_eq!(delivered(&nodes, &board).await, []);
        let events = nodes.get(1).await.read(|queue| queue.outbox.last().number).await;
        assert_eq!(events, Ok(8), "each job was planned, released, taken and finished once");
    });
}
