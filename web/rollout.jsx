// Rollout: how many machines have the newest configuration.
import { ago, count, names, number, sentence } from './format.js';
import { Action, Command, Icon, Reason, Section } from './parts.jsx';
import { inState, isTroubled, showMachines, store, troubledStates } from './store.js';

const colours = {
  'up to date': 'good',
  failed: 'bad',
  ...Object.fromEntries(troubledStates.map((state) => [state, 'bad'])),
  'needs reboot': 'warn',
  applying: 'accent',
  held: 'warn',
  deferred: '',
  outdated: '',
};

function Canary({ name }) {
  const machine = store.fleet.machines.find((m) => m.name === name) ?? {};
  const state = machine.configuration;
  const otherwise = isTroubled(machine) ? 'needs attention' : 'goes first';
  const verdict = { 'up to date': 'is fine', failed: 'failed' }[state] ?? otherwise;
  return <>The canary, <span class="name">{name}</span>, {verdict}.</>;
}

const maxReasons = 5;
const maxSites = 3;

// Reasons says why machines wait, with the most common reason first.
function Reasons({ title, machines }) {
  const byReason = new Map();
  for (const machine of machines) {
    const reason = machine.deferral ?? machine.configuration_error ?? 'No reason is known';
    if (!byReason.has(reason)) byReason.set(reason, []);
    byReason.get(reason).push(machine);
  }
  const shown = [...byReason].sort(([, a], [, b]) => b.length - a.length).slice(0, maxReasons);
  const others = shown.reduce((left, [, waiting]) => left - waiting.length, machines.length);
  return machines.length > 0 && (
    <div class="waits">
      <h4 class="small">{title}</h4>
      {shown.map(([reason, waiting]) => (
        <Reason key={reason}><span class="name">{names(waiting)}</span>: {sentence(reason)}</Reason>
      ))}
      {others > 0 && <p class="small muted">{count(others, 'machine waits', 'machines wait')} for other reasons.</p>}
    </div>
  );
}

// Sites lists the sites that wait for the bundle to cross their link.
const Sites = ({ sites }) => (
  <div id="sites" class="waits">
    <h4 class="small">{count(sites.length, 'site waits for its link', 'sites wait for their links')}</h4>
    {sites.slice(0, maxSites).map(({ name, machines, left, isolated }) => (
      <p key={name} class="small muted">
        <span class="name">{name}</span>: {Math.max(left / 1e6, 0.1).toFixed(1)} MB left
        for {count(machines, 'machine')}.
        {isolated && ' They cannot reach each other, so each needs a copy. To share one, open their fleet port.'}
      </p>
    ))}
  </div>
);

const needsAttention = (machine) => machine.configuration === 'failed' || isTroubled(machine);

// Stage says which machines the newest push is limited to, and how to go on.
function Stage({ stage, complete }) {
  const nameOf = (word) => store.fleet.byID.get(word)?.name ?? word;
  const selectors = stage.selectors.map((words) => words.map(nameOf).join(' ')).join(' and ');
  // A machine that needs attention may not have the last finished push.
  const allKeep = stage.kept && !store.fleet.machines.some((m) => m.outside_stage && needsAttention(m));
  const outside = allKeep
    ? `${count(stage.outside, 'machine keeps', 'machines keep')} push #${stage.kept}`
    : `${count(stage.outside, 'machine is', 'machines are')} outside the stage`;
  const newest = store.fleet.rollout.history?.[0];
  const extend = `pacectl rollout extend --all${newest ? ` --push=${newest.number}` : ''}`;
  return (
    <div id="stage" class="waits">
      <h4 class="small">Stage</h4>
      <p class="small muted">
        Only for <span class="name">{selectors}</span>. {outside}.{complete && ' To go on, run:'}
      </p>
      {complete && <Command text={extend} />}
    </div>
  );
}

function Progress() {
  const { rollout, paused, now } = store.fleet;
  const targets = (state) => inState(state).filter((m) => m.configuration === state && !m.outside_stage);
  const parts = [];
  let total = 0;
  for (const [state, colour] of Object.entries(colours)) {
    const size = targets(state).length;
    if (size) parts.push({ state, colour, size, start: total });
    total += size;
  }
  const current = targets('up to date').length;
  if (store.fleet.unconfigured === 'unknown') return <p class="card nothing">Unknown until the leader answers.</p>;
  if (!paused && !rollout && total === 0) {
    return (
      <div class="card padded">
        <p>Nothing was pushed yet. To configure your machines, run:</p>
        <Command text="pacectl push FOLDER" />
      </div>
    );
  }
  if (!paused && !rollout?.why && !rollout?.stage && total > 0 && current === total) {
    const who = total === store.fleet.machines.length ? 'All machines' : 'All configured machines';
    return (
      <p id="done" class="card nothing">
        <Icon name="good" />
        <span>{who} {rollout ? <>have <code class="bundle">{rollout.bundle}</code></> : 'are up to date'}.</span>
      </p>
    );
  }
  const percent = (n) => `${(100 * n) / total}%`;
  return (
    <div class="card rollout">
      <div>
        <h3>{number(current)} of {count(total, 'machine')} {current === 1 ? 'is' : 'are'} up to date</h3>
        {rollout && (
          <p class="small muted"><code>{rollout.bundle}</code>, started {ago(now - rollout.started * 1000)}</p>
        )}
      </div>
      <svg class="progress" aria-hidden="true">
        {parts.map(({ colour, start, size }) => colour && (
          <rect class={colour} x={percent(start)} width={percent(size)} height="100%" />
        ))}
      </svg>
      <ul class="counts small">
        {parts.map(({ state, colour, size }) => (
          <li key={state}>
            <button class="plain" name={state} onClick={() => showMachines(state)}>
              <b class={colour}>{number(size)}</b> {state}
            </button>
          </li>
        ))}
      </ul>
      <p class="small muted">
        {paused && <strong class="warn">Paused{rollout?.why ? ':' : '.'} </strong>}
        {rollout?.why ? sentence(rollout.why) : rollout?.canary && <Canary name={rollout.canary} />}
        {rollout && !paused && !rollout.done && rollout.progress !== 'staged'
          && ` The rollout stops when a canary, a voter or ${count(rollout.max_failures, 'learner')} fail.`}
      </p>
      {rollout && paused && (
        <p class="small muted">Push a fix, or roll back with <code>pacectl rollback</code></p>
      )}
      {!paused && <p><Action name="pause" done="The rollout is paused.">Pause</Action></p>}
      {rollout?.stage && <Stage stage={rollout.stage} complete={rollout.progress === 'staged'} />}
      <Reasons title="Deferred" machines={inState('deferred')} />
      <Reasons title="Waiting to reboot" machines={inState('needs reboot').filter((m) => m.reboot_deferred)} />
      {rollout?.sites && <Sites sites={rollout.sites} />}
    </div>
  );
}

export const Rollout = () => <Section id="rollout" title="Rollout"><Progress /></Section>;
