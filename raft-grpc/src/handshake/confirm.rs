//! Dial-back authentication, as in XMPP's server dialback: confirms that a handshake comes from the
//! node that it names.
//!
//! Any caller can claim to be a member. The receiver therefore asks the member itself, on a new
//! connection to the member's address in the receiver's membership:
//!
//! ```text
//!  caller ── Hello { from: 1, session } ──► node 2
//!                     node 1 ◄── Confirm { from: 1, to: 2, session } ── node 2
//!                     node 1 ── sent ─────────────────────────────────► node 2
//!  caller ◄── Hello ─────────────────────── node 2
//! ```
//! The session is a random number that only these two nodes know. It is confirmed once, so only the
//! first stream of a new process costs the extra round trip. A node answers these requests before
//! its own handshakes are confirmed, so two nodes that start at the same time do not deadlock.
//!
//! A node that lags behind may not know a new member, or the new address of a member. It then asks
//! all members that it knows for the caller's addresses, and confirms the handshake there. It also tries
//! the addresses that a member [has announced](super::moved).
//!
//! This does not stop an attacker that can take over a member's address or read the network. Use
//! [certificates](crate::net::tls) against those: the node that confirms then needs one for the caller's
//! id or address.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use http::Uri;
use kontiki_core::NodeId;
use kontiki_platform::JoinSet;
use tokio::time::{sleep, timeout};

use super::Handshaker;
use super::discovery::mark;
use crate::net::dialer::Dialer;
use crate::net::failure::Failure;
use crate::net::{Expected, address};
use crate::peers::peer::Kind;
use crate::protocol::hello::Hello;
use crate::protocol::proto::{self, confirm_response::Answer, discovery_client::DiscoveryClient};

/// The size limit of a reply.
const REPLY_BYTES_MAX: usize = 4 << 10;
/// The most addresses that are queried to confirm one handshake.
const ADDRESSES_MAX: usize = 32;
/// The timeout for a reply, in handshake timeouts. A late reply serves the caller's next handshake.
/// With a short timeout, overloaded nodes would begin their searches again and again, and never
/// connect.
const TIMEOUT_FACTOR: u32 = 10;

/// The reason why a handshake is not confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unconfirmed {
    /// The node that the handshake names did not send it.
    Denied,
    /// The node that the handshake names was not found. Holds the failure at each address.
    NotFound(String),
}

impl Handshaker {
    /// Answers another node's request to confirm a handshake.
    pub(crate) fn answer_confirm(&self, request: &proto::ConfirmRequest) -> Option<Answer> {
        if request.from == self.identity.node.get() {
            let session = match request.to == request.from {
                true => self.own_address.session,
                false => self.peers.get(NodeId::new(request.to)?)?.session,
            };
            let is_sent = session == request.session;
            // A foreign node with the same id must not deny the handshake of a member that has moved.
            let is_meant = request.mark.is_none_or(|it| it == mark(self.identity.incarnation));
            let denies = is_meant && !self.is_stopping.load(SeqCst);
            return (is_sent || denies).then_some(Answer::Sent(is_sent));
        }
        let from = self.peers.get(NodeId::new(request.from)?)?;
        let is_member = from.kind() == Kind::Member;
        is_member.then(|| Answer::Addresses(address::list(&from.addresses())))
    }

