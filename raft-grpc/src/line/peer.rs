//! The line to a peer. It is opened for the first call, and follows the control stream.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::NodeId;
use tokio::sync::Mutex;
use tonic::Request;

use super::{Line, OVERHEAD_BYTES, client};
use crate::channel::Expected;
use crate::config::PATIENCE_MAX;
use crate::failure::Failure;
use crate::liveness::Watchdog;
use crate::peer::Peer;
use crate::questions::{QuestionError, STREAM, error_of, find_peer};
use crate::shared::Shared;
use crate::transport::GrpcTransport;

/// The line, and the number of the control stream that was open when it was made.
#[derive(Debug, Default)]
pub(crate) struct PeerLine(Mutex<Option<(u64, Line)>>);

impl GrpcTransport {
    /// Works like [`ask`](Self::ask), but on a line, which earlier releases do not support.
    #[doc(hidden)]
    pub fn ask_on_line(
        &self,
        peer: NodeId,
        question: Bytes,
    ) -> impl Future<Output = Result<Bytes, QuestionError>> + Send + use<> {
        let shared = Arc::clone(&self.shared);
        async move {
            let line = line_to(&shared, &find_peer(&shared, peer)?).await?;
            line.call(question).await.map_err(|error| QuestionError::Failed(error.to_string()))
        }
    }
}

async fn line_to(shared: &Shared, peer: &Arc<Peer>) -> Result<Line, QuestionError> {
    let mut known = peer.line.0.lock().await;
    let (stream, address) = peer.control_stream().map_err(QuestionError::Failed)?;
    if let Some((made_in, line)) = &*known
        && *made_in == stream
        && line.is_open()
    {
        return Ok(line.clone());
    }
    let watchdog = Watchdog::beside_control(&shared.config, peer);
    let channel =
        shared.dialer(PATIENCE_MAX).keep(Expected::Node(peer.id), &address, watchdog).await?;
    let (line, calls) = Line::new(shared.config.message_bytes_max.saturating_sub(OVERHEAD_BYTES));
    let mut request = Request::new(calls);
    shared.hello(peer, STREAM).write(request.metadata_mut());
    let response = client(&channel).of_peer(request).await.map_err(error_of)?;
    shared.check_hello_reply(peer, response.metadata()).map_err(Failure::from)?;

    let mut replies = line.replies(response.into_inner(), channel);
    shared.runtime.spawn(async move { while replies.next_greeting().await.is_some() {} });
    *known = Some((stream, line.clone()));
    Ok(line)
}
