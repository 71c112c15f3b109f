// Queue: which machines wait for the helper's answer, and why. It follows `pacectl queue`.
import { duration, nameOf, number, sentence } from './format.js';
import { MachineLink, Reason, Section } from './parts.jsx';
import { store } from './store.js';

// The node's word for each state, and the word that people read. Those that need attention come first.
const states = [
  { state: 'backing off', label: 'failed', colour: 'bad' },
  { state: 'deferred', label: 'deferred', colour: 'warn' },
  { state: 'running', label: 'running', colour: 'accent' },
  { state: 'waiting', label: 'waiting' },
  { state: 'delayed', label: 'delayed' },
  { state: 'none', label: 'not queued' },
  { state: 'confirmed', label: 'provisioned', colour: 'good' },
];

function Entry({ entry }) {
  const { state, stage, attempt, why, due_ms: due } = entry;
  const reason = state === 'running' ? `step ${stage}, attempt ${attempt + 1}` : why; // attempt counts finished tries
  return (
    <Reason>
      <MachineLink machine={{ id: entry.id, name: nameOf(entry) }} />: {sentence(reason ?? 'no reason is known')}
      {due >= 1000 && ` Next retry in ${duration(due)}.`}
    </Reason>
  );
}

const Group = ({ group: { label, colour, count, first } }) => (
  <div class="waits" data-state={label}>
    <h3 class="small"><span class={colour}>{number(count)}</span> {label}</h3>
    {label !== 'provisioned' && first.map((entry) => <Entry key={entry.id} entry={entry} />)}
    {label !== 'provisioned' && count > first.length && (
      <p class="small muted">For {number(count - first.length)} more, run <code>pacectl queue</code></p>
    )}
  </div>
);

export function Queue() {
  const { queue } = store.fleet;
  if (!queue) return null;
  const groups = states.map((known) => ({ ...known, ...queue.states[known.state] })).filter((group) => group.count);
  return (
    <Section id="queue" title="Queue">
      <div class="card rollout">
        {queue.paused && <Reason colour="warn"><strong>Paused:</strong> {sentence(queue.paused)}</Reason>}
        {groups.length === 0 && <p>The queue is empty.</p>}
        {groups.map((group) => <Group key={group.state} group={group} />)}
      </div>
    </Section>
  );
}