    /// Asks the node that `hello` names whether it sent it. Returns the address at which it
    /// answered.
    pub(crate) async fn confirm(
        self: &Arc<Self>,
        hello: &Hello,
        announced: &[Uri],
    ) -> Result<Uri, Unconfirmed> {
        let from = hello.from.node;
        let mut search = Search::new(self, hello);
        for address in self.peers.get(from).map(|it| it.addresses()).unwrap_or_default() {
            search.ask(Role::Caller, address);
        }
        // Ask the other members if the known addresses fail, or after a quarter of the timeout. An
        // address that does not respond would otherwise use up all of it.
        let mut ask_others_at = pin!(sleep(self.config().handshake_timeout / 4));
        let mut has_asked_others = false;
        loop {
            let answer = tokio::select! {
                biased;
                answer = search.next() => answer,
                () = &mut ask_others_at, if !has_asked_others => None,
            };
            match answer {
                Some((Role::Caller, address, Ok(Some(Answer::Sent(true))))) => return Ok(address),
                Some((Role::Caller, _, Ok(Some(Answer::Sent(false))))) => {
                    return Err(Unconfirmed::Denied);
                }
                // The caller has the address that another member had before. Ask again there, so
                // that its certificate is checked.
                Some((Role::Other, address, Ok(Some(Answer::Sent(_))))) => {
                    search.ask(Role::Caller, address);
                }
                Some((_, _, Ok(Some(Answer::Addresses(addresses))))) => {
                    let addresses = self.dialer.parse(&addresses);
                    for address in addresses.unwrap_or_default() {
                        search.ask(Role::Caller, address);
                    }
                }
                Some((_, address, Ok(None))) => {
                    search.failures.push(format!("{address} does not know node {from:#}"));
                }
                Some((role, address, Err(failure))) => {
                    // The node may have stopped accepting plaintext before this one.
                    if let Some(encrypted) = self.dialer.with_tls(&address)
                        && !failure.is_unused
                    {
                        search.ask(role, encrypted);
                    }
                    search.failures.push(format!("{address}: {}", failure.message));
                }
                None if !has_asked_others => {
                    has_asked_others = true;
                    announced.iter().for_each(|address| search.ask(Role::Caller, address.clone()));
                    search.ask_others(from);
                }
                None => return Err(Unconfirmed::NotFound(search.failures.join("; "))),
            }
        }
    }
}

/// The node that is expected at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// The node that the handshake names.
    Caller,
    /// Another member.
    Other,
}

type Answered = (Role, Uri, Result<Option<Answer>, Failure>);

/// Concurrent requests about one handshake, to several addresses.
struct Search<'a> {
    handshaker: &'a Arc<Handshaker>,
    request: proto::ConfirmRequest,
    asked: Vec<(Role, Uri)>,
    answers: JoinSet<Answered>,
    failures: Vec<String>,
}

impl<'a> Search<'a> {
    fn new(handshaker: &'a Arc<Handshaker>, hello: &Hello) -> Self {
        let request = proto::ConfirmRequest {
            from: hello.from.node.get(),
            to: handshaker.identity.node.get(),
            session: hello.session,
            mark: handshaker.peers.get(hello.from.node).and_then(|peer| peer.disk()).map(mark),
        };
        let (asked, answers, failures) = (Vec::new(), JoinSet::new(), Vec::new());
        Self { handshaker, request, asked, answers, failures }
    }

    /// Asks the node at `address`, unless it was asked before or the limit is reached.
    fn ask(&mut self, role: Role, address: Uri) {
        let asked = (role, address.clone());
        if self.asked.contains(&asked) || self.asked.len() == ADDRESSES_MAX {
            return;
        }
        self.asked.push(asked);
        let dialer = Arc::clone(&self.handshaker.dialer);
        let request = self.request;
        // Another member may have been replaced at its address, so any node there may answer.
        let node = NodeId::new(request.from).filter(|_| role == Role::Caller);
        let expected = node.map_or(Expected::Host, Expected::Node);
        self.answers.spawn(async move {
            let answer = ask(&dialer, expected, &address, request).await;
            (role, address, answer)
        });
    }

    /// Asks every member but `from`, and the addresses in [`Config::seeds`](crate::Config::seeds).
    fn ask_others(&mut self, from: NodeId) {
        for peer in self.handshaker.peers.members().iter().filter(|peer| peer.id != from) {
            for address in peer.addresses() {
                self.ask(Role::Other, address);
            }
        }
        for address in self.handshaker.seeds.clone() {
            self.ask(Role::Other, address);
        }
    }

    /// Returns the next answer, or `None` after the last one.
    async fn next(&mut self) -> Option<Answered> {
        // Tasks neither panic nor are aborted, so no answer is lost here.
        self.answers.join_next().await?.ok()
    }
}

pub(super) async fn ask(
    dialer: &Dialer,
    expected: Expected,
    address: &Uri,
    request: proto::ConfirmRequest,
) -> Result<Option<Answer>, Failure> {
    let channel = dialer.call(expected, address, TIMEOUT_FACTOR).await?;
    let mut client = DiscoveryClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
    let max_wait = dialer.config.handshake_timeout * TIMEOUT_FACTOR;
    let Ok(answer) = timeout(max_wait, client.confirm(request)).await else {
        return Err("connected, but the request timed out".to_owned().into());
    };
    Ok(answer?.into_inner().answer)
}
