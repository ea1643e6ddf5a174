//! Writes the audit log on a thread of its own, so that no request waits for the disk.
//!
//! Lines that do not fit into the queue or cannot be written are lost, and so are those of strangers who
//! cause too many. Their number is logged before the next line.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use super::AuditLog;
use crate::config::{AuditConfig, LogOutput};
use crate::output::Queue;
use crate::server::ServeError;
use crate::server::net::limits::{AUDIT_BYTES_MAX, AUDIT_STRANGERS_RATE, AUDIT_STRANGERS_WINDOW};
use crate::server::observe::trace::append;

/// The minimum interval between warnings about lost lines.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The file or stream of the audit log. Dropping it writes all queued lines.
pub(crate) struct AuditFile {
    log: AuditLog,
}

/// The queue of lines to write. Clones share it.
#[derive(Clone)]
pub(super) struct Lines {
    queue: Queue,
    /// The time until which strangers have used up their share of the log.
    strangers_until: Arc<Mutex<Instant>>,
}

impl AuditFile {
    /// Opens the log to append lines. Creates the file if it does not exist.
    pub(crate) fn open(config: &AuditConfig) -> Result<Self, ServeError> {
        let failed = |error| ServeError::AuditLog { output: config.output.word(), error };
        let mut output = Output { to: config.output.clone(), file: None, warned_at: None };
        // Only a file can fail to open. A stream could block.
        if matches!(output.to, LogOutput::File(_)) {
            output.write(b"").map_err(failed)?;
        }
        let write = move |text: &[u8], gap| output.write_after_gap(text, gap);
        // The lines that are being written take as much again.
        let queue = Queue::start("audit", AUDIT_BYTES_MAX / 2, write).map_err(failed)?;
        let lines = Lines { queue, strangers_until: Arc::new(Mutex::new(Instant::now())) };
        Ok(Self { log: AuditLog { lines, has_reads: config.has_reads } })
    }

    /// Returns the log that this file belongs to.
    pub(crate) fn log(&self) -> AuditLog {
        self.log.clone()
    }
}

impl Drop for AuditFile {
    fn drop(&mut self) {
        self.log.lines.queue.close();
    }
}

impl Lines {
    /// Queues a line, or counts it as lost if the queue is full.
    pub(super) fn send(&self, mut text: Vec<u8>) {
        text.push(b'\n');
        self.queue.push(&text);
    }

    /// Queues a line that anybody can cause, or counts it as lost above [`AUDIT_STRANGERS_RATE`].
    pub(super) fn send_of_stranger(&self, text: Vec<u8>) {
        let time = Duration::from_secs(text.len() as u64) / AUDIT_STRANGERS_RATE;
        let now = Instant::now();
        let mut used_until = self.strangers_until.lock();
        let next = now.max(*used_until) + time;
        if next > now + AUDIT_STRANGERS_WINDOW {
            return self.queue.skip();
        }
        *used_until = next;
        drop(used_until);
        self.send(text);
    }
}

struct Output {
    to: LogOutput,
    /// The open file. `None` after an error.
    file: Option<File>,
    warned_at: Option<Instant>,
}

impl Output {
    /// Writes lines, preceded by the number of those that were lost.
    fn write_after_gap(&mut self, text: &[u8], gap: u64) -> io::Result<()> {
        let written = if gap == 0 {
            self.write(text)
        } else {
            let lost = format!("{{\"time\":\"{}\",\"lost\":{gap}}}\n", now());
            self.write(&[lost.as_bytes(), text].concat())
        };
        let is_warning_due = self.warned_at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL);
        if (gap > 0 || written.is_err()) && is_warning_due {
            self.warned_at = Some(Instant::now());
            match &written {
                Ok(()) => {
                    tracing::warn!(gap, "the audit log cannot keep up, so some lines are lost")
                }
                Err(error) => tracing::error!(%error, "cannot write the audit log"),
            }
        }
        written
    }

    fn write(&mut self, text: &[u8]) -> io::Result<()> {
        match &self.to {
            LogOutput::Stderr => io::stderr().write_all(text),
            LogOutput::Stdout => {
                let mut stdout = io::stdout().lock();
                stdout.write_all(text)?;
                stdout.flush()
            }
            LogOutput::File(path) => {
                let mut file = match self.file.take() {
                    Some(file) if is_at(&file, path) => file,
                    // Also after an error, because this completes a line that was written in part.
                    Some(_) | None => append(path)?,
                };
                file.write_all(text)?;
                self.file = Some(file);
                Ok(())
            }
        }
    }
}

