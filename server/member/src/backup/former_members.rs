//! The file in a restored directory that lists the members of the backup's cluster. Each line has the peer
//! URLs of one member.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use crate::config::{HttpUrl, UrlList};
use crate::proto::kontiki::SetMember;

pub(crate) const FILE: &str = "former-members";

/// Writes the file, if there were several members. The caller syncs the directory.
pub(super) fn write(dir: &Path, members: &[SetMember]) -> io::Result<()> {
    if members.len() < 2 {
        return Ok(());
    }
    let mut file = File::create(dir.join(FILE))?;
    for member in members {
        writeln!(file, "{}", member.peer_urls.join(","))?;
    }
    file.sync_all()
}

/// Returns the URLs of each member, or no members if the file is missing.
pub(crate) fn read(dir: &Path) -> io::Result<Vec<Vec<HttpUrl>>> {
    let parse = |line: &str| line.parse().map(|UrlList(urls)| urls).map_err(io::Error::other);
    match fs::read_to_string(dir.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        text => text?.split_whitespace().map(parse).collect(),
    }
}
