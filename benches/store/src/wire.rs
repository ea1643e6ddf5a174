//! A minimal client for unary gRPC calls over HTTP/2.
//!
//! A generated client costs several times as much per request: it decodes responses, and its
//! channels pass every request through a queue. Here a request is an encoded frame, and of the
//! response only the status and the presence of a key are read.

use std::fmt;
use std::future::poll_fn;

use bytes::{Buf, Bytes};
use h2::client::SendRequest;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE, USER_AGENT};
use http::{Method, Request, Uri, Version};
use kontiki_client::{ClientUrl, Options};

/// Large enough that no response has to wait for a window update.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// A failed call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CallError {
    /// The connection failed.
    Connection(String),
    /// The server returned an error status.
    Status { code: u32, message: String },
}

impl CallError {
    /// Returns the name under which the error is counted.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Connection(_) => "connection".to_owned(),
            Self::Status { code, .. } => {
                format!("{:?}", tonic::Code::from_i32(i32::try_from(*code).unwrap_or(2)))
            }
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connection(reason) => f.write_str(reason),
            Self::Status { message, .. } => f.write_str(message),
        }
    }
}

impl From<h2::Error> for CallError {
    fn from(error: h2::Error) -> Self {
        Self::Connection(error.to_string())
    }
}

/// The relevant part of a successful response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    /// The range found a key.
    pub(super) has_keys: bool,
}

/// The measured calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rpc {
    Put,
    Range,
    Txn,
}

/// The way to connect: TLS settings, and the token of the user.
#[derive(Clone, Debug, Default)]
pub(super) struct Access {
    pub(super) options: Options,
    pub(super) token: Option<String>,
}

/// A connection shared by many clients. Clones are cheap.
#[derive(Clone)]
pub(super) struct Connection {
    sender: SendRequest<Bytes>,
    put: Request<()>,
    range: Request<()>,
    txn: Request<()>,
}

impl Connection {
    /// Connects, and drives the connection in a background task until the last clone is dropped.
    pub(super) async fn open(endpoint: &ClientUrl, access: &Access) -> Result<Self, CallError> {
        let refused = |error: std::io::Error| CallError::Connection(error.to_string());
        let socket = access.options.open(endpoint).await.map_err(refused)?;
        let (sender, connection) = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .enable_push(false)
            .handshake(socket)
            .await?;
        // Ignore the error: all calls on this connection report it.
        tokio::spawn(async move { connection.await.ok() });
        Ok(Self {
            sender,
            put: request(access, "/etcdserverpb.KV/Put")?,
            range: request(access, "/etcdserverpb.KV/Range")?,
            txn: request(access, "/etcdserverpb.KV/Txn")?,
        })
    }

    /// Sends one frame, and waits for the complete response.
    pub(super) async fn call(&mut self, rpc: Rpc, frame: Bytes) -> Result<Answer, CallError> {
        let request = match rpc {
            Rpc::Put => self.put.clone(),
            Rpc::Range => self.range.clone(),
            Rpc::Txn => self.txn.clone(),
        };
        poll_fn(|context| self.sender.poll_ready(context)).await?;
        let (response, mut body) = self.sender.send_request(request, false)?;
        body.send_data(frame, true)?;

        let (head, mut body) = response.await?.into_parts();
        if head.status != http::StatusCode::OK {
            return Err(CallError::Connection(format!("HTTP status {}", head.status)));
        }
        let mut has_keys = false;
        let mut is_first = true;
        while let Some(chunk) = body.data().await {
            let chunk = chunk?;
            body.flow_control().release_capacity(chunk.len())?;
            if is_first {
                has_keys = starts_with_keys(chunk);
                is_first = false;
            }
        }
        // A response without a body has its status in the headers.
        match body.trailers().await? {
            Some(trailers) => check_status(&trailers)?,
            None => check_status(&head.headers)?,
        }
        Ok(Answer { has_keys })
    }
}

fn request(access: &Access, path: &str) -> Result<Request<()>, CallError> {
    let unusable = |error: http::Error| CallError::Connection(error.to_string());
    let uri = Uri::builder().scheme("http").authority("store").path_and_query(path).build();
    let mut request = Request::new(());
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = uri.map_err(unusable)?;
    let headers = request.headers_mut();
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(USER_AGENT, HeaderValue::from_static("kontiki-bench"));
    if let Some(token) = &access.token {
        headers.insert("token", HeaderValue::from_str(token).map_err(|it| unusable(it.into()))?);
    }
    Ok(request)
}

fn check_status(headers: &HeaderMap) -> Result<(), CallError> {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    match text("grpc-status").and_then(|code| code.parse().ok()) {
        Some(0) => Ok(()),
        Some(code) => {
            let message = text("grpc-message").unwrap_or_default().replace("%20", " ");
            Err(CallError::Status { code, message })
        }
        None => Err(CallError::Connection("the answer has no gRPC status".to_owned())),
    }
}

/// Returns `true` if an encoded `RangeResponse` has keys. Protobuf encoders write fields in order,
/// so the keys follow the header, which is always present and shorter than 128 bytes.
fn starts_with_keys(mut frame: Bytes) -> bool {
    const PREFIX_BYTES: usize = 5;
    const HEADER_TAG: u8 = 0x0a;
    const KVS_TAG: u8 = 0x12;
    if frame.len() < PREFIX_BYTES + 2 {
        return false;
    }
    frame.advance(PREFIX_BYTES);
    if frame.get_u8() != HEADER_TAG {
        return false;
    }
    let header_bytes = usize::from(frame.get_u8());
    frame.get(header_bytes) == Some(&KVS_TAG)
}

#[cfg(test)]
mod tests {
    use super::super::requests::frame;
    use super::*;
    use kontiki_client::proto::etcdserverpb::{RangeResponse, ResponseHeader};
    use kontiki_client::proto::mvccpb::KeyValue;

    #[test]
    fn detects_keys_in_a_range_response() {
        let header = ResponseHeader {
            cluster_id: u64::MAX,
            member_id: u64::MAX,
            revision: i64::MAX,
            raft_term: u64::MAX,
        };
        let mut answer = RangeResponse { header: Some(header), count: 1, ..Default::default() };
        assert!(!starts_with_keys(frame(&answer)));
        answer.kvs.push(KeyValue { key: "k".into(), ..Default::default() });
        assert!(starts_with_keys(frame(&answer)));
        assert!(!starts_with_keys(Bytes::new()));
    }

    #[test]
    fn reads_the_grpc_status_from_headers() {
        let mut headers = HeaderMap::new();
        assert!(matches!(check_status(&headers), Err(CallError::Connection(_))));
        headers.insert("grpc-status", HeaderValue::from_static("0"));
        assert_eq!(check_status(&headers), Ok(()));
        headers.insert("grpc-status", HeaderValue::from_static("14"));
        headers.insert("grpc-message", HeaderValue::from_static("no%20leader"));
        let error = check_status(&headers).expect_err("not zero");
        assert_eq!(
            (error.name().as_str(), error.to_string().as_str()),
            ("Unavailable", "no leader")
        );
    }
}
