//! Handles address changes: keeps a running node reachable at its address in the membership.
//!
//! A node that has moved updates that address, but only once the new address is proven to lead to
//! it: a peer has called it there, or, if no peer would, the node has reached itself there. A
//! stored address that still leads to the node stays, unless it is a wildcard, or the node has
//! bound it only for the move.
//!
//! A node that no peer has connected to binds the stored address, if that does not lead to it yet.

use std::sync::Weak;
use std::time::Duration;

use kontiki_core::{Change, ChangeSet, NodeId};
use kontiki_driver::life::current_id;
use kontiki_grpc::GrpcTransport;
use kontiki_grpc::internal::is_wildcard;
use tokio::time::sleep;

use super::encryption::Encryption;
use super::listen::{address_in, bind};
use super::servers::Servers;
use crate::engine::link::Link;
use crate::status::Members;

/// The most times that a running node binds another address.
const REBINDS_MAX: usize = 8;

pub(super) struct Addresses<R> {
    pub(super) id: NodeId,
    pub(super) link: Link<R>,
    pub(super) transport: Weak<GrpcTransport>,
    /// The address in the settings, if the log had another one at the start.
    pub(super) moved_to: Option<String>,
    /// True if the node listens on the stored address only until the group has the new one.
    pub(super) has_both: bool,
    /// The servers of the node, if they listen on its address among the members.
    pub(super) servers: Option<Servers>,
    pub(super) encryption: Encryption,
    /// The time between two attempts.
    pub(super) pause: Duration,
}

impl<R: Send + 'static> Addresses<R> {
    /// Returns when nothing is left to do.
    pub(super) async fn run(self) {
        self.correct().await;
        self.listen().await;
    }

    /// Replaces the stored address by the new one, if only the new one will keep leading to this
    /// node.
    async fn correct(&self) -> Option<()> {
        let new = self.moved_to.as_deref()?;
        loop {
            sleep(self.pause).await;
            let members = self.link.members.borrow().clone();
            let group = &members.membership;
            let stored = address_in(group, self.id).unwrap_or_default();
            // A member that is being replaced has passed its address on.
            if stored == new || current_id(group, self.id) != self.id {
                return None;
            }
            // A new member learns its address only when it has caught up.
            if group.member(self.id).is_none() {
                continue;
            }
            // A wildcard leads here only from this machine.
            let is_outdated = (self.has_both || is_wildcard(stored)) && !is_wildcard(new);
            if !is_outdated && self.is_at(stored).await? {
                return None;
            }
            // No peer calls the new address while the stored one works.
            let is_proven = self.transport.upgrade()?.is_called_as_announced()
                || (is_outdated || group.members().len() == 1) && self.is_at(new).await?;
            if is_proven {
                let result = self.link.change_membership(self.change(&members, new)).await;
                let error = result.as_ref().err().map(ToString::to_string);
                tracing::info!(stored, new, error, "correcting the address of this node");
            }
        }
    }

    /// Returns the change that gives this node the address. Any member that had the address has
    /// moved too, and loses it.
    fn change(&self, members: &Members, address: &str) -> ChangeSet {
        let former = members.membership.members().iter().filter(|it| it.address == address);
        let mut changes: Vec<_> =
            former.map(|it| Change::SetAddress(it.id, String::new())).collect();
        changes.push(Change::SetAddress(self.id, address.to_owned()));
        ChangeSet { changes, expected: Some(members.index), ..ChangeSet::default() }
    }

    /// Binds the stored address while no peer can connect. The node may have had no address at its
    /// start, or its name may have resolved to another interface.
    async fn listen(&self) -> Option<()> {
        let servers = self.servers.as_ref()?;
        let mut last_error = None;
        let mut rebinds = 0;
        while rebinds < REBINDS_MAX {
            sleep(self.pause).await;
            let group = self.link.members.borrow().membership.clone();
            let Some(stored) = address_in(&group, self.id) else { continue };
            let peers = self.transport.upgrade()?.stats();
            let is_missed = !peers.is_empty() && peers.values().all(|it| !it.control.reading);
            if !(is_missed || servers.is_empty()) || self.is_at(stored).await? {
                continue;
            }
            match bind(stored, &self.encryption, Duration::ZERO).await.map_err(|it| it.to_string())
            {
                Ok(listeners) => {
                    tracing::info!(address = stored, "listening for peers");
                    servers.add(&*self.transport.upgrade()?, listeners);
                    rebinds += 1;
                }
                Err(error) if last_error.as_ref() == Some(&error) => {}
                Err(error) => {
                    tracing::warn!(
                        error,
                        "cannot listen on the address that the group has for this node"
                    );
                    last_error = Some(error);
                }
            }
        }
        None
    }

    async fn is_at(&self, address: &str) -> Option<bool> {
        let asking = self.transport.upgrade()?.is_at(address);
        Some(asking.await)
    }
}
