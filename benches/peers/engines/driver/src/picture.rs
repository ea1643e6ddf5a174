//! The time of a call against the load, as an SVG picture with logarithmic axes.

use crate::plan::{Setup, Workload};
use crate::results::{Figure, P50, P99, Results, grouped};
use crate::systems::System;

const SYSTEMS: [(System, &str); 3] =
    [(System::Execute, "#2f81f7"), (System::Dragonboat, "#d9730d"), (System::Hashicorp, "#8c959f")];

/// The size of a panel.
const WIDTH: f64 = 300.0;
const HEIGHT: f64 = 240.0;
/// The lines of the axis of times, in microseconds.
const TIMES: [f64; 5] = [1e2, 1e3, 1e4, 1e5, 1e6];

/// The picture has a background of its own, because the theme of a page can differ from that of
/// the browser.
const HEAD: &str = r#"<svg xmlns="http://www.w3.org/2000/svg" width="840" height="390" viewBox="0 0 840 390" role="img">
<title>The time of a call against the load</title>
<style>
svg { font: 13px system-ui, sans-serif }
text { fill: #1f2328 } .page { fill: #fff } .grid { stroke: #8c959f; opacity: 0.3 }
@media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .page { fill: #0d1117 } }
</style>
<rect class="page" width="840" height="390" rx="6"/>
<text x="20" y="28" font-size="16" font-weight="600">The time of a call against the load: lower is better</text>
<text x="420" y="378" text-anchor="middle">calls per second that begin independently</text>"#;

/// Returns the picture, or `None` unless two rates have run.
pub fn picture(results: &Results) -> Option<String> {
    let mut rates = Vec::from_iter(results.workloads(|it| it.setup == Setup::Rate));
    let call = rates.first()?.call;
    rates.retain(|it| it.call == call);
    rates.get(1)?;
    let mut svg = vec![HEAD.to_owned()];
    for (x, (system, colour)) in (26..).step_by(150).zip(SYSTEMS) {
        let name = if system.is_kontiki() { "Kontiki" } else { system.name() };
        svg.push(format!(r#"<circle cx="{x}" cy="48" r="5" fill="{colour}"/>"#));
        svg.push(format!(r#"<text x="{x}" dx="10" y="52">{name}</text>"#));
    }
    for (x, name, figure) in [(90, "p50", P50), (500, "p99", P99)] {
        svg.push(format!(r#"<g transform="translate({x} 95)">"#));
        svg.push(format!(r#"<text y="-12" font-weight="600">{name}</text>"#));
        svg.extend(panel(results, &rates, figure));
        svg.push("</g>".into());
    }
    Some(svg.join("\n") + "\n</svg>\n")
}

fn panel(results: &Results, rates: &[Workload], figure: Figure) -> Vec<String> {
    let rate = |it: &Workload| it.callers as f64;
    let x = |it| (WIDTH * share(rate(it), rate(&rates[0]), rate(&rates[rates.len() - 1]))).round();
    let y = |micros| (HEIGHT * share(micros, TIMES[TIMES.len() - 1], TIMES[0])).round();
    let mut svg = Vec::new();
    for micros in TIMES {
        let y = y(micros);
        let ms = micros / 1e3;
        svg.push(format!(r#"<path class="grid" d="M0 {y} H{WIDTH}"/>"#));
        svg.push(format!(r#"<text x="-8" y="{y}" dy="4" text-anchor="end">{ms} ms</text>"#));
    }
    for workload in rates {
        let x = x(workload);
        let rate = grouped(workload.callers);
        svg.push(format!(
            r#"<text x="{x}" y="{HEIGHT}" dy="20" text-anchor="middle">{rate}</text>"#
        ));
    }
    for (system, colour) in SYSTEMS {
        let mut points = String::new();
        for (x, y) in
            rates.iter().filter_map(|it| Some((x(it), y(results.median(*it, system, figure)?))))
        {
            points += &format!("{x},{y} ");
            svg.push(format!(r#"<circle cx="{x}" cy="{y}" r="4" fill="{colour}"/>"#));
        }
        svg.push(format!(
            r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>"#
        ));
    }
    svg
}

/// Returns the position of a value on a logarithmic axis, from 0 to 1.
fn share(value: f64, first: f64, last: f64) -> f64 {
    (value / first).log(last / first).clamp(0.0, 1.0)
}
