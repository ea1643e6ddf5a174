//! Keeps a setting that no shell has processed from creating a second, empty data directory. Docker's
//! `--env-file`, systemd and Kubernetes each pass on some syntax that a shell would remove or expand.

use std::ffi::OsStr;
use std::path::Path;

use super::Failure;
use super::failure::print_warning;
use crate::config::{ETCD_PREFIX, default_data_dir, etcd_variable};

/// Syntax in the name of a file, and the advice for it.
struct Syntax {
    name: &'static str,
    advice: &'static str,
}

/// Fails if a directory would be created from a name with such syntax. The default directory is named
/// after the node.
pub(super) fn check(data_dir: Option<&Path>, name: Option<&str>) -> Result<(), Failure> {
    let (setting, value, found) = match (data_dir, name) {
        (Some(path), _) => {
            let found = path.ancestors().find_map(|dir| Some((dir.to_owned(), syntax_in(dir)?)));
            ("data-dir", path.as_os_str(), found)
        }
        (None, Some(name)) => {
            let syntax = syntax_in_name(name);
            ("name", name.as_ref(), syntax.map(|syntax| (default_data_dir(name), syntax)))
        }
        (None, None) => return Ok(()),
    };
    let Some((dir, Syntax { name, advice })) = found else { return Ok(()) };
    let problem = format!("{}={value:?} has {name}", source(setting, value));
    if dir.exists() {
        print_warning(format!("{problem}; using {dir:?}, because it exists"));
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{problem}, so it would create a new data directory; {advice}, or create {dir:?} if it is intended"
    )))
}

/// Returns the syntax in the last name of a path.
fn syntax_in(path: &Path) -> Option<Syntax> {
    let name = path.file_name()?.to_string_lossy();
    if name.starts_with('~') && path.parent() == Some(Path::new("")) {
        return Some(Syntax { name: "a ~ that was not expanded", advice: "write the full path" });
    }
    syntax_in_name(&name)
}

fn syntax_in_name(text: &str) -> Option<Syntax> {
    const QUOTES: [char; 3] = ['"', '\'', '`'];
    let begins_variable = |next: char| next.is_ascii_alphabetic() || "{(_".contains(next);
    let (name, advice) = if text.trim() != text {
        ("white space around a name", "remove the white space")
    } else if text.split_whitespace().skip(1).any(|word| word.starts_with(['#', ';'])) {
        ("a comment", "move the comment to a line of its own")
    } else if text.starts_with(QUOTES) || text.ends_with(QUOTES) {
        ("quotes", "remove the quotes")
    } else if text.split('$').skip(1).any(|rest| rest.starts_with(begins_variable)) {
        ("a variable that was not expanded", "write its value")
    } else {
        return None;
    };
    Some(Syntax { name, advice })
}

/// Returns the variable that has this value, or else the name of the setting.
fn source(setting: &str, value: &OsStr) -> String {
    let of_etcd = etcd_variable(setting);
    let mut variables = [of_etcd.replace(ETCD_PREFIX, "KONTIKI_"), of_etcd].into_iter();
    let found = variables.find(|variable| std::env::var_os(variable).as_deref() == Some(value));
    found.unwrap_or_else(|| setting.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_syntax_of_a_shell_is_refused() {
        for value in [
            "\"/absent/etcd\"",
            "'absent'",
            "/absent/etcd # the data",
            "/absent/etcd\t#see /etc/notes",
            "${STATE}/etcd",
            "/absent/$HOSTNAME",
            "/absent/etcd-$(POD_NAME)",
            "~/etcd",
            "~etcd",
        ] {
            assert!(check(Some(Path::new(value)), None).is_err(), "{value}");
        }
        assert!(check(None, Some("\"n1\"")).is_err());
        assert!(check(Some(Path::new("absent")), Some("\"n1\"")).is_ok());
        for value in ["/absent/anna's data", "absent#1", "/absent/~old", "ABSENT~1", "absent$"] {
            assert!(check(Some(Path::new(value)), None).is_ok(), "{value}");
        }
        let dir = tempfile::tempdir().expect("a directory");
        let existing = dir.path().join("${STATE}");
        std::fs::create_dir(&existing).expect("created");
        assert!(check(Some(&existing.join("etcd")), None).is_ok());
    }
}
