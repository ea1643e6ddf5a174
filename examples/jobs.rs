//! cargo run --example jobs
//!
//! A job queue over HTTP: three nodes in one process, and each takes all requests.
//!
//! ```sh
//! curl localhost:7301/jobs -H 'Idempotency-Key: monday' --data 'send the newsletter'
//! curl localhost:7301/jobs/at/$(date -d '03:00 tomorrow' +%s) --data 'close the books'
//! ticket=$(curl -X POST localhost:7302/take)    # waits up to 20 s for a job
//! curl localhost:7303/finish -H 'Content-Type: application/json' --data "$ticket"
//! curl localhost:7301/board                     # the jobs that are planned, ready, taken or dead
//! curl -X DELETE localhost:7301/jobs/1          # discards a job, such as a dead one
//! ```
//!
//! A worker has five seconds for a job. Then another one may take it, and the late one is refused. After
//! three attempts, the job is a dead letter. An outbox feeds each change to the board.

#[cfg(test)]
#[path = "jobs/tests.rs"]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use kontiki::outbox::{Consumer, ConsumerError, Outbox, Page, Position, relay};
use kontiki::status::FencingToken;
use kontiki::{App, Context, ExecuteError, Node, Retry, Timers};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::{Instant, timeout_at};

// Like all rules of `apply`, these three change only with a version.
const TIME_PER_JOB: Duration = Duration::from_secs(5);
const ATTEMPTS_MAX: u32 = 3;
const JOBS_MAX: usize = 100_000;
const POLL_TIME: Duration = Duration::from_secs(20);

#[derive(Default, Serialize, Deserialize)]
struct Queue {
    last_id: u64,
    /// The jobs that are not finished, by id.
    jobs: BTreeMap<u64, Job>,
    ready: BTreeSet<u64>,
    timers: Timers<Command>,
    /// The new stage of each job that has changed, or `None` if it is gone.
    outbox: Outbox<(u64, Option<Stage>)>,
}

#[derive(Serialize, Deserialize)]
struct Job {
    task: String,
    attempts: u32,
    stage: Stage,
    /// The position of the last event of this job. Unlike a counter, it does not repeat after a restore.
    receipt: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Stage {
    Planned,
    Ready,
    Taken,
    Dead,
}

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Add(String),
    /// Adds a job that becomes ready at a time of day.
    AddAt(SystemTime, String),
    Release(u64),
    Take,
    Finish {
        id: u64,
        receipt: Position,
    },
    Expire {
        id: u64,
        receipt: Position,
    },
    Discard(u64),
    Delivered(Position),
}

/// A job as workers see it.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Ticket {
    id: u64,
    task: String,
    receipt: Position,
}

/// The queue or its outbox is full.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Full;

impl App for Queue {
    type Command = Command;
    /// The job that the command has changed, if there was one.
    type Response = Result<Option<Ticket>, Full>;

    fn apply(&mut self, context: &Context, command: Command) -> Self::Response {
        let has_room = self.outbox.remaining() > 0;
        match command {
            Command::Delivered(position) => self.outbox.acknowledge(position),
            Command::Finish { id, receipt } | Command::Expire { id, receipt }
                if self.jobs.get(&id).is_none_or(|job| job.receipt != receipt) => {}
            Command::Expire { .. } | Command::Release(_) if !has_room => {
                self.timers.schedule(context.time + Duration::from_secs(1), command);
            }
            _ if !has_room => return Err(Full),
            Command::Add(_) | Command::AddAt(..) if self.jobs.len() >= JOBS_MAX => {
                return Err(Full);
            }
            Command::Add(task) => return Ok(self.add(context, task, Stage::Ready)),
            Command::AddAt(time, task) => {
                let ticket = self.add(context, task, Stage::Planned);
                self.timers.schedule_at(time, Command::Release(self.last_id));
                return Ok(ticket);
            }
            Command::Release(id) => _ = self.change(context, id, Some(Stage::Ready)),
            Command::Take => {
                let first = self.ready.first().copied();
                return Ok(first.and_then(|id| self.change(context, id, Some(Stage::Taken))));
            }
            Command::Expire { id, .. } => {
                let stage =
                    if self.jobs[&id].attempts < ATTEMPTS_MAX { Stage::Ready } else { Stage::Dead };
                self.change(context, id, Some(stage));
            }
            Command::Finish { id, .. } | Command::Discard(id) => {
                return Ok(self.change(context, id, None));
            }
        }
        Ok(None)
    }

