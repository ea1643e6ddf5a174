//! Copies directories, and damages their files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

/// The content of the files in a directory and below it, by relative path. `None` is a directory.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Image(BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Image {
    /// Reads a directory. Skips files that are deleted in the meantime.
    pub(crate) fn of(root: &Path) -> Self {
        let mut image = Self::default();
        let mut pending = vec![root.to_owned()];
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
                let path = entry.path();
                let relative = path.strip_prefix(root).expect("below the root").to_owned();
                if path.is_dir() {
                    image.0.insert(relative, None);
                    pending.push(path);
                } else if let Ok(bytes) = fs::read(path) {
                    image.0.insert(relative, Some(bytes));
                }
            }
        }
        image
    }

    /// Creates a copy of the directory.
    pub(crate) fn write(&self, root: &Path) {
        self.write_part(root, Path::new(""));
    }

    fn write_part(&self, root: &Path, part: &Path) {
        fs::create_dir_all(root).expect("created");
        for (path, bytes) in self.0.iter().filter(|(path, _)| path.starts_with(part)) {
            match bytes {
                None => fs::create_dir_all(root.join(path)).expect("created"),
                Some(bytes) => fs::write(root.join(path), bytes).expect("written"),
            }
        }
    }
}

/// A change of one file or directory.
#[derive(Debug)]
pub(crate) struct Damage {
    pub(crate) path: PathBuf,
    pub(crate) kind: Kind,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    FlippedBit {
        at: usize,
        bit: u8,
    },
    Truncated {
        len: usize,
    },
    Missing,
    /// Replaced by its version in this one of the older images.
    Older(usize),
}

impl Damage {
    /// Damages a file in `root`. `older` are earlier images of `root`.
    pub(crate) fn inflict(random: &mut Pcg64Mcg, root: &Path, older: &[Image]) -> Self {
        let image = Image::of(root);
        loop {
            let nth = random.random_range(0..image.0.len());
            let (path, bytes) = image.0.iter().nth(nth).expect("in range");
            let Some(kind) = Kind::random(random, path, bytes, older) else { continue };
            let damage = Self { path: path.clone(), kind };
            // A running store may have deleted the file.
            if damage.apply(root, older).is_ok() {
                return damage;
            }
        }
    }

    /// Returns the path that an error must name.
    pub(crate) fn named(&self, root: &Path) -> String {
        match self.kind {
            // These show as a contradiction between several files.
            Kind::Missing | Kind::Older(_) => root.display().to_string(),
            Kind::FlippedBit { .. } | Kind::Truncated { .. } => {
                root.join(&self.path).display().to_string()
            }
        }
    }

    pub(crate) fn apply(&self, root: &Path, older: &[Image]) -> std::io::Result<()> {
        let path = root.join(&self.path);
        let open = || fs::File::options().read(true).write(true).open(&path);
        let remove = || fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        match self.kind {
            Kind::FlippedBit { at, bit } => {
                let (file, mut byte) = (open()?, [0]);
                file.read_exact_at(&mut byte, at as u64)?;
                file.write_all_at(&[byte[0] ^ (1 << bit)], at as u64)
            }
            Kind::Truncated { len } => open()?.set_len(len as u64),
            Kind::Missing => remove(),
            Kind::Older(image) => remove().map(|()| older[image].write_part(root, &self.path)),
        }
    }
}

impl Kind {
    fn random(
        random: &mut Pcg64Mcg,
        path: &Path,
        bytes: &Option<Vec<u8>>,
        older: &[Image],
    ) -> Option<Self> {
        // The log ends with preallocated zeros.
        let used = bytes.as_ref().and_then(|bytes| bytes.iter().rposition(|byte| *byte != 0));
        match random.random_range(0..10) {
            0..4 => {
                // The end of a file of the store describes the rest of it.
                let from = if random.random() { 0 } else { used?.saturating_sub(256) };
                let at = random.random_range(from..=used?);
                Some(Self::FlippedBit { at, bit: random.random_range(0..8) })
            }
            4 => Some(Self::Truncated { len: random.random_range(0..=used?) }),
            5 => Some(Self::Missing),
            _ => {
                let image = random.random_range(0..older.len().max(1));
                let old = older.get(image)?.0.get(path)?;
                (old.is_none() || old != bytes).then_some(Self::Older(image))
            }
        }
    }
}
