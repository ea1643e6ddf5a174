//! A stub for the built-in transport in builds without the feature `grpc-plaintext`.
//!
//! Every node then has a transport of the user's. It binds no address, and performs no discovery.

// These types have no values, so the settings that contain them are never set.
pub(super) use std::convert::{
    Infallible as CallerLimits, Infallible as HostService, Infallible as HostSettings,
    Infallible as Hosting, Infallible as PeerListener, Infallible as PeerPort,
    Infallible as PeerTls,
};

use kontiki_core::{Membership, NodeId};

use crate::error::StartError;

type Bound = Result<Vec<PeerListener>, StartError>;

pub(super) fn is_address(_: &str, _has_tls: bool) -> bool {
    false
}

pub(super) fn is_wildcard(_: &str) -> bool {
    false
}

pub(super) async fn bind_given<S>(_settings: &S) -> Bound {
    Ok(Vec::new())
}

pub(super) async fn bind_as<S>(_settings: &S, _: NodeId, _: &Membership) -> Bound {
    Ok(Vec::new())
}
