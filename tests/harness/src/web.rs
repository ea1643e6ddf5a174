//! Requests over HTTP/1.1.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::DEADLINE;

/// Longer than the request timeout of a node.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// Requests a page of a local node, and returns its status code and body.
pub fn get(port: u16, path: &str) -> io::Result<(u16, String)> {
    exchange(port, &format!("GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n"))
}

/// Sends a JSON request to a local node, and returns the status code and body of the response.
pub fn post(port: u16, path: &str, body: &str) -> io::Result<(u16, String)> {
    exchange(port, &request(path, body, "close"))
}

/// Encodes a JSON request.
pub fn request(path: &str, body: &str, connection: &str) -> String {
    let len = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nhost: test\r\nconnection: {connection}\r\n\
         content-length: {len}\r\n\r\n{body}"
    )
}

/// Connects to a local node. Reads time out.
pub fn connect(port: u16) -> io::Result<TcpStream> {
    let connection = TcpStream::connect(("127.0.0.1", port))?;
    connection.set_read_timeout(Some(ANSWER_MAX))?;
    Ok(connection)
}

/// Sends a raw request. Reads wait up to [`DEADLINE`], because a busy machine may take long to answer.
fn send(port: u16, request: &str) -> io::Result<TcpStream> {
    let mut connection = connect(port)?;
    connection.set_read_timeout(Some(DEADLINE))?;
    connection.write_all(request.as_bytes())?;
    Ok(connection)
}

/// Sends a raw request to a node, and returns the status and the body of the answer.
pub fn exchange(port: u16, request: &str) -> io::Result<(u16, String)> {
    let answer = io::read_to_string(send(port, request)?)?;
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, answer.clone());
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(invalid)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok((status.ok_or_else(invalid)?, body.to_owned()))
}

/// Like [`exchange`], for a server that keeps the connection open and states the length of the body.
pub(crate) fn exchange_sized(port: u16, request: &str) -> io::Result<(u16, String)> {
    let mut answer = BufReader::new(send(port, request)?);
    let head =
        answer.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head: Vec<String> = head.collect::<io::Result<_>>()?;
    let status = head.first().and_then(|line| line.split(' ').nth(1)?.parse().ok());
    let len = head.iter().find_map(|line| {
        line.to_ascii_lowercase().strip_prefix("content-length:")?.trim().parse().ok()
    });
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, head.join("\n"));
    let (status, len) = status.zip(len).ok_or_else(invalid)?;
    Ok((status, io::read_to_string(answer.take(len))?))
}
