// Numbers as text. A value that is not known (null) becomes a dash.

const UNKNOWN = "–";

const known = (format) => (value) => (value === null ? UNKNOWN : format(value));
const digits = (value) => String(Number(value.toPrecision(value < 100 ? 2 : 3)));

export const count = known((value) => Math.round(value).toLocaleString("en-US"));

export const compact = (value) => value.toLocaleString("en-US", { notation: "compact" });

export const bytes = known((value) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  const scaled = value / 1024 ** power;
  return `${scaled.toFixed(power > 0 && scaled < 100 ? 1 : 0)} ${units[power]}`;
});

/** Formats a short time, given in milliseconds. */
export const duration = known((ms) => (ms < 1000 ? `${digits(ms)} ms` : `${digits(ms / 1000)} s`));

/** Formats the time since an event, given in milliseconds. */
export function ago(ms) {
  const units = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000]];
  const [unit, size] = units.find(([, length]) => ms >= 2 * length) ?? ["s", 1000];
  return `${Math.floor(ms / size)} ${unit} ago`;
}
