//! The commands and the limits of the program.

use std::fs;

use kontiki_harness::{command, run_to_end, web};

use crate::{PROGRAM, Server};

fn post(server: &Server, path: &str, headers: &str, body: &str) -> (u16, String) {
    let head = format!("POST {path} HTTP/1.1\r\n{headers}\r\nconnection: close");
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    web::exchange(server.port, &request).expect("an answer")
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
        assert_eq!(post(&server, "/api/film", headers, "; 1 end").0, status, "{headers}");
    }
}

#[test]
fn files_are_checked_and_only_the_newest_are_kept() {
    let server = Server::start(&[]);
    let post = |path, body: &str| post(&server, path, "host: localhost", body);
    let record = |node: u64| format!("{{\"node\":{node},\"run\":1,\"at\":0,\"what\":\"stop\"}}");
    let saved = |actions: &str, records: Vec<String>| {
        let records = records.join(",");
        format!(r#"{{"title":"","actions":[{actions}],"commands":[],"records":[{records}]}}"#)
    };
    for (file, reason) in [
        ("<html>".into(), "neither a saved failure nor a trace"),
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
    let files =
        fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/page")).expect("a directory");
    let bytes: u64 = files.flatten().flat_map(|file| file.metadata()).map(|it| it.len()).sum();
    assert!((1..300_000).contains(&bytes), "{bytes}");
}