    fn uses_key(_: &Context, response: &Self::Response) -> bool {
        response.is_ok()
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

impl Queue {
    fn add(&mut self, context: &Context, task: String, stage: Stage) -> Option<Ticket> {
        self.last_id += 1;
        self.jobs
            .insert(self.last_id, Job { task, attempts: 0, stage, receipt: Position::default() });
        self.change(context, self.last_id, Some(stage))
    }

    /// Moves a job to a stage, or removes it.
    fn change(&mut self, context: &Context, id: u64, stage: Option<Stage>) -> Option<Ticket> {
        let job = self.jobs.get_mut(&id)?;
        let receipt = self.outbox.push(context, (id, stage)).expect("`apply` has checked the room");
        let ticket = Ticket { id, task: job.task.clone(), receipt };
        job.receipt = receipt;
        job.stage = stage.unwrap_or(job.stage);
        self.ready.remove(&id);
        match stage {
            Some(Stage::Ready) => _ = self.ready.insert(id),
            Some(Stage::Taken) => {
                job.attempts += 1;
                self.timers.schedule(context.time + TIME_PER_JOB, Command::Expire { id, receipt });
            }
            Some(Stage::Planned | Stage::Dead) => {}
            None => _ = self.jobs.remove(&id),
        }
        Some(ticket)
    }
}

/// Stands for a database with the stage of each job.
#[derive(Clone, Default)]
struct Board(Arc<Mutex<Rows>>);

#[derive(Default)]
struct Rows {
    token: u64,
    position: Option<Position>,
    stages: BTreeMap<u64, Stage>,
}

impl Board {
    /// Begins a transaction, unless a later leader has begun one.
    fn begin(&self, token: FencingToken) -> Result<MutexGuard<'_, Rows>, ConsumerError> {
        let mut rows = self.0.lock().expect("not poisoned");
        rows.token = rows.token.max(token.0);
        if rows.token == token.0 { Ok(rows) } else { Err("a later leader has the board".into()) }
    }
}

impl Consumer<Queue> for Board {
    type Event = (u64, Option<Stage>);
    type Contents = BTreeMap<u64, Stage>;

    fn outbox(queue: &Queue) -> &Outbox<Self::Event> {
        &queue.outbox
    }

    fn acknowledgement(position: Position) -> Command {
        Command::Delivered(position)
    }

    fn contents(queue: &Queue) -> Self::Contents {
        queue.jobs.iter().map(|(id, job)| (*id, job.stage)).collect()
    }

    async fn resume(&self, token: FencingToken) -> Result<Option<Position>, ConsumerError> {
        Ok(self.begin(token)?.position)
    }

    async fn receive(
        &self,
        token: FencingToken,
        page: Page<Self::Event>,
    ) -> Result<(), ConsumerError> {
        let mut rows = self.begin(token)?;
        if rows.position != Some(page.after) {
            return Err("the page does not continue the board".into());
        }
        rows.position = Some(page.last());
        for (_, (id, stage)) in page.events {
            match stage {
                Some(stage) => rows.stages.insert(id, stage),
                None => rows.stages.remove(&id),
            };
        }
        Ok(())
    }

    async fn rebuild(
        &self,
        token: FencingToken,
        position: Position,
        stages: Self::Contents,
    ) -> Result<(), ConsumerError> {
        *self.begin(token)? = Rows { token: token.0, position: Some(position), stages };
        Ok(())
    }
}

/// The API of one node.
#[derive(Clone)]
struct Api {
    node: Node<Queue>,
    /// The line in which the idle workers of this node wait.
    line: Arc<tokio::sync::Mutex<()>>,
}

type Outcome = Result<<Queue as App>::Response, ExecuteError>;
type Answer = Result<Json<Ticket>, (StatusCode, String)>;

impl Api {
    /// Takes a job, and waits for one until the deadline.
    async fn take(&self, deadline: Instant) -> Outcome {
        loop {
            // Only the first worker in the line watches the state. Otherwise all would write a command for each job.
            let first_in_line = async {
                let turn = self.line.lock().await;
                (turn, self.node.wait_for(|queue| !queue.ready.is_empty()).await)
            };
            let Ok((_turn, _)) = timeout_at(deadline, first_in_line).await else {
                return Ok(Ok(None));
            };
            match self.node.execute(Command::Take).await {
                Ok(Ok(None)) => {} // A worker on another node was quicker.
                outcome => return outcome,
            }
        }
    }

