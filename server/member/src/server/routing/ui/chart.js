// A chart of the last two minutes, with up to two curves and a mark for each new leader.

const SPAN_MS = 120_000;
/** Samples that are further apart are not joined: the member was paused between them. */
const GAP_MS = 3000;

/**
 * Draws a chart into `figure`. Each of `fields` names a curve in `samples`, where a value may be
 * null. `label` formats a value of the scale.
 */
export function drawChart(figure, { samples, fields, marks, label }) {
  if (!figure.firstChild) {
    figure.append(document.getElementById("chart").content.cloneNode(true));
  }
  const shown = samples.filter(isShown);
  const top = roundUp(Math.max(0, ...fields.flatMap((field) => shown.map((it) => it[field] ?? 0))));
  const [upper, middle] = figure.querySelectorAll(".scale span");
  upper.textContent = label(top);
  middle.textContent = label(top / 2);

  const draw = (selector, parts) => figure.querySelector(selector).setAttribute("d", parts.join(""));
  fields.forEach((field, at) => {
    const kind = ["first", "second"][at];
    const point = (sample) => `${x(sample)} ${(100 - (100 * sample[field]) / top).toFixed(1)}`;
    const runs = unbroken(shown, field);
    const line = (run) => run.map(point).join("L");
    draw(`.curve.${kind}`, runs.map((run) => `M${line(run)}h0`));
    draw(`.area.${kind}`, runs.map((run) => `M${x(run[0])} 100L${line(run)}V100Z`));
  });
  draw(".marks", marks.filter(isShown).map((mark) => `M${x(mark)} 0V100`));
}

function isShown(event) {
  return event.age_ms <= SPAN_MS;
}

function x(event) {
  return (100 - (100 * event.age_ms) / SPAN_MS).toFixed(2);
}

/** Returns the next round number whose half is round too; at least 2. */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)));
  return [2, 4, 6, 8, 10].map((step) => step * power).find((top) => top >= value);
}

/** Splits samples, oldest first, where a value is missing. */
function unbroken(samples, field) {
  const runs = [];
  let previous = null;
  for (const sample of samples) {
    if (sample[field] === null) {
      previous = null;
      continue;
    }
    if (previous === null || previous.age_ms - sample.age_ms > GAP_MS) {
      runs.push([]);
    }
    runs.at(-1).push(sample);
    previous = sample;
  }
  return runs;
}
