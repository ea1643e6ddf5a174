//! Parses the text that selects messages and links.

use kontiki_core::{Envelope, NodeId, Term};

use super::text::{KINDS, kind};
use crate::cluster::Link;

/// A selection of messages. An empty list allows every value.
#[derive(Default)]
pub(super) struct Pattern<'a> {
    links: Vec<Link>,
    kinds: Vec<&'a str>,
    terms: Vec<Term>,
    /// The most messages to select.
    pub(super) count: Option<usize>,
}

impl<'a> Pattern<'a> {
    pub(super) fn parse(text: &'a str, ids: &[NodeId]) -> Result<Self, String> {
        let mut pattern = Self::default();
        for word in text.split_whitespace() {
            if let Ok(count) = word.parse() {
                pattern.count = Some(count);
            } else if let Some(Ok(term)) = word.strip_prefix('t').map(str::parse) {
                pattern.terms.push(Term(term));
            } else if word.starts_with(['N', '*']) {
                pattern.links.extend(links_of_word(word, ids)?);
            } else if KINDS.contains(&word) {
                pattern.kinds.push(word);
            } else {
                let kinds = KINDS.join(", ");
                return Err(format!("`{word}` is no link, term or count, and none of {kinds}"));
            }
        }
        Ok(pattern)
    }

    pub(super) fn matches(&self, envelope: &Envelope) -> bool {
        allows(&self.links, &(envelope.from, envelope.to))
            && allows(&self.kinds, &kind(&envelope.message))
            && allows(&self.terms, &envelope.term)
    }
}

/// Parses words for links, or the sides of a partition.
pub(super) fn links(text: &str, ids: &[NodeId]) -> Result<Vec<Link>, String> {
    let mut links = Vec::new();
    if text.contains('|') {
        let mut earlier = Vec::new();
        for side in text.split('|') {
            let side = side.split_whitespace().map(|name| nodes(name, ids));
            let side = side.collect::<Result<Vec<_>, _>>()?.concat();
            links.extend(both_ways(&earlier, &side));
            earlier.extend(side);
        }
    } else {
        for word in text.split_whitespace() {
            links.extend(links_of_word(word, ids)?);
        }
    }
    if links.is_empty() { Err("name at least one link, or `*`".into()) } else { Ok(links) }
}

fn links_of_word(word: &str, ids: &[NodeId]) -> Result<Vec<Link>, String> {
    if let Some((from, to)) = word.split_once('>') {
        return Ok(one_way(&nodes(from, ids)?, &nodes(to, ids)?));
    }
    let (one, other) = word.split_once('-').unwrap_or((word, "*"));
    Ok(both_ways(&nodes(one, ids)?, &nodes(other, ids)?))
}

fn nodes(name: &str, ids: &[NodeId]) -> Result<Vec<NodeId>, String> {
    let is_named = |id: &NodeId| name == "*" || name == format!("{id:?}");
    let named: Vec<_> = ids.iter().copied().filter(is_named).collect();
    if named.is_empty() { Err(format!("there is no node `{name}`")) } else { Ok(named) }
}

fn one_way(senders: &[NodeId], receivers: &[NodeId]) -> Vec<Link> {
    senders.iter().flat_map(|from| receivers.iter().map(move |to| (*from, *to))).collect()
}

fn both_ways(left: &[NodeId], right: &[NodeId]) -> Vec<Link> {
    [one_way(left, right), one_way(right, left)].concat()
}

fn allows<T: PartialEq>(list: &[T], value: &T) -> bool {
    list.is_empty() || list.contains(value)
}
