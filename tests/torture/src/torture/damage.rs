//! Damages the log or the store of a stopped node.

use std::path::{Path, PathBuf};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// The size of a segment's header.
const HEAD_BYTES: usize = 1024;
/// The most recent bytes stay intact: the node cannot distinguish damage there from an incomplete
/// last write. The tail is longer than any single write.
const TAIL_BYTES: usize = 64 << 10;

/// Flips a bit in a segment in `raft`. Returns its position, or `None` if the log is too short.
pub(crate) fn flip_a_bit(raft: &Path, draw: u64) -> std::io::Result<Option<String>> {
    let mut random = Pcg64Mcg::seed_from_u64(draw);
    let mut segments = Vec::new();
    for entry in std::fs::read_dir(raft)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            segments.push(path);
        }
    }
    // The names are in the order of the entries.
    segments.sort();
    let (mut candidates, mut tail) = (Vec::new(), TAIL_BYTES);
    for path in segments.into_iter().rev() {
        let bytes = std::fs::read(&path)?;
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let end = used.saturating_sub(tail);
        tail -= tail.min(used.saturating_sub(HEAD_BYTES));
        if end > HEAD_BYTES && bytes[HEAD_BYTES..end].iter().any(|byte| *byte != 0) {
            candidates.push((path, bytes, end));
        }
    }
    if candidates.is_empty() {
        return Ok(None);
    }
    let (path, mut bytes, end) = candidates.swap_remove(random.random_range(0..candidates.len()));
    let at = loop {
        let at = random.random_range(HEAD_BYTES..end);
        if bytes[at] != 0 {
            break at;
        }
    };
    bytes[at] ^= 1 << random.random_range(0..8);
    std::fs::write(&path, bytes)?;
    Ok(Some(format!("{} at byte {at}", name(&path))))
}

/// Flips a bit in a file below `dir`, truncates the file or deletes it. Returns which of these.
pub(crate) fn damage_a_file(dir: &Path, draw: u64) -> std::io::Result<&'static str> {
    let mut random = Pcg64Mcg::seed_from_u64(draw);
    let mut files = files_below(dir)?;
    if files.is_empty() {
        return Ok("no files");
    }
    files.sort();
    let path = files.swap_remove(random.random_range(0..files.len()));
    let mut bytes = std::fs::read(&path)?;
    let at = random.random_range(0..bytes.len().max(1));
    match (random.random_range(0..3), bytes.get_mut(at)) {
        (0, Some(byte)) => {
            *byte ^= 1 << random.random_range(0..8);
            std::fs::write(path, bytes).map(|()| "bit flipped")
        }
        (1, Some(_)) => std::fs::write(path, &bytes[..at]).map(|()| "truncated"),
        _ => std::fs::remove_file(path).map(|()| "deleted"),
    }
}

fn files_below(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { files.extend(files_below(&path)?) } else { files.push(path) }
    }
    Ok(files)
}

fn name(path: &Path) -> String {
    path.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_and_tail_stay_intact() {
        let dir = tempfile::tempdir().expect("a directory");
        let (old, new) = (dir.path().join("1.wal"), dir.path().join("2.wal"));
        let original = |used: usize| [vec![0xa5; used], vec![0; 4096]].concat();
        let write = |path: &PathBuf, used| std::fs::write(path, original(used)).expect("written");
        let flipped = |path: &PathBuf, used| {
            let bytes = std::fs::read(path).expect("read");
            bytes.iter().zip(original(used)).position(|(is, was)| *is != was)
        };
        write(&new, TAIL_BYTES + 1000);
        assert_eq!(flip_a_bit(dir.path(), 1).expect("read"), None);
        // The tail extends into the older segment.
        write(&old, 2000);
        write(&new, HEAD_BYTES + TAIL_BYTES - 1000);
        assert_eq!(flip_a_bit(dir.path(), 1).expect("read"), None);
        for draw in 0..50 {
            write(&old, 1100);
            write(&new, TAIL_BYTES + 1100);
            let position = flip_a_bit(dir.path(), draw).expect("read").expect("long enough");
            let (in_old, in_new) = (flipped(&old, 1100), flipped(&new, TAIL_BYTES + 1100));
            let at = in_old.or(in_new).expect("a bit was flipped");
            assert!(in_old.is_none() || in_new.is_none(), "one bit only");
            assert!((HEAD_BYTES..1100).contains(&at), "{position}");
        }
    }
}
