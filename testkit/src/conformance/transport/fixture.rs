//! The steps that the checks are built from.

use kontiki_core::{Envelope, Lane};

use super::messages::{is_probe, number, numbered, probes};
use super::{Figures, Harness, Nonconformance, Rule, Who};
use crate::conformance::writes::node;

pub(super) const CLUSTER: u64 = 7;

pub(in crate::conformance) struct Fixture<'a, H: Harness> {
    pub(in crate::conformance) harness: &'a H,
    pub(in crate::conformance) figures: &'a mut Figures,
    pub(in crate::conformance) rule: Rule,
}

impl<H: Harness> Fixture<'_, H> {
    pub(super) fn violation(&self, rule: Rule, found: impl Into<String>) -> Nonconformance<Rule> {
        Nonconformance { rule, seed: None, found: found.into() }
    }

    /// Starts a node at its own address.
    pub(super) fn start(&self, id: u64) -> Result<H::End, Nonconformance<Rule>> {
        let who = Who { cluster: CLUSTER, node: node(id) };
        let end = self.harness.start(node(id), who);
        end.ok_or_else(|| self.violation(self.rule, format!("node {id} cannot be started")))
    }

    pub(in crate::conformance) fn stop(&self, ends: impl IntoIterator<Item = H::End>) {
        ends.into_iter().for_each(|end| self.harness.stop(end));
    }

    pub(super) fn send(
        &mut self,
        end: &H::End,
        messages: &[Envelope],
    ) -> Result<(), Nonconformance<Rule>> {
        self.figures.sent += messages.len() as u64;
        let mut handed = messages.to_vec();
        self.harness.transport(end).send(&mut handed);
        match handed.len() {
            0 => Ok(()),
            left => Err(self.violation(Rule::TakesAll, format!("{left} messages were left"))),
        }
    }

    /// Waits for `count` messages that must arrive, until the harness times out.
    pub(super) fn receive_all(&mut self, end: &mut H::End, count: usize) -> Vec<Envelope> {
        let (harness, mut all) = (self.harness, Vec::new());
        harness.until(&mut || {
            let more = harness.take(end, count - all.len());
            all.extend(more.into_iter().filter(|envelope| !is_probe(envelope)));
            all.len() >= count
        });
        self.figures.arrived += all.len() as u64;
        all
    }

    /// Waits until `count` messages have arrived or no more are likely to arrive.
    pub(super) fn receive_some(&mut self, end: &mut H::End, count: usize) -> Vec<Envelope> {
        let mut all = Vec::new();
        while all.len() < count {
            let more = self.harness.take(end, count - all.len());
            if more.is_empty() {
                break;
            }
            all.extend(more.into_iter().filter(|envelope| !is_probe(envelope)));
        }
        self.figures.arrived += all.len() as u64;
        all
    }

    /// Waits until `source` can reach `target` on both lanes, and reports a violation of `rule`
    /// otherwise. Late probes are ignored.
    pub(super) fn connect(
        &mut self,
        rule: Rule,
        source: (u64, &H::End),
        target: (u64, &mut H::End),
    ) -> Result<(), Nonconformance<Rule>> {
        let (harness, probes) = (self.harness, probes(source.0, target.0));
        let transport = harness.transport(source.1);
        let (mut lanes, mut left) = ([false; 2], 0);
        let met = harness.until(&mut || {
            transport.is_reachable(node(target.0)) && {
                let mut handed = probes.clone();
                transport.send(&mut handed);
                left += handed.len();
                for found in harness.take(target.1, probes.len()) {
                    lanes[usize::from(found.message.lane() == Lane::Bulk)] |= is_probe(&found);
                }
                lanes == [true; 2]
            }
        });
        if left > 0 {
            return Err(self.violation(Rule::TakesAll, format!("{left} messages were left")));
        }
        if met {
            return Ok(());
        }
        let text = format!("node {} cannot reach node {}", source.0, target.0);
        Err(self.violation(rule, text))
    }

    /// Starts two nodes and connects them in both directions.
    pub(in crate::conformance) fn pair(
        &mut self,
    ) -> Result<(H::End, H::End), Nonconformance<Rule>> {
        let (mut first, mut second) = (self.start(1)?, self.start(2)?);
        self.connect(Rule::Arrives, (1, &first), (2, &mut second))?;
        self.connect(Rule::Arrives, (2, &second), (1, &mut first))?;
        Ok((first, second))
    }

    /// Sends a few messages in one direction, all of which must arrive.
    pub(super) fn exchange(
        &mut self,
        rule: Rule,
        source: (u64, &H::End),
        target: (u64, &mut H::End),
        first: u64,
    ) -> Result<(), Nonconformance<Rule>> {
        let sent: Vec<_> = [Lane::Control, Lane::Bulk]
            .into_iter()
            .flat_map(|lane| (first..first + 10).map(move |it| (lane, it)))
            .map(|(lane, it)| numbered(source.0, target.0, lane, it))
            .collect();
        self.send(source.1, &sent)?;
        let found = self.receive_all(target.1, sent.len());
        for envelope in &sent {
            if !found.contains(envelope) {
                let text = format!("{envelope:?} is missing in {found:?}");
                return Err(self.violation(rule, text));
            }
        }
        self.in_order(&found, &sent)
    }

    /// Checks that the messages of each lane were sent and are in order.
    pub(super) fn in_order(
        &self,
        found: &[Envelope],
        sent: &[Envelope],
    ) -> Result<(), Nonconformance<Rule>> {
        for lane in [Lane::Control, Lane::Bulk] {
            let mut newest = 0;
            for envelope in found.iter().filter(|it| it.message.lane() == lane) {
                if !sent.contains(envelope) {
                    let text = format!("{envelope:?} was never sent");
                    return Err(self.violation(Rule::AsSent, text));
                }
                let number = number(envelope).unwrap_or(newest);
                if number < newest {
                    let text = format!("message {number} arrives after {newest} on lane {lane:?}");
                    return Err(self.violation(Rule::Order, text));
                }
                newest = number;
            }
        }
        Ok(())
    }
}
