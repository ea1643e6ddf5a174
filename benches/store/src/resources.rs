//! The memory, CPU time and disk space that processes use.

use std::fs::DirEntry;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use kontiki_server::cli::Failure;

/// Returns a memory size of a process, in bytes. `field` is its name in `/proc/PID/status`.
pub(super) fn memory(pid: u32, field: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.trim().parse().ok()?;
    Some(kib << 10)
}

/// Returns the number of open files and sockets of a process.
pub(super) fn descriptors(pid: u32) -> u64 {
    std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().count() as u64
}

/// Returns the CPU time that running processes have used so far.
pub(super) fn cpu_time(processes: &[u32]) -> Duration {
    let threads = |pid| std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
    let cpu_time = |thread: io::Result<DirEntry>| -> Option<u64> {
        // Fields: time on a CPU and time waiting for one, both in nanoseconds, and time slices.
        let text = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        text.split(' ').next()?.parse().ok()
    };
    Duration::from_nanos(processes.iter().flat_map(threads).filter_map(cpu_time).sum())
}

/// Returns the disk space that the files in `dir` use, in bytes. Files that disappear do not count.
pub(super) fn disk_usage(dir: &Path) -> u64 {
    let usage = |entry: io::Result<DirEntry>| -> io::Result<u64> {
        let entry = entry?;
        let metadata = entry.metadata()?;
        Ok(if metadata.is_dir() { disk_usage(&entry.path()) } else { metadata.blocks() * 512 })
    };
    std::fs::read_dir(dir).into_iter().flatten().filter_map(|entry| usage(entry).ok()).sum()
}

/// Returns the type of the file system that contains `dir`.
pub(super) fn file_system(dir: &Path) -> String {
    let unknown = || "an unknown file system".to_owned();
    let Ok(dir) = dir.canonicalize() else { return unknown() };
    let Ok(mounts) = std::fs::read_to_string("/proc/self/mounts") else { return unknown() };
    // Fields: device, mount point, type, … The longest matching mount point is the right one.
    let mount = |line: &str| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?.to_owned(), fields.next()?.to_owned()))
    };
    let covering = mounts.lines().filter_map(mount).filter(|(at, _)| dir.starts_with(at));
    covering.max_by_key(|(at, _)| at.len()).map_or_else(unknown, |(_, kind)| kind)
}

/// Fails if the file system that contains `dir` has less free space.
pub(super) fn require_space(dir: &Path, bytes: u64) -> Result<(), Failure> {
    let space = rustix::fs::statvfs(dir)
        .map_err(|error| Failure::new(format!("cannot examine {}: {error}", dir.display())))?;
    let free = space.f_bavail.saturating_mul(space.f_frsize);
    if free < bytes {
        return Err(Failure::usage(format!(
            "this needs {:.1} GB of disk space, and {} has {:.1} GB; choose another --dir",
            bytes as f64 / 1e9,
            dir.display(),
            free as f64 / 1e9
        )));
    }
    Ok(())
}
