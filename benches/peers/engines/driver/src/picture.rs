//! The first table as an SVG picture: a panel of bars for each workload.

use crate::plan::{System, Workload};
use crate::results::{Results, THROUGHPUT, number};
use crate::tables::{is_ordinary, label};

const SYSTEMS: [System; 4] =
    [System::Execute, System::Propose, System::Dragonboat, System::Hashicorp];
const MARGIN: usize = 20;
const TITLE_HEIGHT: usize = 64;
const PANEL_WIDTH: usize = 400;
const PANEL_HEIGHT: usize = 128;
const NAME_WIDTH: usize = 112;
const BAR_WIDTH_MAX: f64 = 200.0;

/// The picture has a background of its own, because the theme of a page can differ from that of
/// the browser.
const STYLE: &str = "<style>
svg { font: 13px system-ui, sans-serif }
text { fill: #1f2328 } .page { fill: #fff } .ours { fill: #0969da } .theirs { fill: #8c959f }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .page { fill: #0d1117 } .ours { fill: #4493f8 } .theirs { fill: #6e7681 }
}
</style>";

/// Returns the picture, or `None` if none of its workloads has run.
pub fn picture(results: &Results) -> Option<String> {
    let workloads = results.workloads(is_ordinary);
    workloads.first()?;
    let width = 2 * MARGIN + 2 * PANEL_WIDTH;
    let height = TITLE_HEIGHT + workloads.len().div_ceil(2) * PANEL_HEIGHT;
    let title = "Calls per second: three processes, TCP, every write synced";
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img">
<title>{title}</title>
{STYLE}
<rect class="page" width="{width}" height="{height}" rx="6"/>
<text x="{MARGIN}" y="28" font-size="16" font-weight="600">{title}</text>
<text x="{MARGIN}" y="48">Longer is better. Each panel has its own scale.</text>
"#
    );
    for (at, workload) in workloads.into_iter().enumerate() {
        let x = MARGIN + at % 2 * PANEL_WIDTH;
        let y = TITLE_HEIGHT + at / 2 * PANEL_HEIGHT;
        svg += &format!("<g transform=\"translate({x} {y})\">\n{}</g>\n", panel(results, workload));
    }
    Some(svg + "</svg>\n")
}

fn panel(results: &Results, workload: Workload) -> String {
    let bar = |system| Some((system, results.median(workload, system, THROUGHPUT)?));
    let bars: Vec<_> = SYSTEMS.into_iter().filter_map(bar).collect();
    let longest = bars.iter().map(|(_, calls)| *calls).fold(1.0, f64::max);
    let mut svg = format!("<text y=\"18\" font-weight=\"600\">{}</text>\n", label(workload));
    for (at, (system, calls)) in bars.into_iter().enumerate() {
        let (class, prefix) =
            if system.is_kontiki() { ("ours", "Kontiki ") } else { ("theirs", "") };
        let top = 28 + 21 * at;
        let baseline = top + 12;
        let width = (BAR_WIDTH_MAX * calls / longest).round() as usize;
        svg += &format!(
            r#"<text y="{baseline}">{prefix}{}</text><rect class="{class}" x="{NAME_WIDTH}" y="{top}" width="{width}" height="15"/><text x="{}" y="{baseline}">{}</text>
"#,
            system.name(),
            NAME_WIDTH + width + 6,
            number(calls),
        );
    }
    svg
}
