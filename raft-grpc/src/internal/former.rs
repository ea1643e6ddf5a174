//! A compatibility shim: keeps the join API of earlier releases of the engine, which Cargo may
//! build with this release of the transport. The current engine does not need it.
//!
//! A `JoinRequest` has only the first six fields of an `AdmissionRequest`, and converts to and from
//! it. The other fields get their defaults or are dropped, and a refusal is only its text.

use kontiki_core::{Incarnation, NodeId};
use kontiki_platform::Boxed;

use super::{AdmissionRequest, AdmissionResponse};
use crate::config::Config;
use crate::handshake::discovery::{Found, mark};
use crate::net::dialer::Dialer;
use crate::transport::{GrpcTransport, joining};

type JoinFn = dyn Fn(NodeId, JoinRequest) -> Boxed<'static, Result<(), String>> + Send + Sync;

/// The first fields of an [`AdmissionRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinRequest {
    pub cluster: u64,
    pub node: u64,
    pub address: String,
    pub is_voter: bool,
    pub metadata: String,
    pub has_lost_disk: bool,
}

impl Found {
    /// Returns whether the group knows a member with another disk than this one.
    pub fn knows_other_disk(&self, member: NodeId, disk: Incarnation) -> bool {
        self.marks.iter().any(|(id, known)| *id == member && *known != mark(disk))
    }

    /// Sends a request to the member that has given this answer.
    ///
    /// # Errors
    /// Returns the cause of the failure. The node may still have been added.
    pub async fn ask_to_join(&self, request: JoinRequest, config: &Config) -> Result<(), String> {
        let JoinRequest { cluster, node, address, is_voter, metadata, has_lost_disk } = request;
        let request = AdmissionRequest {
            cluster,
            node,
            address,
            is_voter,
            metadata,
            has_lost_disk,
            ..AdmissionRequest::default()
        };
        let dialer = Dialer::new(config.clone()).map_err(|error| error.to_string())?;
        joining::ask(&dialer, &self.address(), request).await?.obstacle.map_or(Ok(()), Err)
    }
}

#[doc(hidden)]
impl GrpcTransport {
    /// Does the same as [`serve_admissions`](Self::serve_admissions).
    pub fn serve_joins(&self, on_join: Box<JoinFn>) {
        self.serve_admissions(Box::new(move |id, _, request| {
            let AdmissionRequest {
                cluster, node, address, is_voter, metadata, has_lost_disk, ..
            } = request;
            let answering = on_join(
                id,
                JoinRequest { cluster, node, address, is_voter, metadata, has_lost_disk },
            );
            Box::pin(async move {
                AdmissionResponse {
                    obstacle: answering.await.err(),
                    ..AdmissionResponse::default()
                }
            })
        }));
    }
}
