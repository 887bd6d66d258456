// Formats numbers for people, with the units that etcdctl uses. It avoids `Intl`, because loading
// the locale data delays the first page.

/** "1,234,567" */
export function formatCount(count: number): string {
  return String(Math.round(count)).replace(/\B(?=(\d{3})+$)/g, ",");
}

/** "1 key", "2,000 keys" */
export function plural(count: number, one: string, many = `${one}s`): string {
  return `${formatCount(count)} ${count === 1 ? one : many}`;
}

/** Scales by powers of 1,000, and keeps one decimal below 10. */
function scale(value: number, units: string[]): string {
  let step = 0;
  for (; value >= 999.5 && step < units.length - 1; step++) value /= 1000;
  return `${value < 9.95 ? Number(value.toFixed(1)) : Math.round(value)}${units[step]}`;
}

/** "512 B", "2.1 GB" */
export function formatSize(bytes: number): string {
  return scale(Math.round(bytes), [" B", " kB", " MB", " GB", " TB", " PB"]);
}

/** "0.5", "12", "3.4k" */
export function formatRate(rate: number): string {
  return scale(rate, ["", "k", "M", "G"]);
}

/** "250 µs", "1.5 ms", "42 s", "3 min 5 s", "2 h 10 min", "4 d 1 h" */
export function formatDuration(milliseconds: number): string {
  if (milliseconds <= 0) return "0 s";
  if (milliseconds < 59_500) return scale(milliseconds * 1000, [" µs", " ms", " s"]);
  const seconds = Math.round(milliseconds / 1000);
  const pair = (total: number, base: number, large: string, small: string) =>
    `${formatCount(Math.floor(total / base))} ${large}` +
    (total % base ? ` ${total % base} ${small}` : "");
  if (seconds < 3600) return pair(seconds, 60, "min", "s");
  if (seconds < 86_400) return pair(Math.floor(seconds / 60), 60, "h", "min");
  return pair(Math.floor(seconds / 3600), 24, "d", "h");
}

/** "42%", "<1%" */
export function formatPercent(fraction: number): string {
  return fraction > 0 && fraction < 0.01 ? "<1%" : `${Math.round(fraction * 100)}%`;
}

/** The id of a member or a lease in hexadecimal, as etcdctl takes it. */
export function formatId(id: bigint): string {
  return id.toString(16);
}

/** "14:03:59", in local time. */
export function formatTime(epochMilliseconds: number): string {
  const date = new Date(epochMilliseconds);
  const parts = [date.getHours(), date.getMinutes(), date.getSeconds()];
  return parts.map((part) => String(part).padStart(2, "0")).join(":");
}

/** Orders names so that "member-2" comes before "member-10". */
export function compareNames(one: string, other: string): number {
  const padded = (name: string) => name.replace(/\d+/g, (digits) => digits.padStart(20, "0"));
  return Number(padded(one) > padded(other)) - Number(padded(one) < padded(other));
}
