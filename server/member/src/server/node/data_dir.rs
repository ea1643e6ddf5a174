//! The layout of the data directory, and its checks before a node starts.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kontiki::kontiki_storage::{self, Disk, RealDisk, Wal};
use kontiki::{NodeId, StartError, StartErrorKind};

use crate::backup::Continuation;
use crate::config::{ConfigError, ServeConfig};
use crate::server::ServeError;
use crate::store::StoreReader;

/// Creates the data directory with access for this user only. An existing one keeps its mode, as in
/// etcd, because the access of others may be intended.
pub(crate) fn create(config: &ServeConfig) -> Result<(), ServeError> {
    let path = config.data_dir.display().to_string();
    make(&config.data_dir).map_err(|error| ServeError::DataDir { path, error })
}

fn make(path: &Path) -> io::Result<()> {
    RealDisk.create_dir(path)?;
    let mode = path.metadata()?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        tracing::warn!(path = %path.display(), mode = format!("{mode:o}"), "other users can access \
            the data directory; to prevent that: chmod 700");
    }
    Ok(())
}

/// Checks that a node without a log is configured to create a cluster or to join one, and that its
/// certificates can be loaded.
///
/// # Errors
/// Fails if the settings are inconsistent, if a certificate or the data directory cannot be read,
/// or if it contains the data of etcd.
pub fn check_initial(config: &ServeConfig) -> Result<(), ServeError> {
    if let Some(tls) = &config.peer_tls {
        tls.check().map_err(|error| ConfigError::Tls(error.to_string()))?;
    }
    if !has_log(config)? {
        if config.data_dir.join("member").is_dir() {
            return Err(ServeError::EtcdData { dir: config.data_dir.display().to_string() });
        }
        config.initial_id()?;
    }
    Ok(())
}

pub fn has_log(config: &ServeConfig) -> Result<bool, ServeError> {
    Wal::exists(&log_dir(config), &kontiki_storage::Options::default())
        .map_err(|error| StartError::new(StartErrorKind::Storage, error.to_string()).into())
}

/// Detects a lost log: the log is always created before the store.
pub(crate) fn check_log(config: &ServeConfig) -> Result<(), ServeError> {
    let store = store_dir(config);
    if !has_log(config)? && (store.exists() || rebuild_marker(&store).exists()) {
        let (store, log) = (store.display().to_string(), log_dir(config).display().to_string());
        return Err(ServeError::LogLost { store, log });
    }
    Ok(())
}

/// Checks that the data directory belongs to the configured node name. The node takes its id from
/// the log, so a wrong directory would make it act as another member.
pub(super) fn check_name(
    config: &ServeConfig,
    id: NodeId,
    reader: &StoreReader,
) -> Result<(), ServeError> {
    let members = reader.members();
    match members.get(&id.get()).filter(|member| member.name != config.name) {
        None => Ok(()),
        Some(other) => Err(ServeError::OtherName {
            dir: config.data_dir.display().to_string(),
            found: other.name.clone(),
            name: config.name.clone(),
        }),
    }
}

/// Returns the note of the restore that has created the directory, if there is one.
pub(crate) fn restore(config: &ServeConfig) -> Result<Option<Continuation>, ServeError> {
    let path = config.data_dir.display().to_string();
    Continuation::read(&config.data_dir).map_err(|error| ServeError::DataDir { path, error })
}

pub(crate) fn log_dir(config: &ServeConfig) -> PathBuf {
    config.data_dir.join("raft")
}

pub(super) fn store_dir(config: &ServeConfig) -> PathBuf {
    config.data_dir.join("store")
}

/// Returns the file that exists while the store in `path` is being rebuilt.
pub(super) fn rebuild_marker(path: &Path) -> PathBuf {
    path.with_extension("rebuilding")
}

/// Returns the file that exists while the store in `path` is [suspect](super::corruption).
pub(super) fn suspect_marker(path: &Path) -> PathBuf {
    path.with_extension("suspect")
}
