//! Both sides of the client protocol. A connection carries one line with a request, and one line with
//! its reply. The server trusts its clients, and starts a thread for each.

use std::fmt;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use kontiki_core::{AdminRequest, Change, ChangeError, NewMember, Refusal, TransferError};

use crate::node::{Inbox, Input};
use crate::{Result, parse_id, parse_peer};

const REQUESTS: &str = "increment, get, status, add ID=HOST:PORT, remove ID, or transfer ID";
const LINE_BYTES_MAX: u64 = 4096;
/// The time for which a node waits for an outcome, and for which a client retries.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A request of a client.
pub enum Request {
    Increment,
    Get,
    Status,
    Admin(AdminRequest),
}

/// The outcome of a request.
pub enum Reply {
    Value(u64),
    Status(String),
    /// The request was executed, and has no value.
    Done,
    /// The request was not executed, and may succeed later.
    Retry(String),
    /// The request was not executed, and a retry would not help.
    Refused(String),
    /// The request may have been executed, or may be executed later. A retry could execute it twice.
    Unknown,
}

/// A client that waits for its reply.
pub struct Caller(Sender<Reply>);

impl Caller {
    pub fn reply(self, reply: Reply) {
        // Ignore the error: the client's time is over.
        let _ = self.0.send(reply);
    }
}

impl From<Refusal> for Reply {
    fn from(reason: Refusal) -> Self {
        match reason {
            Refusal::NotLeader { .. } => Self::Retry("the leader is unknown or changing".into()),
            Refusal::Overloaded | Refusal::Transferring => Self::Retry("the leader is busy".into()),
            Refusal::Change(error @ (ChangeError::InProgress | ChangeError::TooEarly)) => {
                Self::Retry(error.to_string())
            }
            Refusal::Change(error) => Self::Refused(error.to_string()),
            Refusal::Transfer(TransferError::UnknownMember(id) | TransferError::NotVoter(id)) => {
                Self::Refused(format!("node {id:#} is no voter; `status` lists the members"))
            }
            Refusal::Transfer(TransferError::Lags(id) | TransferError::Failed(id)) => {
                Self::Refused(format!("node {id:#} is down or behind; choose another voter"))
            }
            Refusal::Transfer(_) => Self::Retry("the leadership cannot move now".into()),
            Refusal::TooLarge => Self::Refused("the request is too large".into()),
            Refusal::StorageFailed => Self::Refused("the disk has failed; ask another node".into()),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(value) => write!(f, "ok {value}"),
            Self::Status(status) => write!(f, "ok {status}"),
            Self::Done => f.write_str("ok"),
            Self::Retry(reason) => write!(f, "retry: {reason}"),
            Self::Refused(reason) => write!(f, "refused: {reason}"),
            Self::Unknown => f.write_str("unknown: the request may have been executed"),
        }
    }
}

/// Serves clients at `address`.
pub fn start(address: &str, inbox: Inbox) -> Result {
    let listener = TcpListener::bind(address)
        .map_err(|error| format!("cannot listen for clients at {address}: {error}"))?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let inbox = inbox.clone();
            // The result is dropped, because a broken connection concerns only its client.
            thread::spawn(move || serve(&stream, &inbox));
        }
    });
    Ok(())
}

/// Sends a request to the node at `address`, and prints the reply. Retries only a request that was
/// certainly not executed.
pub fn ask(address: &str, request: &str) -> Result {
    let began = Instant::now();
    loop {
        let mut stream = TcpStream::connect(address)
            .map_err(|error| format!("cannot connect to {address}: {error}"))?;
        let reply = writeln!(stream, "{request}").and_then(|()| read_line(&stream, 2 * TIMEOUT));
        let reply = reply.unwrap_or_else(|_| Reply::Unknown.to_string());
        if reply.starts_with("ok") {
            println!("{reply}");
            return Ok(());
        }
        if !reply.starts_with("retry") || began.elapsed() > TIMEOUT {
            return Err(reply.into());
        }
        thread::sleep(Duration::from_millis(50));
    }
}

fn serve(mut stream: &TcpStream, inbox: &Inbox) -> Result {
    let reply = match parse(&read_line(stream, TIMEOUT)?) {
        Ok(request) => {
            let (sender, receiver) = mpsc::channel();
            inbox.send(Input::Request(request, Caller(sender)))?;
            receiver.recv_timeout(TIMEOUT).unwrap_or(Reply::Unknown)
        }
        Err(error) => Reply::Refused(error.to_string()),
    };
    Ok(writeln!(stream, "{reply}")?)
}

/// Reads a whole line. A line that is cut off could name another member, so it is an error.
fn read_line(stream: &TcpStream, timeout: Duration) -> io::Result<String> {
    stream.set_read_timeout(Some(timeout))?;
    let mut line = String::new();
    BufReader::new(stream.take(LINE_BYTES_MAX)).read_line(&mut line)?;
    line.strip_suffix('\n').map(str::to_owned).ok_or(io::ErrorKind::UnexpectedEof.into())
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
