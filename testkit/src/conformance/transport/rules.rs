//! One check for each rule.

use bytes::Bytes;
use kontiki_core::{Envelope, Lane, LogPosition, Message};

use super::fixture::{CLUSTER, Fixture};
use super::messages::{append, every_kind, numbered};
use super::{Figures, Harness, Nonconformance, Rule, Who, flood};
use crate::conformance::writes::{at, node};

type Verdict = Result<(), Nonconformance<Rule>>;
type Check<H> = fn(&mut Fixture<'_, H>) -> Verdict;

pub(super) fn check<H: Harness>(harness: &H, figures: &mut Figures) -> Verdict {
    let rules: [(Rule, Check<H>); 10] = [
        (Rule::Arrives, arrives),
        (Rule::AsSent, as_sent),
        // Run this first, because a transport that blocks could block the suite.
        (Rule::NeverBlocks, |fixture| flood::check(fixture, true)),
        (Rule::Order, order),
        (Rule::Receiver, receiver),
        (Rule::Large, large),
        (Rule::Bounded, |fixture| flood::check(fixture, false)),
        (Rule::Reconnects, reconnects),
        (Rule::Cluster, cluster),
        (Rule::WrongNode, wrong_node),
    ];
    rules.into_iter().try_for_each(|(rule, run_check)| {
        let mut fixture = Fixture { harness, figures, rule };
        run_check(&mut fixture)
    })
}

fn arrives<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let (mut first, mut second) = fixture.pair()?;
    for round in 0..30 {
        fixture.exchange(Rule::Arrives, (1, &first), (2, &mut second), round * 10 + 1)?;
        fixture.exchange(Rule::Arrives, (2, &second), (1, &mut first), round * 10 + 1)?;
    }
    fixture.send(&first, &[])?;
    fixture.stop([first, second]);
    Ok(())
}

fn as_sent<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let (first, mut second) = fixture.pair()?;
    for sent in every_kind(1, 2) {
        fixture.send(&first, std::slice::from_ref(&sent))?;
        let found = fixture.receive_all(&mut second, 1);
        if found != [sent.clone()] {
            return Err(fixture.violation(Rule::AsSent, format!("{sent:?} arrives as {found:?}")));
        }
    }
    fixture.stop([first, second]);
    Ok(())
}

/// Sends more messages at once than the transport may buffer.
fn order<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let (first, mut second) = fixture.pair()?;
    let lanes = |it| [Lane::Control, Lane::Bulk].map(|lane| numbered(1, 2, lane, it));
    let sent: Vec<Envelope> = (1..=1000).flat_map(lanes).collect();
    for batch in sent.chunks(7) {
        fixture.send(&first, batch)?;
    }
    let found = fixture.receive_some(&mut second, sent.len());
    fixture.in_order(&found, &sent)?;
    fixture.stop([first, second]);
    Ok(())
}

fn receiver<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let (mut first, mut second) = fixture.pair()?;
    let mut third = fixture.start(3)?;
    fixture.connect(Rule::Arrives, (1, &first), (3, &mut third))?;
    let to = |number: u64| [2, 3, 9][number as usize % 3];
    let sent: Vec<_> = (1..=60).map(|it| numbered(1, to(it), Lane::Bulk, it)).collect();
    fixture.send(&first, &sent)?;
    for (id, end) in [(2, &mut second), (3, &mut third)] {
        let mine: Vec<_> = sent.iter().filter(|it| it.to == node(id)).cloned().collect();
        let found = fixture.receive_all(end, mine.len());
        if let Some(other) = found.iter().find(|it| it.to != node(id) || it.from != node(1)) {
            return Err(fixture.violation(Rule::Receiver, format!("node {id} receives {other:?}")));
        }
        if found != mine {
            return Err(fixture.violation(Rule::Receiver, format!("node {id} receives {found:?}")));
        }
    }
    for (id, end) in [(1, &mut first), (2, &mut second), (3, &mut third)] {
        if let Some(more) = fixture.receive_some(end, 1).first() {
            return Err(fixture.violation(Rule::Receiver, format!("node {id} receives {more:?}")));
        }
    }
    fixture.stop([first, second, third]);
    Ok(())
}

