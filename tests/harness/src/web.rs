//! Requests over HTTP/1.1.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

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

/// Sends a raw request to a node, and returns the status and the body of the answer.
pub fn exchange(port: u16, request: &str) -> io::Result<(u16, String)> {
    let mut connection = connect(port)?;
    connection.write_all(request.as_bytes())?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, answer.clone());
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(invalid)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok((status.ok_or_else(invalid)?, body.to_owned()))
}
