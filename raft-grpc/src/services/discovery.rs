//! The service for nodes that want to join, and for confirming handshakes. It needs no handshake itself.

use std::sync::Arc;

use tonic::{Request, Response, Status};

use crate::handshake::Handshaker;
use crate::protocol::proto::{self, discovery_server::Discovery};

#[derive(Debug)]
pub(crate) struct DiscoveryService {
    pub(crate) handshaker: Arc<Handshaker>,
}

#[tonic::async_trait]
impl Discovery for DiscoveryService {
    async fn introduce(
        &self,
        _request: Request<proto::IntroduceRequest>,
    ) -> Result<Response<proto::Introduction>, Status> {
        self.handshaker.introduction().map(Response::new)
    }

    async fn confirm(
        &self,
        request: Request<proto::ConfirmRequest>,
    ) -> Result<Response<proto::ConfirmResponse>, Status> {
        self.handshaker.check_open()?;
        let answer = self.handshaker.answer_confirm(request.get_ref());
        Ok(Response::new(proto::ConfirmResponse { answer }))
    }
}
