//! A client of a single node with string keys and values.

use std::time::Duration;

use bytes::Bytes;
use kontiki_client::{ClientError, Timeouts};
use kontiki_server::proto::etcdserverpb::response_op::Response;
use kontiki_server::proto::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse, StatusResponse, TxnRequest,
};
use kontiki_server::proto::mvccpb::KeyValue;
use tokio::time::sleep;

use super::with_deadline;

/// Longer than the request timeout of a node.
const ANSWER_MAX: Duration = Duration::from_secs(15);
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// The pause before a retry.
const PAUSE: Duration = Duration::from_millis(20);

/// The result of a compare-and-swap.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Swap {
    Done,
    /// The key had this value instead, and was not changed.
    Found(Option<String>),
}

/// A client of one node. It sends each request once, unless the method says otherwise.
pub(crate) struct Client(pub(crate) kontiki_client::Client);

impl Client {
    /// Creates a client of a local node.
    pub(crate) fn new(port: u16) -> Self {
        Self::to(&format!("127.0.0.1:{port}"))
    }

    /// Creates a client of the node at `host:port`.
    pub(crate) fn to(endpoint: &str) -> Self {
        let timeouts = Timeouts { dial: CONNECT_MAX, command: ANSWER_MAX };
        let endpoint = endpoint.parse().expect("an address");
        Self(kontiki_client::Client::new(vec![endpoint], timeouts).without_retries())
    }

    /// Sets the timeout of a request.
    pub(crate) fn within(self, answer_max: Duration) -> Self {
        Self(self.0.with_command_timeout(answer_max))
    }

    pub(crate) async fn put(
        &mut self,
        key: &str,
        value: impl Into<Bytes>,
    ) -> Result<i64, ClientError> {
        let value = value.into();
        let request = PutRequest { key: key.to_owned().into(), value, ..PutRequest::default() };
        let answer = self.0.put(request).await?;
        Ok(answer.header.expect("every response has a header").revision)
    }

    /// Reads a key linearizably.
    pub(crate) async fn get(&mut self, key: &str) -> Result<Option<String>, ClientError> {
        let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        Ok(self.range(request).await?.kvs.into_iter().next().map(|kv| text(&kv.value)))
    }

    /// Reads a key from the local state of this node.
    pub(crate) async fn get_local(&mut self, key: &str) -> Result<Option<String>, ClientError> {
        let key = key.to_owned().into();
        let request = RangeRequest { key, serializable: true, ..RangeRequest::default() };
        Ok(self.range(request).await?.kvs.into_iter().next().map(|kv| text(&kv.value)))
    }

    /// Writes a key, and retries until the write is acknowledged. Returns its revision. The value
    /// may be written more than once.
    pub(crate) async fn put_with_retry(&mut self, key: &str, value: impl Into<Bytes>) -> i64 {
        let value = value.into();
        with_deadline("a write", async {
            loop {
                match answered(self.put(key, value.clone()).await) {
                    Some(answer) => return answer,
                    None => sleep(PAUSE).await,
                }
            }
        })
        .await
    }

    /// Reads a key, and retries until there is a response.
    pub(crate) async fn get_with_retry(&mut self, key: &str) -> Option<String> {
        with_deadline("a read", async {
            loop {
                match answered(self.get(key).await) {
                    Some(answer) => return answer,
                    None => sleep(PAUSE).await,
                }
            }
        })
        .await
    }

    /// Writes `new` if the key has the value `old`, and reads the key otherwise.
    pub(crate) async fn swap(
        &mut self,
        key: &str,
        old: Option<&str>,
        new: &str,
    ) -> Result<Swap, ClientError> {
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let request = TxnRequest::compare_and_swap(&bytes(key), old.map(bytes), bytes(new));
        let answer = self.0.txn(request).await?;
        match answer.responses.into_iter().next().and_then(|response| response.response) {
            Some(Response::ResponsePut(_)) if answer.succeeded => Ok(Swap::Done),
            Some(Response::ResponseRange(found)) if !answer.succeeded => {
                Ok(Swap::Found(found.kvs.into_iter().next().map(|kv| text(&kv.value))))
            }
            other => panic!("unexpected response: {other:?}"),
        }
    }

    /// Reads all keys from the local state of this node, in pages, and returns them with their
    /// revision.
    pub(crate) async fn dump_local(&mut self) -> Result<(i64, Vec<KeyValue>), ClientError> {
        kontiki_harness::store::read_local(&self.0, "").await
    }

    pub(crate) async fn status(&mut self) -> Result<StatusResponse, ClientError> {
        self.0.status().await
    }

    async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, ClientError> {
        self.0.range(request).await
    }
}

/// Returns the response to a request, or `None` if there was none. Panics if it was refused.
pub(super) fn answered<T>(result: Result<T, ClientError>) -> Option<T> {
    match result {
        Err(ClientError::Refused(status)) => panic!("a request was refused: {status}"),
        result => result.inspect_err(|fault| println!("no response yet: {fault}")).ok(),
    }
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
