// Machines: the searchable list.
import { useMemo, useState } from 'preact/hooks';
import { capital, duration, number, withWait } from './format.js';
import { Icon, MachineLink } from './parts.jsx';
import { hasState, isTroubled, showMachines, store, troubledStates, update } from './store.js';

const pageSize = 30; // drawing more rows makes typing slow
const maxLabels = 200; // in the label menu; the search box still finds the other labels
const states = [
  'online', 'offline', 'up to date', 'behind', 'outdated', 'applying', 'failed', ...troubledStates,
  'deferred', 'held', 'skipped',
];
const columns = ['Name', 'Role', 'Status', 'Push', 'Configuration', 'System', 'Version', 'Labels'];
const icons = {
  failed: 'bad', outdated: 'clock', deferred: 'clock', 'needs reboot': 'clock', applying: 'half', held: 'pause',
};

function describeConfiguration({ configuration, deferral, reboot_deferred: rebootsLater }) {
  if (deferral) return `${configuration}, deferred`;
  if (rebootsLater) return 'waiting to reboot';
  return configuration ?? store.fleet.unconfigured;
}

function Row({ machine }) {
  const icon = isTroubled(machine) ? 'bad' : icons[machine.configuration];
  const away = machine.status === 'offline' && machine.heard_ms >= 60_000;
  const [state, hold] = withWait(describeConfiguration(machine), machine).split('; ');
  return useMemo(() => (
    <tr>
      <th scope="row"><MachineLink machine={machine} /></th>
      <td class={machine.role === 'learner' ? 'role muted' : 'role'}>{machine.title}</td>
      <td class="status">
        <span class={machine.status}>{capital(machine.status)}</span>
        {away && <small class="muted"> for {duration(machine.heard_ms, true)}</small>}
      </td>
      <td class="push muted">{machine.push && `#${machine.push}`}</td>
      <td class={`config ${icon ?? 'muted'}`}>
        {icon && <Icon name={icon} />}{capital(state)}
        {hold && <small class="warn"> {hold}</small>}
      </td>
      <td class="system muted">{machine.system}</td>
      <td class="version muted">{machine.version}</td>
      <td class="labels muted">{machine.labels.map((label) => <><span>{label}</span> </>)}</td>
    </tr>
  ), [machine]);
}

function matching(machines, { text, state, label }) {
  const words = text.toLowerCase().split(/\s+/);
  const hasWord = (m, word) => m.search.includes(word) || (word.length >= 6 && m.id.startsWith(word));
  return machines.filter((m) =>
    (!state || hasState(m, state)) && (!label || m.labels.includes(label)) && words.every((word) => hasWord(m, word)));
}

export function Machines() {
  const { fleet: { machines, labels }, filter } = store;
  const [expanded, setExpanded] = useState({}); // applies until the filter changes
  const limit = expanded.filter === filter ? expanded.limit : pageSize;
  const found = useMemo(() => matching(machines, filter), [machines, filter]);
  const labelOptions = useMemo(
    () => labels.slice(0, maxLabels).map((label) => <option key={label} value={label}>{label}</option>), [labels]);
  const bind = (field) => ({
    value: filter[field],
    onInput: (event) => update({ filter: { ...filter, [field]: event.target.value } }),
  });
  return (
    <section id="machines" aria-labelledby="h-machines">
      <div class="bar" role="search">
        <h2 id="h-machines" tabindex="-1">
          Machines{' '}
          <span class="muted" role="status">
            {found.length < machines.length && `${number(found.length)} of `}{number(machines.length)}
          </span>
        </h2>
        <input id="find" type="search" aria-label="Search machines" aria-keyshortcuts="/" autocomplete="off"
          spellcheck={false} placeholder="Search name, address, label" {...bind('text')} />
        <select aria-label="Status" {...bind('state')}>
          <option value="">Any status</option>
          {states.map((state) => <option value={state}>{capital(state)}</option>)}
        </select>
        <select aria-label="Label" hidden={labels.length === 0} {...bind('label')}>
          <option value="">Any label</option>
          {labelOptions}
        </select>
      </div>
      <div class="card">
        <table hidden={found.length === 0}>
          <thead><tr>{columns.map((column) => <th scope="col">{column}</th>)}</tr></thead>
          <tbody>{found.slice(0, limit).map((machine) => <Row key={machine.id} machine={machine} />)}</tbody>
        </table>
        {found.length === 0 && (
          <p class="nothing">
            No machine matches. <button class="quiet" onClick={() => showMachines('')}>Clear the search</button>
          </p>
        )}
        {found.length > limit && (
          <p class="nothing more muted">
            Showing {number(limit)} of {number(found.length)}.
            <button name="more" onClick={() => setExpanded({ filter, limit: limit + 4 * pageSize })}>Show more</button>
          </p>
        )}
      </div>
    </section>
  );
}
