//! Small files that the programs of the search keep on their simulated disks.

use std::io::{self, ErrorKind};
use std::path::Path;

use kontiki_storage::{Access, Disk};

/// Replaces a file atomically and durably.
pub(super) fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let draft = path.with_extension("new");
    disk.create_dir(dir_of(path))?;
    let file = disk.create(&draft)?;
    if file.write_at(bytes, 0)? < bytes.len() {
        return Err(ErrorKind::StorageFull.into());
    }
    file.sync_data()?;
    disk.rename(&draft, path)?;
    disk.sync_dir(dir_of(path))
}

/// Returns the contents of a file, if it exists. They are durable, even if their writer was killed.
pub(super) fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path, Access::Read) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    disk.sync_dir(dir_of(path))?;
    let mut bytes = vec![0; file.len()? as usize];
    if file.read_at(&mut bytes, 0)? < bytes.len() {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(bytes))
}

fn dir_of(path: &Path) -> &Path {
    path.parent().expect("the path is absolute")
}
