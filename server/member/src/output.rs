//! Output that never blocks its caller: the logs, the audit log, and the messages of `elect` and `lock`.
//!
//! Each output has a [`Queue`] and a thread that writes it. If the reader of a pipe or the disk hangs, the
//! queue fills, and further lines are lost and counted.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// The maximum size of the lines that wait for one output of the log.
const LOG_BYTES_MAX: usize = 4 << 20;
/// The maximum time to write the queued lines before an exit.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);

/// The outputs of the log, including [`STDERR`].
static LOGS: Mutex<Vec<Queue>> = Mutex::new(Vec::new());
static STDERR: OnceLock<Option<Queue>> = OnceLock::new();

/// The lines that wait for one output. Clones share them.
#[derive(Clone)]
pub struct Queue(Arc<(Mutex<Lines>, Condvar)>);

#[derive(Default)]
struct Lines {
    text: Vec<u8>,
    count: u64,
    bytes_max: usize,
    /// The lines that were lost since the last successful write.
    gap: u64,
    lost_total: u64,
    is_writing: bool,
    is_closed: bool,
}

impl Queue {
    /// Starts the thread of an output. `write` gets some lines, and the number of lines that were lost
    /// since it last succeeded.
    pub(crate) fn start(
        name: &str,
        bytes_max: usize,
        write: impl FnMut(&[u8], u64) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let lines = Lines { bytes_max, ..Lines::default() };
        let queue = Self(Arc::new((Mutex::new(lines), Condvar::new())));
        let writing = queue.clone();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || writing.run(write))?;
        Ok(queue)
    }

    /// Queues a line with its end, or counts it as lost if the queue is full.
    pub(crate) fn push(&self, line: &[u8]) {
        let mut lines = self.lines();
        if lines.is_closed || lines.text.len() + line.len() > lines.bytes_max {
            return lines.lose(1);
        }
        lines.text.extend_from_slice(line);
        lines.count += 1;
        self.changed().notify_all();
    }

    /// Counts a line as lost.
    pub(crate) fn skip(&self) {
        self.lines().lose(1);
    }

    /// Returns the number of all lost lines.
    pub(crate) fn lost(&self) -> u64 {
        self.lines().lost_total
    }

    /// Ends the thread, and waits a limited time until it has written the queued lines.
    pub(crate) fn close(&self) {
        self.lines().is_closed = true;
        self.changed().notify_all();
        self.flush_until(Instant::now() + FLUSH_TIME_MAX);
    }

    fn flush_until(&self, deadline: Instant) {
        let is_busy = |lines: &mut Lines| lines.is_writing || lines.count > 0;
        self.changed().wait_while_until(&mut self.lines(), is_busy, deadline);
    }

    fn run(&self, mut write: impl FnMut(&[u8], u64) -> io::Result<()>) {
        loop {
            let is_idle = |lines: &mut Lines| lines.count == 0 && !lines.is_closed;
            let mut lines = self.lines();
            self.changed().wait_while(&mut lines, is_idle);
            if lines.count == 0 {
                return;
            }
            let text = std::mem::take(&mut lines.text);
            let count = std::mem::take(&mut lines.count);
            let gap = lines.gap;
            lines.is_writing = true;
            drop(lines);

            let written = write(&text, gap);

            let mut lines = self.lines();
            match written {
                Ok(()) => lines.gap -= gap,
                Err(_) => lines.lose(count),
            }
            lines.is_writing = false;
            self.changed().notify_all();
        }
    }

    fn lines(&self) -> MutexGuard<'_, Lines> {
        self.0.0.lock()
    }

    fn changed(&self) -> &Condvar {
        &self.0.1
    }
}

impl Lines {
    fn lose(&mut self, count: u64) {
        self.gap += count;
        self.lost_total += count;
    }
}

/// Each call writes one line.
impl Write for Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts an output of the log.
pub fn start_log(mut output: impl Write + Send + 'static) -> io::Result<Queue> {
    let queue = Queue::start("log", LOG_BYTES_MAX, move |text, lost| {
        // Line by line, so that the lines of other processes on the same pipe cannot split one.
        text.split_inclusive(|byte| *byte == b'\n').try_for_each(|line| output.write_all(line))?;
        if lost > 0 {
            tracing::warn!(lost, "log lines were lost, because their output was blocked or failed");
        }
        Ok(())
    })?;
    logs().push(queue.clone());
    Ok(queue)
}

/// Lets [`print`] and panics use a queue from now on. Returns it, or `None` if no thread can be started.
pub fn queue_stderr() -> Option<Queue> {
    let start = || {
        let queue = start_log(io::stderr()).ok()?;
        std::panic::set_hook(Box::new(print_panic));
        Some(queue)
    };
    STDERR.get_or_init(start).clone()
}

/// Prints a line to standard error.
pub fn print(line: String) {
    let line = line + "\n";
    match STDERR.get() {
        Some(Some(queue)) => queue.push(line.as_bytes()),
        // Ignore the error: the exit code still reports a failure.
        Some(None) | None => drop(io::stderr().write_all(line.as_bytes())),
    }
}

/// Waits a limited time until all lines of the log are written. Call it before the process exits.
pub fn flush() {
    let deadline = Instant::now() + FLUSH_TIME_MAX;
    let queues = logs().clone();
    queues.iter().for_each(|queue| queue.flush_until(deadline));
}

/// Returns the number of lines that the outputs of the log have lost.
pub(crate) fn lost_log_lines() -> u64 {
    logs().iter().map(Queue::lost).sum()
}

fn logs() -> MutexGuard<'static, Vec<Queue>> {
    LOGS.lock()
}

/// The default hook would wait for standard error without a limit, and the node would never stop.
fn print_panic(panic: &std::panic::PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
    let backtrace = std::backtrace::Backtrace::capture();
    if backtrace.status() == std::backtrace::BacktraceStatus::Captured {
        text = format!("{text}\n{backtrace}");
    }
    print(text);
    flush();
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{channel, sync_channel};

    use super::*;

    #[test]
    fn a_blocked_output_loses_the_lines_beyond_its_limit_and_reports_their_number() {
        let (written, writes) = channel();
        let (resume, resumed) = sync_channel(0);
        let write = move |text: &[u8], lost| {
            written.send((text.to_vec(), lost)).expect("the test listens");
            resumed.recv().expect("the test answers")
        };
        let queue = Queue::start("test", 4, write).expect("a thread");
        queue.push(b"a\n");
        assert_eq!(writes.recv(), Ok((b"a\n".to_vec(), 0)));
        for line in [b"b\n", b"c\n", b"d\n"] {
            queue.push(line);
        }
        resume.send(Ok(())).expect("the thread waits");
        assert_eq!(writes.recv(), Ok((b"b\nc\n".to_vec(), 1)));
        resume.send(Err(io::ErrorKind::StorageFull.into())).expect("the thread waits");
        queue.push(b"e\n");
        assert_eq!(writes.recv(), Ok((b"e\n".to_vec(), 3)));
        resume.send(Ok(())).expect("the thread waits");
        queue.close();
        assert_eq!(queue.lost(), 3);
    }
}
