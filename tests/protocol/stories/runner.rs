//! Runs a story and compares its output.
//!
//! A story consists of comments (`#`), commands, and the exact output of each command (`>`). With
//! `KONTIKI_BLESS=1`, the tests write the actual output to the source files instead of comparing
//! it.

use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::sync::Mutex;

use crate::interpreter::Interpreter;

/// Defines a test that runs a story.
#[macro_export]
macro_rules! story {
    ($(#[$attribute:meta])* $name:ident, $text:literal) => {
        $(#[$attribute])*
        #[test]
        fn $name() {
            $crate::runner::check(file!(), $text);
        }
    };
}

/// Serializes the updates of source files.
static FILES: Mutex<()> = Mutex::new(());

/// Runs the story `text` and fails if the output differs. `file` is relative to the workspace.
pub fn check(file: &str, text: &str) {
    let actual = run(text);
    if actual == text {
        return;
    }
    if std::env::var_os("KONTIKI_BLESS").is_some() {
        let _files = FILES.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
        let source = fs::read_to_string(&path).expect("cannot read the source file");
        assert_eq!(source.matches(text).count(), 1, "the story must occur once in {file}");
        fs::write(path, source.replace(text, &actual)).expect("cannot write the source file");
        return;
    }
    panic!(
        "the output differs (- expected, + actual):\n{}\n\
         If it is correct, update the stories with\n  \
         KONTIKI_BLESS=1 cargo test -p kontiki-protocol-tests NAME",
        difference(text, &actual)
    );
}

/// Runs the commands of a story. Returns the story with the actual output.
fn run(text: &str) -> String {
    let mut interpreter = Interpreter::default();
    let mut actual = String::new();
    for line in text.split_inclusive('\n') {
        let command = line.trim();
        if command.starts_with('>') {
            continue; // The expected output is replaced by the actual one.
        }
        actual.push_str(line);
        if command.is_empty() || command.starts_with('#') {
            continue;
        }
        let indent = &line[..line.len() - line.trim_start().len()];
        println!("{command}"); // Shows the command that panicked.
        for output in interpreter.run(command) {
            println!("> {output}");
            writeln!(actual, "{indent}> {output}").expect("writing to a string succeeds");
        }
    }
    actual
}

/// Returns a line diff, based on the longest common subsequence.
fn difference(expected: &str, actual: &str) -> String {
    let (old, new): (Vec<_>, Vec<_>) = (expected.lines().collect(), actual.lines().collect());
    let mut common = vec![vec![0_usize; new.len() + 1]; old.len() + 1];
    for i in (0..old.len()).rev() {
        for j in (0..new.len()).rev() {
            common[i][j] = if old[i] == new[j] {
                common[i + 1][j + 1] + 1
            } else {
                common[i + 1][j].max(common[i][j + 1])
            };
        }
    }
    let (mut i, mut j, mut text) = (0, 0, String::new());
    while i < old.len() || j < new.len() {
        let (sign, line) = if i < old.len() && j < new.len() && old[i] == new[j] {
            (i, j) = (i + 1, j + 1);
            (' ', old[i - 1])
        } else if j == new.len() || (i < old.len() && common[i + 1][j] >= common[i][j + 1]) {
            i += 1;
            ('-', old[i - 1])
        } else {
            j += 1;
            ('+', new[j - 1])
        };
        writeln!(text, "{sign} {}", line.trim_start()).expect("writing to a string succeeds");
    }
    text
}
