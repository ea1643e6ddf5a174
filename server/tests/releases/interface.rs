//! Checks that the binary accepts the commands and requests of the newest release, and the configuration
//! files of all releases. `tests/releases/record-interface` describes the recorded files.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};

use kontiki_server::config::Settings;

use crate::kit::{self, web};
use crate::release::{Release, serve};

/// The setting of the first release that is accepted, but has no effect.
const IGNORED: &str = "snapshot-catchup-entries";

/// Members needed these only to reach a leader of 0.1.0.
const IGNORED_VARIABLES: [&str; 2] = ["KONTIKI_CLIENT_CERT_FILE", "KONTIKI_CLIENT_KEY_FILE"];

/// Returns the words of each line about a command that the binary runs itself.
fn commands(file: &str) -> Vec<Vec<String>> {
    let words = |line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let lines = Release::newest().lines(file).into_iter().map(words);
    lines.filter(|words| !["bench", "torture"].contains(&words[0].as_str())).collect()
}

/// Runs the binary with `--help` after these arguments, so that it only parses them. Returns
/// standard output and standard error.
fn help(args: &[String]) -> (String, String) {
    let output = kit::command().args(args).arg("--help").output().expect("the binary runs");
    (kit::text(&output.stdout), kit::text(&output.stderr))
}

#[test]
fn accepts_all_commands_and_flags() {
    let mut helps = BTreeMap::new();
    for mut words in commands("flags.txt") {
        let (last, command) = words.split_last().expect("a word");
        // To save time, only flags that the help does not show with a value are tried.
        let (shown, _) = helps.entry(command.to_vec()).or_insert_with(|| help(command));
        if last.strip_suffix('=').is_some_and(|flag| shown.contains(&format!("  {flag} <"))) {
            continue;
        }
        let last = words.last_mut().expect("a word");
        let takes_value = last.ends_with('=');
        if takes_value {
            last.push('1');
        }
        let (help, error) = help(&words);
        // Only a flag that exists can find its value invalid.
        let is_known = help.contains("Usage:") || takes_value && error.contains("invalid value");
        assert!(is_known, "kontiki {}: {error}", words.join(" "));
    }
}

#[test]
fn reads_all_environment_variables() {
    let mut helps = BTreeMap::new();
    for words in commands("variables.txt") {
        let (variable, command) = words.split_last().expect("a word");
        if IGNORED_VARIABLES.contains(&variable.as_str()) {
            continue;
        }
        let (shown, _) = helps.entry(command.to_vec()).or_insert_with(|| help(command));
        let is_read =
            ['=', ']'].iter().any(|end| shown.contains(&format!("[env: {variable}{end}")));
        assert!(is_read, "kontiki {} ignores {variable}", command.join(" "));
    }
}

#[test]
fn accepts_all_keys_of_the_configuration_file() {
    for key in Release::all().iter().flat_map(|release| release.lines("keys.txt")) {
        // No setting is a table, so the message tells a wrong value from an unknown key.
        let error = Settings::from_toml(&format!("{key} = {{ a = 1 }}")).expect_err("wrong value");
        assert!(!error.message().contains("unknown field"), "{error}");
    }
}

#[test]
fn configuration_files_keep_their_meaning() {
    for release in Release::all() {
        let mut print = kit::command();
        print.args(["serve", "--print-config", "--config-file"]).arg(release.file("settings.toml"));
        let printed = kit::run_to_end(&mut print).succeeded();
        let mut lost = release.lines("settings.toml");
        // A setting that is no longer experimental is printed under its new name.
        let is_kept = |line: &str| {
            printed.lines().any(|it| it == line || Some(it) == line.strip_prefix("experimental-"))
        };
        lost.retain(|line| !line.starts_with(IGNORED) && !is_kept(line));
        assert_eq!(lost, [""; 0], "settings of {} are not in\n{printed}", release.commit);
    }
}

#[tokio::test]
async fn serves_all_routes_and_metrics() {
    let release = Release::newest();
    let dir = tempfile::tempdir().expect("a directory");
    let node = serve(dir.path()).await;
    let port = node.serve.client_port;
    let mut changed = Vec::new();
    for line in release.lines("routes.txt") {
        let words: Vec<_> = line.split(' ').collect();
        let (route, before) = (words[..2].join(" "), words[2]);
        let now = status(port, &route, words.get(3).unwrap_or(&""));
        // A route that was not implemented may be now.
        if now != before && before != "501" {
            changed.push(format!("{line} is now {now}"));
        }
    }
    assert_eq!(changed, [""; 0], "routes of {}", release.commit);

    let (_, page) = web::get(port, "/metrics").expect("the node answers");
    let mut lost = release.lines("metrics.txt");
    lost.retain(|metric| !page.contains(&format!("# TYPE {metric}\n")));
    if !cfg!(target_os = "linux") {
        lost.retain(|metric| !metric.starts_with("process_") && !metric.starts_with("os_fd_"));
    }
    assert_eq!(lost, [""; 0], "metrics of {}", release.commit);
}

/// Sends a request, and returns the status without waiting for the end of a stream.
fn status(port: u16, route: &str, body: &str) -> String {
    let mut connection = web::connect(port).expect("the node listens");
    let len = body.len();
    let request = format!("{route} HTTP/1.1\r\nhost: test\r\ncontent-length: {len}\r\n\r\n{body}");
    connection.write_all(request.as_bytes()).expect("sent");
    let mut line = String::new();
    BufReader::new(connection).read_line(&mut line).expect("the node answers");
    line.split(' ').nth(1).unwrap_or_default().to_owned()
}
