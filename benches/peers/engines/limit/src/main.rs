//! The limit: node 1 sends the bytes of its callers to two processes, and all three sync them. A
//! call returns when node 1 and one other have synced. The program has no entries, checksums,
//! elections or recovery, and its file is a ring that it overwrites.
//!
//! All calls that arrive during one batch form the next one, with one write to each socket and one
//! write and sync in each process. Large batches do not wait: they take further lanes, each with its
//! own threads, sockets and file.

use std::fs::File;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Condvar, Mutex};
use std::time::Duration;
use std::{mem, thread};

use bytes::Bytes;
use engines_load::{Error, Member, Program};
use rustix::event::{PollFd, PollFlags, poll};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The size of the file. It is written in advance, so that a sync need not update its metadata.
const RING_BYTES: u64 = 8 << 20;
/// The size from which a batch takes one of the further lanes.
const LARGE_BYTES: usize = 128 << 10;
const LANES: usize = 3;
/// A batch begins with its length.
const HEADER: [u8; 8] = [0; 8];

/// The calls that wait for the next batch.
static OPEN: Mutex<Batch> = Mutex::new(Batch { bytes: Vec::new(), callers: Vec::new() });
/// Wakes the lane for small batches, and those for large ones.
static OPENED: [Condvar; 2] = [Condvar::new(), Condvar::new()];
static SYNCED_BYTES: AtomicU64 = AtomicU64::new(0);

fn main() -> Result<(), Error> {
    let program = Program::start()?;
    let listener = TcpListener::bind(&program.addresses[program.id as usize - 1])?;
    for lane in 0..LANES {
        let size = if lane == 0 { Size::Small } else { Size::Large };
        let ring = Ring::create(File::create_new(program.dir.join(lane.to_string()))?, size)?;
        if program.id == 1 {
            let followers = [connect(&program.addresses[1])?, connect(&program.addresses[2])?];
            let runtime = program.runtime.handle().clone();
            spawn(move || lead(size, ring, followers, &runtime));
        } else {
            let (leader, _) = listener.accept()?;
            spawn(move || follow(ring, &leader));
        }
    }
    program.serve(&[Node { is_leader: program.id == 1 }])
}

/// Runs `work` on a thread, and ends the process if it fails.
fn spawn(work: impl FnOnce() -> io::Result<()> + Send + 'static) {
    thread::spawn(|| {
        let Err(error) = work() else { return };
        // The driver reports the end of another process, unless it has caused it.
        if !matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe) {
            eprintln!("cannot replicate: {error}");
        }
        std::process::exit(1);
    });
}

/// Waits until the other process listens. The driver limits the time of the start.
fn connect(address: &str) -> io::Result<Follower> {
    loop {
        if let Ok(socket) = TcpStream::connect(address) {
            socket.set_nodelay(true)?;
            return Ok(Follower { socket, unconfirmed: 0 });
        }
        thread::sleep(Duration::from_millis(10));
    }
}

#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    callers: Vec<oneshot::Sender<()>>,
}

#[derive(Clone, Copy, PartialEq)]
enum Size {
    Small,
    Large,
}

impl Batch {
    fn size(&self) -> Option<Size> {
        match self.bytes.len() {
            0 => None,
            1..LARGE_BYTES => Some(Size::Small),
            _ => Some(Size::Large),
        }
    }
}

struct Follower {
    socket: TcpStream,
    /// The batches that it has not yet confirmed, with one byte each.
    unconfirmed: usize,
}

