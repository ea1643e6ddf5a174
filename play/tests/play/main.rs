//! Tests of the program: its commands, its limits, and its page in a browser.

mod browser;
mod program;

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Stdio;

use kontiki_driver::App;
use kontiki_driver::sessions::Context;
use kontiki_harness::{Process, command};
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
    let (_, path) = report.split_once("cargo run -p kontiki-play -- open ").expect("a command");
    path.trim_matches('"').into()
}
