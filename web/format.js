// Formats numbers, durations and names for display.

export const number = new Intl.NumberFormat('en').format;
export const count = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const sentence = (text) => (/[.!?…]$/.test(text) ? text : `${text}.`);
// Machines choose their own names. If two have the same, the start of the id tells them apart, as in pacectl.
export function nameOf({ name, id, shared_name: isShared }) {
  if (!name) return id.slice(0, 8);
  return isShared ? `${name} (${id.slice(0, 6)})` : name;
}

// Keys are compared in groups of four, as `pacectl key` prints them.
export const keyGroups = (key) => key.match(/.{1,4}/g);

const units = [['day', 86_400_000], ['hour', 3_600_000], ['minute', 60_000], ['second', 1000]];

export function duration(ms, short = false) {
  const [unit, size] = units.find(([, size]) => ms >= size) ?? units.at(-1);
  const amount = Math.max(1, Math.floor(ms / size));
  return short && unit === 'minute' ? `${amount} min` : count(amount, unit);
}

export function ago(ms, short) {
  if (ms < -60_000) return `${duration(-ms, short)} in the future`; // Clocks may differ by less, and not be wrong.
  return ms < 60_000 ? 'just now' : `${duration(ms, short)} ago`;
}

export function lastSeen(machine) {
  if (machine.status === 'online') return 'now';
  if (machine.heard_ms !== null) return ago(machine.heard_ms);
  return machine.arrived ? 'unknown' : 'never';
}

export const describeHold = ({ login, reason }) => `${reason ?? 'no reason given'} (${login ?? 'an operator'})`;

export const platform = (text = '') =>
  text.replace(/^(linux|windows|darwin)\//, (_, system) => `${system === 'darwin' ? 'macOS' : capital(system)}, `);

// names lists up to three machines of a group: "a, b, c, and 4 more".
export function names(group) {
  const shown = group.first.slice(0, 3).map(nameOf);
  if (group.count > 3) shown.push(`${number(group.count - 3)} more`);
  return new Intl.ListFormat('en').format(shown);
}
