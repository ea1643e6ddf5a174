//! Finds the memory that this process may use: the lowest limit of its cgroup and of the groups
//! above it, or the physical memory.
//!
//! `/proc/self/cgroup` names the group in each hierarchy, and `/proc/self/mountinfo` says where a
//! hierarchy is mounted, and which of its groups is at the top of the mount. See cgroups(7).

use std::fs;
use std::path::{Path, PathBuf};

/// An amount of memory, and the file that states it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Memory {
    pub(super) bytes: u64,
    pub(super) source: PathBuf,
}

/// Returns the memory of this process, according to the files below `root`. Returns `None` on a
/// system without these files.
pub(super) fn find(root: &Path) -> Option<Memory> {
    let read = |path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let groups = read("proc/self/cgroup");
    let mut limits = Vec::from_iter(number(root.join("proc/meminfo"), "MemTotal:"));
    for mount in read("proc/self/mountinfo").lines().filter_map(Mount::parse) {
        let Some(group) = mount.group(&groups) else { continue };
        let directory = |group| root.join(mount.point.trim_start_matches('/')).join(group);
        if mount.version == Version::V1 {
            // This number includes the groups above, also those outside of the mount.
            let statistics = directory(group).join("memory.stat");
            limits.extend(number(statistics, "hierarchical_memory_limit"));
        }
        let file = match mount.version {
            Version::V1 => "memory.limit_in_bytes",
            Version::V2 => "memory.max",
        };
        limits.extend(group.ancestors().filter_map(|it| number(directory(it).join(file), "")));
    }
    limits.into_iter().min_by_key(|limit| limit.bytes)
}

/// Reads the bytes in the line that begins with `label`. Returns `None` if there is no limit: the
/// file is missing, or says `max`.
fn number(source: PathBuf, label: &str) -> Option<Memory> {
    let text = fs::read_to_string(&source).ok()?;
    let mut words = text.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace();
    let count: u64 = words.next()?.parse().ok()?;
    let unit = if words.next() == Some("kB") { 1024 } else { 1 };
    Some(Memory { bytes: count.saturating_mul(unit), source })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// A mounted hierarchy that can limit memory.
struct Mount {
    version: Version,
    /// The group at the top of the mount.
    top: String,
    point: String,
}

impl Mount {
    /// Parses a line of `mountinfo`; see proc_pid_mountinfo(5).
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let version = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => Version::V2,
            ["cgroup", _, options] if has_memory(options) => Version::V1,
            _ => return None,
        };
        // The names of systemd's groups can contain backslashes.
        let unescape = |path: &str| path.replace("\\040", " ").replace("\\134", "\\");
        let mut paths = mount.split(' ').skip(3).map(unescape);
        Some(Self { version, top: paths.next()?, point: paths.next()? })
    }

    /// Returns the group of this process, relative to the mount point. `groups` has a line
    /// `id:controllers:group` for each hierarchy.
    fn group<'a>(&self, groups: &'a str) -> Option<&'a Path> {
        groups.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            let is_ours = match self.version {
                Version::V1 => has_memory(controllers),
                Version::V2 => controllers.is_empty(),
            };
            Path::new(group).strip_prefix(&self.top).ok().filter(|_| is_ours)
        })
    }
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PHYSICAL: (&str, &str) = ("proc/meminfo", "MemTotal:    8000 kB\nMemFree:  7 kB\n");
    const MOUNTS: &str = "proc/self/mountinfo";
    const GROUPS: &str = "proc/self/cgroup";
    const V2: &str =
        "1 0 8:1 / / rw - ext4 /dev/sda rw\n2 1 0:2 / /cg rw shared:4 - cgroup2 none rw";

    /// Returns the memory that these files state, as `bytes in file`.
    fn found(files: &[(&str, &str)]) -> Option<String> {
        let root = tempfile::tempdir().expect("a directory");
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            fs::write(path, text).expect("written");
        }
        let Memory { bytes, source } = find(root.path())?;
        Some(format!("{bytes} in {}", source.strip_prefix(root.path()).ok()?.display()))
    }

    #[test]
    fn version_2_takes_the_lowest_limit_of_nested_groups() {
        for (top, parent, own, expected) in [
            ("max\n", "max\n", "300\n", "300 in cg/a/b/memory.max"),
            ("max\n", "200\n", "300\n", "200 in cg/a/memory.max"),
            ("100\n", "200\n", "max\n", "100 in cg/memory.max"),
            ("max\n", "max\n", "max\n", "8192000 in proc/meminfo"),
            ("", "invalid", "9000000\n", "8192000 in proc/meminfo"),
        ] {
            let files = [
                PHYSICAL,
                (MOUNTS, V2),
                (GROUPS, "0::/a/b\n"),
                ("cg/memory.max", top),
                ("cg/a/memory.max", parent),
                ("cg/a/b/memory.max", own),
                ("cg/a/other/memory.max", "1\n"),
            ];
            assert_eq!(found(&files).as_deref(), Some(expected));
        }
    }

    #[test]
    fn version_1_in_a_container_that_sees_only_its_own_group() {
        const UNLIMITED: &str = "9223372036854771712";
        let mounts = "2 1 0:2 /x\\134y /cg/cpu rw - cgroup cgroup rw,cpu\n\
                      3 1 0:3 /x\\134y /cg/memory rw - cgroup cgroup rw,memory\n\
                      4 1 0:4 / /cg/unified rw - cgroup2 none rw";
        for (own, above, expected) in [
            ("300", UNLIMITED, "300 in cg/memory/memory.limit_in_bytes"),
            (UNLIMITED, "200", "200 in cg/memory/memory.stat"),
            (UNLIMITED, UNLIMITED, "8192000 in proc/meminfo"),
        ] {
            let files = [
                PHYSICAL,
                (MOUNTS, mounts),
                (GROUPS, "5:cpu:/x\\y/z\n4:memory:/x\\y\n0::/\n"),
                ("cg/cpu/z/memory.limit_in_bytes", "1"),
                ("cg/memory/memory.limit_in_bytes", own),
                ("cg/memory/memory.stat", &format!("cache 0\nhierarchical_memory_limit {above}\n")),
            ];
            assert_eq!(found(&files).as_deref(), Some(expected));
        }
    }

    #[test]
    fn without_cgroups_the_physical_memory_counts() {
        assert_eq!(found(&[PHYSICAL]).as_deref(), Some("8192000 in proc/meminfo"));
        assert_eq!(found(&[]), None);
    }
}