    /// Executes a command, once for each `Idempotency-Key`.
    async fn execute(&self, headers: &HeaderMap, command: Command) -> Answer {
        match headers.get("idempotency-key") {
            Some(key) => answer(self.node.execute_with_key(key, command).await, true),
            None => answer(self.node.execute(command).await, false),
        }
    }
}

/// Responds with 503 if the client should retry.
fn answer(outcome: Outcome, is_idempotent: bool) -> Answer {
    let error = match outcome {
        Ok(Ok(Some(ticket))) => return Ok(Json(ticket)),
        Ok(Ok(None)) => {
            return Err((StatusCode::NOT_FOUND, "there is no such job for you\n".into()));
        }
        Ok(Err(Full)) => {
            return Err((StatusCode::SERVICE_UNAVAILABLE, "the queue is full\n".into()));
        }
        Err(error) => error,
    };
    let status = match error.retry() {
        Retry::Later | Retry::Elsewhere => StatusCode::SERVICE_UNAVAILABLE,
        Retry::IfIdempotent if is_idempotent => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    Err((status, format!("{error}\n")))
}

async fn add(State(api): State<Api>, headers: HeaderMap, task: String) -> Answer {
    api.execute(&headers, Command::Add(task)).await
}

async fn add_at(
    State(api): State<Api>,
    headers: HeaderMap,
    Path(unix_s): Path<u32>,
    task: String,
) -> Answer {
    api.execute(&headers, Command::AddAt(UNIX_EPOCH + Duration::from_secs(unix_s.into()), task))
        .await
}

/// A job whose ticket is lost returns after its timeout, so a retry does no harm.
async fn take(State(api): State<Api>) -> Answer {
    answer(api.take(Instant::now() + POLL_TIME).await, true)
}

async fn finish(State(api): State<Api>, headers: HeaderMap, Json(job): Json<Ticket>) -> Answer {
    api.execute(&headers, Command::Finish { id: job.id, receipt: job.receipt }).await
}

async fn discard(State(api): State<Api>, headers: HeaderMap, Path(id): Path<u64>) -> Answer {
    api.execute(&headers, Command::Discard(id)).await
}

#[tokio::main]
async fn main() -> Result<(), kontiki::Error> {
    let members = [(1, "127.0.0.1:7311"), (2, "127.0.0.1:7312"), (3, "127.0.0.1:7313")];
    let data = tempfile::tempdir()?;
    let board = Board::default();
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let builder = Node::builder(id).members(members).data_dir(data.path().join(id.to_string()));
        let node = builder.start(Queue::default()).await?;
        tokio::spawn(relay(node.clone(), board.clone()));
        let Board(rows) = board.clone();
        let routes = Router::new()
            .route("/jobs", post(add))
            .route("/jobs/at/{unix_s}", post(add_at))
            .route("/jobs/{id}", delete(discard))
            .route("/take", post(take))
            .route("/finish", post(finish))
            .route(
                "/board",
                get(async move || Json(rows.lock().expect("not poisoned").stages.clone())),
            )
            .with_state(Api { node: node.clone(), line: Arc::default() });
        let listener = TcpListener::bind(format!("127.0.0.1:{}", 7300 + id)).await?;
        tokio::spawn(async { axum::serve(listener, routes).await });
        nodes.push(node);
    }
    nodes[0].leader().await;
    println!("serving on ports 7301, 7302 and 7303; Ctrl-C ends it");
    tokio::signal::ctrl_c().await?;
    for node in nodes {
        node.shutdown().await;
    }
    Ok(())
}
