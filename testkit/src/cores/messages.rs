//! The steps that move messages, and change links.

use kontiki_core::{Envelope, Message};

use super::Cores;
use super::pattern::{self, Pattern};
use crate::cluster::{Link, Slot};

/// Messages and links. The [module](super#patterns) explains the patterns.
impl Cores {
    /// Returns the messages in flight that match, oldest first.
    #[track_caller]
    pub fn messages(&self, pattern: &str) -> Vec<Envelope> {
        self.select(pattern).into_iter().map(|(_, envelope)| envelope).collect()
    }

    /// Delivers the messages that match, oldest first, also on a held link. Their replies stay in
    /// flight. Those for crashed nodes are lost, and it is a mistake to select no others.
    #[track_caller]
    pub fn deliver(&mut self, pattern: &str) {
        let selected = self.select_some(pattern);
        let runs = |envelope: &Envelope| {
            self.cluster.members().any(|(id, member)| id == envelope.to && member.raft().is_some())
        };
        if !selected.iter().any(|(_, envelope)| runs(envelope)) {
            self.fail(format!("all messages that match `{pattern}` are for crashed nodes"));
        }
        for (slot, _) in selected {
            self.cluster.deliver_slot(slot);
            self.cluster.settle_disks();
        }
    }

    /// Delivers all messages and all that follow from them, except on held links. No time passes.
    pub fn settle(&mut self) {
        self.cluster.settle();
    }

    /// Loses the messages that match, and returns them.
    #[track_caller]
    pub fn drop(&mut self, pattern: &str) -> Vec<Envelope> {
        let selected = self.select_some(pattern);
        selected.into_iter().filter_map(|(slot, _)| self.cluster.network().take(slot)).collect()
    }

    /// Puts a second copy of each message that matches in flight.
    #[track_caller]
    pub fn duplicate(&mut self, pattern: &str) {
        for ((due, _), envelope) in self.select_some(pattern) {
            self.cluster.network().send(envelope, due);
        }
    }

    /// Gives a message to its receiver. It may be an old one, or one that nobody has sent.
    #[track_caller]
    pub fn receive(&mut self, envelope: Envelope) {
        self.running(envelope.to.get());
        self.cluster.deliver(envelope);
        self.cluster.settle_disks();
    }

    /// Keeps the messages on these links in flight until [`deliver`](Self::deliver) selects them, or
    /// the links are healed. The links are written as for [`cut`](Self::cut).
    #[track_caller]
    pub fn hold(&mut self, links: &str) {
        self.links(links).into_iter().for_each(|link| self.cluster.network().hold(link));
    }

    /// Loses all present and future messages on these links. They are written as in a pattern, or as
    /// the sides of a partition: `N1 N2 | N3 N4 N5`.
    #[track_caller]
    pub fn cut(&mut self, links: &str) {
        self.links(links).into_iter().for_each(|link| self.cluster.network().cut(link));
    }

    /// Gives these links a wrong MTU: they lose all future appends that carry commands, and deliver
    /// everything else, such as heartbeats and votes. The links are written as for [`cut`](Self::cut).
    #[doc(alias = "MTU")]
    #[track_caller]
    pub fn narrow(&mut self, links: &str) {
        self.links(links).into_iter().for_each(|link| self.cluster.network().narrow(link));
    }

    /// Repairs links that are held, cut or narrow. `*` names all of them.
    #[track_caller]
    pub fn heal(&mut self, links: &str) {
        self.links(links).into_iter().for_each(|link| self.cluster.network().heal(link));
    }

    /// Delivers the requests for votes of a node, and the replies to it, except on held links.
    pub(super) fn deliver_votes(&mut self, node: u64) {
        let is_wanted = |envelope: &Envelope| match envelope.message {
            Message::PreVote { .. } | Message::Vote { .. } => envelope.from.get() == node,
            Message::PreVoteReply { .. } | Message::VoteReply { .. } => envelope.to.get() == node,
            _ => false,
        };
        loop {
            let network = self.cluster.links();
            let is_free = |envelope: &Envelope| !network.is_held((envelope.from, envelope.to));
            let next = network.waiting().find(|(_, it)| is_wanted(it) && is_free(it));
            let Some((slot, _)) = next else { return };
            self.cluster.deliver_slot(slot);
            self.cluster.settle_disks();
        }
    }

    #[track_caller]
    fn links(&self, text: &str) -> Vec<Link> {
        match pattern::links(text, &self.cluster.ids()) {
            Ok(links) => links,
            Err(reason) => self.fail(format!("invalid links `{text}`: {reason}")),
        }
    }

    #[track_caller]
    fn select(&self, text: &str) -> Vec<(Slot, Envelope)> {
        let pattern = match Pattern::parse(text, &self.cluster.ids()) {
            Ok(pattern) => pattern,
            Err(reason) => self.fail(format!("invalid pattern `{text}`: {reason}")),
        };
        let matches = self.cluster.links().waiting().filter(|(_, it)| pattern.matches(it));
        let oldest = matches.take(pattern.count.unwrap_or(usize::MAX));
        oldest.map(|(slot, envelope)| (slot, envelope.clone())).collect()
    }

    #[track_caller]
    fn select_some(&self, pattern: &str) -> Vec<(Slot, Envelope)> {
        let selected = self.select(pattern);
        if selected.is_empty() {
            self.fail(format!("no message matches `{pattern}`"));
        }
        selected
    }
}
