//! Keeps a stray blank or carriage return in a setting from creating a second, empty data directory.

use std::ffi::OsStr;
use std::path::Path;

use super::Failure;
use super::failure::print_warning;
use crate::config::{ETCD_PREFIX, default_data_dir, etcd_variable};

/// Fails if a directory would be created from a name that begins or ends with white space. The default
/// directory is named after the node.
pub(super) fn check(data_dir: Option<&Path>, name: Option<&str>) -> Result<(), Failure> {
    let (setting, value, dir) = match (data_dir, name) {
        (Some(path), _) => {
            let mut dirs = path.ancestors();
            let Some(dir) = dirs.find(|dir| dir.file_name().is_some_and(is_padded)) else {
                return Ok(());
            };
            ("data-dir", path.as_os_str(), dir.to_owned())
        }
        (None, Some(name)) if is_padded(name.as_ref()) => {
            ("name", name.as_ref(), default_data_dir(name))
        }
        (None, _) => return Ok(()),
    };
    let problem = format!("{}={value:?} has white space around a name", source(setting, value));
    if dir.exists() {
        print_warning(format!("{problem}; using {dir:?}, because it exists"));
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{problem}, so it would create a new data directory; remove the white space, or create {dir:?} if it is intended"
    )))
}

fn is_padded(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    name.trim() != name
}

/// Returns the variable that has this value, or else the name of the setting.
fn source(setting: &str, value: &OsStr) -> String {
    let of_etcd = etcd_variable(setting);
    let mut variables = [of_etcd.replace(ETCD_PREFIX, "KONTIKI_"), of_etcd].into_iter();
    let found = variables.find(|variable| std::env::var_os(variable).as_deref() == Some(value));
    found.unwrap_or_else(|| setting.to_owned())
}
