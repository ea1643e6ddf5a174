//! Tests of the program: its commands, its limits, and its page in a browser.

mod browser;

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;

use kontiki_driver::App;
use kontiki_driver::sessions::Context;
use kontiki_harness::{Process, command, run_to_end, web};
use kontiki_testkit::simulation::Simulation;

const PROGRAM: &str = env!("CARGO_BIN_EXE_kontiki-play");
/// A command that would change the page if it were taken for markup.
const MARKUP: &str = "<!--<script><b>";

struct Server {
    /// The address that the program has printed.
    url: String,
    port: u16,
    _process: Process,
}

impl Server {
    fn start(arguments: &[&str]) -> Self {
        let mut program = command(PROGRAM);
        let mut process =
            Process::spawn(program.arg("--port=0").args(arguments).stdout(Stdio::piped()));
        let line = BufReader::new(process.child.stdout.take().expect("a pipe")).lines().next();
        let url = line.expect("a line").expect("text").replace("serving ", "");
        let port =
            url.strip_prefix("http://127.0.0.1:").and_then(|it| it.split('/').next()?.parse().ok());
        Self { port: port.expect("a port on localhost"), url, _process: process }
    }

    fn ask(&self, method_and_path: &str, headers: &str, body: &str) -> (u16, String) {
        let head = format!("{method_and_path} HTTP/1.1\r\n{headers}\r\nconnection: close");
        let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        web::exchange(self.port, &request).expect("an answer")
    }
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Guests(Vec<String>);

impl App for Guests {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: &Context, name: String) {
        self.0.push(name);
    }
}

/// Lets the test kit find a failure, and returns the file that its report tells the user to open.
fn saved_failure() -> PathBuf {
    let report = std::panic::catch_unwind(|| {
        let service = Simulation::new(Guests::default);
        let mut group = service.invariant(|it| assert!(it.0.len() < 2, "{MARKUP} is full")).start();
        group.isolate(3);
        group.execute(1, MARKUP.into());
        group.pause(3);
        group.execute(1, "anna".into());
    });
    let report = report.expect_err("a failure").downcast::<String>().expect("a text");
    let (_, path) = report.split_once("kontiki-play open ").expect("a command");
    path.trim_matches('"').into()
}

#[test]
fn the_documentation_has_the_table_of_the_comparison() {
    let table = run_to_end(command(PROGRAM).arg("compare")).succeeded();
    assert_eq!(table.lines().count(), 20);
    assert!(include_str!("../../../docs/learn/play.md").contains(&table), "{table}");
}

#[test]
fn only_the_own_page_gets_answers() {
    let server = Server::start(&[]);
    for (headers, status) in [
        ("host: localhost:1\r\norigin: http://localhost:1", 200),
        ("host: 127.0.0.1", 200),
        ("host: localhost.example", 403),
        ("host: localhost:1\r\norigin: http://localhost:2", 403),
        ("host: localhost\r\nsec-fetch-site: cross-site", 403),
    ] {
        assert_eq!(server.ask("POST /api/film", headers, "; 1 end").0, status, "{headers}");
    }
}

#[test]
fn files_are_checked_and_only_the_newest_are_kept() {
    let server = Server::start(&[]);
    let post = |path, body: &str| server.ask(&format!("POST {path}"), "host: localhost", body);
    let record = |node: u64| format!("{{\"node\":{node},\"run\":1,\"at\":0,\"what\":\"stop\"}}");
    let saved = |actions: &str, records: Vec<String>| {
        let records = records.join(",");
        format!(r#"{{"title":"","actions":[{actions}],"commands":[],"records":[{records}]}}"#)
    };
    for (file, reason) in [
        ("<html>".into(), "a search on hosts saves none"),
        (format!("{0}\n?\n{0}\n", record(1)), "line 2 is not a trace record"),
        (saved("", Vec::new()), "has no records"),
        (saved(r#"[0,"dance"]"#, vec![record(1)]), "invalid fault"),
        (saved(&vec![r#"[0,"heal"]"#; 20_001].join(","), vec![record(1)]), "or 20000 faults"),
        (saved("", (1..=17).map(record).collect()), "over 16 nodes"),
    ] {
        let (status, text) = post("/api/files", &file);
        assert!(status == 400 && text.contains(reason), "{status} {text}");
    }
    for number in 1..=5 {
        assert_eq!(post("/api/files", &record(1)), (200, number.to_string()));
    }
    assert_eq!(post("/api/film", "1"), (400, "file 1 is not open; open it again".into()));
    assert_eq!(post("/api/film", "2").0, 200);

    let large = tempfile::NamedTempFile::new().expect("a file");
    large.as_file().set_len((64 << 20) + 1).expect("a sparse file");
    run_to_end(command(PROGRAM).arg("open").arg(large.path())).failed(1, "larger than 64 MiB");
}

#[test]
fn the_page_is_under_300_kb() {
    let server = Server::start(&[]);
    let mut bytes = 0;
    for file in std::fs::read_dir("src/page").expect("a directory").flatten() {
        let request = format!("GET /{}", file.file_name().display());
        let (status, text) = server.ask(&request, "host: localhost", "");
        assert_eq!(status, 200, "{request}");
        bytes += text.len();
    }
    assert!((1..300_000).contains(&bytes), "{bytes}");
}
