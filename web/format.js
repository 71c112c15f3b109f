// Formats numbers, durations and names for display.

export const number = new Intl.NumberFormat('en').format;
export const count = (n, one, many = `${one}s`) => `${number(n)} ${n === 1 ? one : many}`;
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const sentence = (text) => (/[.!?…]$/.test(text) ? text : `${text}.`);
export const nameOf = (machine) => machine.name || machine.id.slice(0, 8);

// Keys are compared in groups of four, as `pacectl key` prints them.
export const keyGroups = (key) => key.match(/.{1,4}/g);

const units = [['day', 86_400_000], ['hour', 3_600_000], ['minute', 60_000], ['second', 1000]];

export function duration(ms) {
  const [unit, size] = units.find(([, size]) => ms >= size) ?? units.at(-1);
  return count(Math.max(1, Math.floor(ms / size)), unit);
}

export const ago = (ms) => (ms < 60_000 ? 'just now' : `${duration(ms)} ago`);

export function lastSeen(machine) {
  if (machine.status === 'online') return 'now';
  if (machine.heard_ms !== null) return ago(machine.heard_ms);
  return machine.arrived ? 'unknown' : 'never';
}

export const platform = (text = '') =>
  text.replace(/^(linux|windows|darwin)\//, (_, system) => `${system === 'darwin' ? 'macOS' : capital(system)}, `);

// explainFailure splits a machine's error into two sentences: the cause, and the outcome if it is known.
export function explainFailure(error = '') {
  const [, cause, previous] = error.match(/^(.*?)( \(went back to [\d-]+\))?$/s);
  return {
    cause: cause && sentence(cause.replace(/^(apply|check) (?=exited|timed out|failed|did not)/, 'Its $1 script ')),
    outcome: previous ? 'It went back to the previous configuration.' : '',
  };
}

// names lists up to three machines: "a, b, c, and 4 more".
export function names(machines) {
  const shown = machines.slice(0, 3).map(nameOf);
  if (machines.length > 3) shown.push(`${number(machines.length - 3)} more`);
  return new Intl.ListFormat('en').format(shown);
}
