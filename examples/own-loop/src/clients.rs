//! Both sides of the client protocol. A connection carries one line with a request, and one line with
//! its reply. The first word of a reply is `ok`, `retry`, `refused` or `unknown`.

use std::time::{Duration, Instant};

use kontiki_core::{AdminRequest, Change, NewMember};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::{Result, parse_id, parse_peer};

pub const UNKNOWN: &str = "unknown: the request may have been executed";
const REQUESTS: &str = "increment, get, status, add ID=HOST:PORT, remove ID, or transfer ID";
const LINE_BYTES_MAX: u64 = 4096;
/// The time for which a node waits for an outcome, and for which a client retries.
const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(50);

pub enum Request {
    Increment,
    Get,
    Status,
    Admin(AdminRequest),
}

/// A client that waits for its reply.
pub struct Caller {
    pub request: Request,
    reply: oneshot::Sender<String>,
}

impl Caller {
    pub fn reply(self, reply: impl Into<String>) {
        // Ignore the error: the client's time is over.
        let _ = self.reply.send(reply.into());
    }
}

/// Serves clients, and returns the queue of their requests.
pub fn start(listener: TcpListener) -> mpsc::Receiver<Caller> {
    let (sender, callers) = mpsc::channel(1024);
    tokio::spawn(async move {
        loop {
            match listener.accept().await {
                // The result is dropped, because a broken connection concerns only its client.
                Ok((stream, _)) => drop(tokio::spawn(serve(stream, sender.clone()))),
                Err(_) => sleep(PAUSE).await,
            }
        }
    });
    callers
}

/// Sends a request, and prints the reply. Retries only a request that was certainly not executed.
pub async fn ask(address: &str, request: &str) -> Result {
    let began = Instant::now();
    loop {
        let connected = TcpStream::connect(address).await;
        let mut stream =
            connected.map_err(|error| format!("cannot connect to {address}: {error}"))?;
        stream.write_all(format!("{request}\n").as_bytes()).await?;
        let reply = read_line(&mut stream).await.map_err(|_| UNKNOWN)?;
        if reply.starts_with("ok") {
            println!("{reply}");
            return Ok(());
        }
        if !reply.starts_with("retry") || began.elapsed() > TIMEOUT {
            return Err(reply.into());
        }
        sleep(PAUSE).await;
    }
}

async fn serve(mut stream: TcpStream, callers: mpsc::Sender<Caller>) -> Result {
    let reply = match parse(&read_line(&mut stream).await?) {
        Ok(request) => {
            let (reply, replied) = oneshot::channel();
            callers.send(Caller { request, reply }).await?;
            timeout(TIMEOUT, replied)
                .await
                .ok()
                .and_then(|reply| reply.ok())
                .unwrap_or(UNKNOWN.into())
        }
        Err(error) => format!("refused: {error}"),
    };
    Ok(stream.write_all(format!("{reply}\n").as_bytes()).await?)
}

/// Reads a whole line. A line that is cut off could name another member, so it is an error.
async fn read_line(stream: &mut TcpStream) -> Result<String> {
    let mut line = String::new();
    timeout(2 * TIMEOUT, BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line))
        .await??;
    Ok(line.strip_suffix('\n').ok_or("the line has no end")?.to_owned())
}

fn parse(line: &str) -> Result<Request> {
    let change = |change: Change| Request::Admin(AdminRequest::Change(change.into()));
    Ok(match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["increment"] => Request::Increment,
        ["get"] => Request::Get,
        ["status"] => Request::Status,
        ["add", peer] => {
            let (id, address) = parse_peer(peer)?;
            change(Change::AddVoter(NewMember { id, address }))
        }
        ["remove", id] => change(Change::Remove(parse_id(id)?)),
        ["transfer", id] => Request::Admin(AdminRequest::Transfer(Some(parse_id(id)?))),
        _ => return Err(format!("the request is not known; send {REQUESTS}").into()),
    })
}