/// Returns false if the file was moved or deleted, for example by logrotate.
fn is_at(file: &File, path: &Path) -> bool {
    match (file.metadata(), path.metadata()) {
        (Ok(open), Ok(found)) => (open.dev(), open.ino()) == (found.dev(), found.ino()),
        _ => false,
    }
}

/// Returns the current time in the format of the other logs.
pub(super) fn now() -> String {
    let mut text = String::new();
    // Ignore the error: a string accepts any text.
    let _ = SystemTime.format_time(&mut Writer::new(&mut text));
    text
}

#[cfg(test)]
mod tests {
    use std::fs::{read_to_string, remove_file, rename};
    use std::os::unix::fs::symlink;

    use super::*;

    /// Waits until `holds`. A test that fails here does not end.
    fn wait_until(holds: impl Fn() -> bool) {
        while !holds() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    #[test]
    fn continues_after_rotation_and_reports_lost_lines() {
        let dir = tempfile::tempdir().expect("a directory");
        let [path, moved] = ["audit.log", "audit.log.1"].map(|name| dir.path().join(name));
        let config = AuditConfig { output: LogOutput::File(path.clone()), has_reads: false };
        let file = AuditFile::open(&config).expect("opened");
        let lines = &file.log.lines;
        let text = |path: &Path| read_to_string(path).unwrap_or_default();
        lines.send(b"1".to_vec());
        wait_until(|| text(&path) == "1\n");
        rename(&path, &moved).expect("moved");
        lines.send(b"2".to_vec());
        wait_until(|| text(&path) == "2\n");
        assert_eq!(text(&moved), "1\n");
        // As with copytruncate.
        File::options().write(true).truncate(true).open(&path).expect("truncated");
        lines.send(b"3".to_vec());
        wait_until(|| text(&path) == "3\n");

        // A full disk, and then a full queue.
        remove_file(&path).expect("removed");
        symlink("/dev/full", &path).expect("linked");
        lines.send(b"lost".to_vec());
        wait_until(|| lines.queue.lost() == 1);
        remove_file(&path).expect("removed");
        lines.send(vec![b'x'; AUDIT_BYTES_MAX]);
        assert_eq!(lines.queue.lost(), 2);
        lines.send(b"4".to_vec());
        drop(file);
        let log = text(&path);
        let [gap, line] = log.lines().collect::<Vec<_>>()[..] else { panic!("{log}") };
        assert!(gap.ends_with(r#","lost":2}"#) && line == "4", "{log}");
    }

    #[test]
    fn strangers_cannot_fill_the_disk() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log");
        let config = AuditConfig { output: LogOutput::File(path.clone()), has_reads: false };
        let file = AuditFile::open(&config).expect("opened");
        // As many as are permitted in two hours.
        for _ in 0..100_000 {
            file.log.lines.send_of_stranger(vec![b'x'; 1000]);
        }
        file.log.lines.send(b"a user".to_vec());
        drop(file);
        let log = read_to_string(&path).expect("a log");
        let written = log.lines().filter(|line| line.starts_with('x')).count();
        assert!((500..10_000).contains(&written), "{written} lines");
        let lost = log.lines().filter_map(|line| {
            line.split_once(r#","lost":"#)?.1.trim_end_matches('}').parse::<usize>().ok()
        });
        assert_eq!(written + lost.sum::<usize>(), 100_000);
        assert!(log.ends_with("a user\n"));
    }
}
