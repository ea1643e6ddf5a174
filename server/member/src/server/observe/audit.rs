//! The audit log: a line of JSON for each request, with its client, its keys and its result.
//!
//! ```text
//!   call layer ── begin ─▶ Entry, an extension of the request ── end ─▶ line ─▶ AuditFile
//!                            ▲
//!   Api::caller ─────────────┘ the user, and the request without values and passwords
//! ```
//! A service can ask for its caller only with a request that is [`Audited`], so no method is
//! forgotten. Requests that the server makes of its own services have no entry: only those of
//! clients are logged.

mod file;
mod requests;

use std::borrow::Cow;
use std::sync::Arc;

use http::Request;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use tonic::{Code, Status};

use super::metrics::code_name;
use crate::server::net::client::Peer;
use crate::server::net::limits::AUDIT_TEXT_MAX;
use crate::store::Caller;

pub(crate) use file::AuditFile;
use file::{Lines, now};
pub(crate) use requests::Audited;

/// The audit log of a node. Clones share it.
#[derive(Clone)]
pub(crate) struct AuditLog {
    lines: Lines,
    has_reads: bool,
}

/// A line of the log. Missing fields are left out.
#[derive(Default, Serialize)]
struct Record<'a> {
    time: &'a str,
    /// Missing for a Unix socket.
    #[serde(skip_serializing_if = "Option::is_none")]
    client: Option<String>,
    /// The common name in the certificate of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<&'a str>,
    /// Missing for a refusal before the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    method: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request: Option<&'a Value>,
    code: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Cow<'a, str>>,
}

impl AuditLog {
    /// Adds an entry to a request.
    pub(crate) fn begin<T>(&self, request: &mut Request<T>) -> AuditedCall {
        let entry = Arc::new(Entry {
            log: self.clone(),
            peer: request.extensions().get().cloned().unwrap_or_default(),
            uri: request.uri().clone(),
            request: Mutex::default(),
        });
        request.extensions_mut().insert(Arc::clone(&entry));
        AuditedCall(Some(entry))
    }

    /// Logs the refusal of a connection or of a request that is no call yet.
    pub(crate) fn refuse(&self, peer: &Peer, code: Code, error: &str) {
        let code = code_name(code);
        self.write(peer, Record { code, error: Some(shorten(error)), ..Record::default() });
    }

    fn write(&self, peer: &Peer, record: Record<'_>) {
        let client = peer.address.map(|address| address.to_string());
        let record =
            Record { time: &now(), client, certificate: peer.certificate.as_deref(), ..record };
        // Ignore the error: a record has only text, which can always be encoded.
        let Ok(line) = serde_json::to_vec(&record) else { return };
        if record.user.is_none() && record.code != code_name(Code::Ok) {
            self.lines.send_of_stranger(line);
        } else {
            self.lines.send(line);
        }
    }
}

/// The log entry of a call or of a stream.
pub(crate) struct Entry {
    log: AuditLog,
    peer: Peer,
    uri: http::Uri,
    /// The request since the last line. Calls that fail early have none.
    request: Mutex<Option<KnownRequest>>,
}

/// A request whose caller was asked for.
struct KnownRequest {
    /// `None` without valid credentials.
    user: Option<Arc<str>>,
    is_read: bool,
    shown: Option<Value>,
}

impl Entry {
    /// Adds the request and its caller, who is `None` if the credentials are invalid.
    pub(crate) fn identify(&self, caller: Option<&Caller>, request: &impl Audited) {
        let user = match caller {
            Some(Caller::User(user)) => Some(Arc::clone(&user.name)),
            Some(Caller::Anonymous | Caller::Node) | None => None,
        };
        let known = KnownRequest { user, is_read: request.is_read(), shown: request.show() };
        *self.request.lock() = Some(known);
    }

    /// Logs the request with its result. A stream can have several requests.
    pub(crate) fn end(&self, status: &Status) {
        let mut known = self.request.lock().take();
        let is_wanted = known.as_ref().is_some_and(|it| !it.is_read || self.log.has_reads);
        if !is_wanted && !is_refusal(status.code()) {
            return;
        }
        if let Some(shown) = known.as_mut().and_then(|it| it.shown.as_mut())
            && status.code() != Code::Ok
            && let Cow::Owned(short) = shorten(&shown.to_string())
        {
            *shown = short.into();
        }
        let record = Record {
            user: known.as_ref().and_then(|it| it.user.as_deref()),
            method: Some(self.uri.path().trim_start_matches('/')),
            request: known.as_ref().and_then(|it| it.shown.as_ref()),
            code: code_name(status.code()),
            error: Some(shorten(status.message())).filter(|message| !message.is_empty()),
            ..Record::default()
        };
        self.log.write(&self.peer, record);
    }
}

/// Returns true for the codes with which etcd rejects credentials, permissions and malformed
/// requests.
fn is_refusal(code: Code) -> bool {
    matches!(code, Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated)
}

/// Returns at most [`AUDIT_TEXT_MAX`] bytes of a text, and the number of the others.
fn shorten(text: &str) -> Cow<'_, str> {
    let end = text.floor_char_boundary(AUDIT_TEXT_MAX);
    if end == text.len() {
        return text.into();
    }
    format!("{}… ({} bytes left out)", &text[..end], text.len() - end).into()
}

/// A call in progress. If it is dropped before its end, the result is unknown.
pub(crate) struct AuditedCall(Option<Arc<Entry>>);

impl AuditedCall {
    /// Logs the status of the call. Later calls of this method have no effect.
    pub(crate) fn end(&mut self, status: &Status) {
        if let Some(entry) = self.0.take() {
            entry.end(status);
        }
    }
}

impl Drop for AuditedCall {
    fn drop(&mut self) {
        self.end(&Status::cancelled("the client did not wait for the result"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{AuditConfig, LogOutput};
    use crate::proto::etcdserverpb::PutRequest;

    #[test]
    fn failed_requests_are_shortened_and_executed_ones_are_complete() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log");
        let config = AuditConfig { output: LogOutput::File(path.clone()), has_reads: false };
        let file = AuditFile::open(&config).expect("opened");
        let put = PutRequest { key: vec![0xff; 100_000].into(), ..PutRequest::default() };
        for status in [Status::invalid_argument("é".repeat(100_000)), Status::ok("")] {
            let mut request = Request::new(());
            let mut call = file.log().begin(&mut request);
            let entry: &Arc<Entry> = request.extensions().get().expect("an entry");
            entry.identify(None, &put);
            call.end(&status);
        }
        file.log().refuse(&Peer::default(), Code::PermissionDenied, &"o".repeat(100_000));
        drop(file);
        let log = std::fs::read_to_string(&path).expect("a log");
        let [refused, executed, page] = log.lines().collect::<Vec<_>>()[..] else {
            panic!("{} lines", log.lines().count())
        };
        assert!(refused.len() < 4 * AUDIT_TEXT_MAX && page.len() < 2 * AUDIT_TEXT_MAX);
        let refused: Value = serde_json::from_str(refused).expect("a line of JSON");
        let request = refused["request"].as_str().expect("a shortened request");
        assert!(request.starts_with(r#"{"key":"\\xff\\xff"#), "{request}");
        assert!(request.ends_with("… (495914 bytes left out)"), "{request}");
        let executed: Value = serde_json::from_str(executed).expect("a line of JSON");
        assert_eq!(executed["request"]["key"].as_str().map(str::len), Some(400_000));
    }
}