fn lead(
    size: Size,
    mut ring: Ring,
    mut followers: [Follower; 2],
    runtime: &Handle,
) -> io::Result<()> {
    let mut batch = Batch::default();
    loop {
        let open = OPEN.lock().expect("not poisoned");
        let open = OPENED[size as usize].wait_while(open, |it| it.size() != Some(size));
        let mut open = open.expect("not poisoned");
        mem::swap(&mut *open, &mut batch);
        drop(open);
        let (header, commands) = batch.bytes.split_at_mut(HEADER.len());
        header.copy_from_slice(&(commands.len() as u64).to_le_bytes());
        for follower in &mut followers {
            follower.socket.write_all(&batch.bytes)?;
            follower.unconfirmed += 1;
        }
        ring.sync(&batch.bytes[HEADER.len()..])?;
        while followers.iter().all(|it| it.unconfirmed > 0) {
            read_confirmations(&mut followers)?;
        }
        batch.bytes.clear();
        // One task wakes all callers, which is cheaper than to wake each from this thread.
        let callers = mem::take(&mut batch.callers);
        runtime.spawn(async {
            for caller in callers {
                let _ = caller.send(()); // Callers are never cancelled.
            }
        });
    }
}

fn read_confirmations(followers: &mut [Follower; 2]) -> io::Result<()> {
    let mut sockets = followers.each_ref().map(|it| PollFd::new(&it.socket, PollFlags::IN));
    rustix::io::retry_on_intr(|| poll(&mut sockets, None))?;
    let readable = sockets.map(|socket| !socket.revents().is_empty());
    for (follower, _) in followers.iter_mut().zip(readable).filter(|(_, is_readable)| *is_readable)
    {
        match follower.socket.read(&mut [0; 256])? {
            0 => return Err(UnexpectedEof.into()),
            count => follower.unconfirmed -= count,
        }
    }
    Ok(())
}

fn follow(mut ring: Ring, mut leader: &TcpStream) -> io::Result<()> {
    leader.set_nodelay(true)?;
    let mut batches = BufReader::with_capacity(64 << 10, leader);
    let mut buffer = Vec::new();
    loop {
        let mut header = HEADER;
        batches.read_exact(&mut header)?;
        let len = u64::from_le_bytes(header) as usize;
        buffer.resize(len.max(buffer.len()), 0);
        batches.read_exact(&mut buffer[..len])?;
        ring.sync(&buffer[..len])?;
        leader.write_all(&[0])?;
    }
}

struct Ring {
    file: File,
    offset: u64,
}

impl Ring {
    fn create(mut file: File, size: Size) -> io::Result<Self> {
        // Larger writes give the file larger pages in the cache, which suit only large batches.
        let page = vec![0; if size == Size::Small { 4096 } else { LARGE_BYTES }];
        (0..RING_BYTES).step_by(page.len()).try_for_each(|_| file.write_all(&page))?;
        file.sync_all()?;
        Ok(Self { file, offset: 0 })
    }

    fn sync(&mut self, bytes: &[u8]) -> io::Result<()> {
        let len = bytes.len() as u64;
        if self.offset + len > RING_BYTES {
            self.offset = 0;
        }
        self.file.write_all_at(bytes, self.offset)?;
        self.file.sync_data()?;
        self.offset += len;
        SYNCED_BYTES.fetch_add(len, Relaxed);
        Ok(())
    }
}

#[derive(Clone)]
struct Node {
    is_leader: bool,
}

impl Member for Node {
    const BATCH_MAX: usize = 256;

    async fn write(&self, command: Bytes) -> Result<(), Error> {
        self.write_many(&[command]).await
    }

    async fn write_many(&self, commands: &[Bytes]) -> Result<(), Error> {
        let (caller, synced) = oneshot::channel();
        {
            let mut open = OPEN.lock().expect("not poisoned");
            if open.callers.is_empty() {
                open.bytes.extend_from_slice(&HEADER);
            }
            commands.iter().for_each(|command| open.bytes.extend_from_slice(command));
            open.callers.push(caller);
            OPENED[open.size().expect("not empty") as usize].notify_one();
        }
        Ok(synced.await?)
    }

    async fn read(&self) -> Result<u64, Error> {
        Err("the limit is one of writes".into())
    }

    async fn count(&self) -> u64 {
        SYNCED_BYTES.load(Relaxed)
    }

    fn is_leader(&self) -> bool {
        self.is_leader
    }

    fn term(&self) -> u64 {
        1
    }
}