fn large<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let (first, mut second) = fixture.pair()?;
    let count = (fixture.harness.append_bytes() / 100_000).max(1);
    let payloads: Vec<_> = (0..count).map(|it| Bytes::from(vec![it as u8; 100_000])).collect();
    let sent = append(1, 2, 1, &payloads);
    let small = append(1, 2, count as u64 + 1, &[Bytes::from_static(b"small")]);
    let (mut end, mut entries) = (at(0, 5), Vec::new());
    // The second append has space only after the first one was sent.
    for message in [&sent, &small] {
        fixture.send(&first, std::slice::from_ref(message))?;
        let Message::Append(append) = &message.message else { continue };
        while end.index < append.last_covered() {
            let parts = fixture.receive_all(&mut second, 1);
            if parts.is_empty() {
                return Err(
                    fixture.violation(Rule::Large, format!("nothing arrives after {end:?}"))
                );
            }
            for part in parts {
                end = take_part(fixture, &part, end, &mut entries)?;
            }
        }
        if !entries.ends_with(&append.entries) {
            return Err(
                fixture.violation(Rule::Large, "the parts of an append contain wrong entries")
            );
        }
    }
    fixture.stop([first, second]);
    Ok(())
}

/// Checks that a part starts where the previous one ended.
fn take_part<H: Harness>(
    fixture: &Fixture<'_, H>,
    part: &Envelope,
    end: LogPosition,
    entries: &mut Vec<kontiki_core::Entry>,
) -> Result<LogPosition, Nonconformance<Rule>> {
    match &part.message {
        Message::Append(append) if append.previous == end && !append.entries.is_empty() => {
            entries.extend_from_slice(&append.entries);
            Ok(LogPosition { term: end.term, index: append.last_covered() })
        }
        Message::Append(append) => {
            let (previous, count) = (append.previous, append.entries.len());
            let text = format!(
                "{count} entries after {previous:?} arrive, expected entries after {end:?}"
            );
            Err(fixture.violation(Rule::Large, text))
        }
        other => Err(fixture.violation(Rule::Large, format!("an append arrives as {other:?}"))),
    }
}

fn reconnects<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let rule = Rule::Reconnects;
    let (mut first, mut second) = fixture.pair()?;
    for life in 1..=3 {
        fixture.stop([second]);
        // The node is stopped, so these messages are lost or arrive later.
        let lost: Vec<_> = (1..=20).map(|it| numbered(1, 2, Lane::Control, it)).collect();
        fixture.send(&first, &lost)?;
        second = fixture.start(2)?;
        fixture.connect(rule, (1, &first), (2, &mut second))?;
        fixture.connect(rule, (2, &second), (1, &mut first))?;
        fixture.exchange(rule, (1, &first), (2, &mut second), life * 1000)?;
        fixture.exchange(rule, (2, &second), (1, &mut first), life * 1000)?;
    }
    fixture.stop([first, second]);
    Ok(())
}

/// Checks that no messages pass between node 1 and a wrong node at the address of node 2.
fn check_isolated<H: Harness>(fixture: &mut Fixture<'_, H>, other: Who) -> Verdict {
    let rule = fixture.rule;
    let mut first = fixture.start(1)?;
    let Some(mut second) = fixture.harness.start(node(2), other) else {
        fixture.figures.skipped.insert(rule);
        fixture.stop([first]);
        return Ok(());
    };
    for number in 1..=3 {
        let to_second = [Lane::Control, Lane::Bulk].map(|lane| numbered(1, 2, lane, number));
        fixture.send(&first, &to_second)?;
        if let Some(found) = fixture.receive_some(&mut second, 1).first() {
            return Err(fixture.violation(rule, format!("{other:?} receives {found:?}")));
        }
        // A node of the same cluster may send messages under its own name.
        if other.cluster != CLUSTER {
            let to_first = [Lane::Control, Lane::Bulk].map(|lane| numbered(2, 1, lane, number));
            fixture.send(&second, &to_first)?;
            if let Some(found) = fixture.receive_some(&mut first, 1).first() {
                return Err(fixture.violation(rule, format!("{other:?} delivers {found:?}")));
            }
        }
    }
    fixture.stop([first, second]);
    Ok(())
}

fn cluster<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    check_isolated(fixture, Who { cluster: CLUSTER + 1, node: node(2) })
}

fn wrong_node<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    check_isolated(fixture, Who { cluster: CLUSTER, node: node(3) })
}
