//! A node whose log nobody reads.

use std::io::{BufRead, BufReader};

use kontiki_harness::Process;
use rustix::process::Signal;

use crate::kit::{Client, command, until, web};
use crate::refusals::single_node;

#[tokio::test]
#[ignore = "slow: fills the buffer of the log messages"]
async fn a_blocked_log_stops_neither_writes_nor_the_shutdown_and_lost_lines_are_counted() {
    let dir = tempfile::tempdir().expect("a directory");
    let serve = single_node(&dir, "node");
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let mut command = command();
    command.args(serve.args()).arg("--log-level=trace,h2=trace").stderr(writer);
    let mut node = Process::spawn(&mut command);
    let mut client = Client::new(serve.client_port);
    let mut write_until_lines_are_lost = async |before: u64| {
        let lost = async || {
            for _ in 0..20 {
                client.put_with_retry("key", "value").await;
            }
            let page = web::get(serve.client_port, "/metrics").expect("a page").1;
            let lost =
                page.lines().find_map(|line| line.strip_prefix("kontiki_log_lines_lost_total "));
            lost.expect("the metric").parse().ok().filter(|lost| *lost > before)
        };
        until("lines are lost", lost).await
    };
    let lost = write_until_lines_are_lost(0).await;

    let mut lines = BufReader::new(reader).lines().map(|line| line.expect("text"));
    assert!(lines.any(|line| line.contains("log lines were lost")));
    write_until_lines_are_lost(lost).await;
    node.signal(Signal::TERM);
    assert_eq!(node.wait().expect("it ends").code(), Some(0));
}

#[cfg(target_os = "linux")]
fn full_pipe() -> (std::io::PipeReader, std::io::PipeWriter) {
    use std::io::Write;

    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    rustix::io::ioctl_fionbio(&writer, true).expect("set");
    while writer.write(&[0; 4096]).is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false).expect("set");
    (reader, writer)
}

#[cfg(target_os = "linux")] // For `kontiki lock`.
#[tokio::test]
async fn a_log_that_is_blocked_from_the_start_delays_neither_the_start_nor_a_failure() {
    let dir = tempfile::tempdir().expect("a directory");
    let serve = single_node(&dir, "node");
    let (_reader, writer) = full_pipe();
    let spawn = |args: &[String]| {
        Process::spawn(command().args(args).stderr(writer.try_clone().expect("a pipe")))
    };
    let _node = spawn(&[&serve.args()[..], &["--audit-log=stderr".into()]].concat());
    let failing = [&["lock", "e", "--", "./none"][..], &["serve", "--config-file=none"]];
    let failing =
        failing.map(|args| spawn(&args.iter().map(ToString::to_string).collect::<Vec<_>>()));
    Client::new(serve.client_port).put_with_retry("key", "value").await;
    assert_eq!(
        failing.map(|mut process| process.wait().expect("it ends").code()),
        [Some(127), Some(2)]
    );
}
