// Rollout: how many machines have the newest configuration.
import { ago, capital, count, duration, names, number, sentence } from './format.js';
import { Action, Command, Icon, Section } from './parts.jsx';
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

// Reasons says why machines wait, with the most common reason first.
function Reasons({ machines }) {
  const byReason = new Map();
  for (const machine of machines) {
    const reason = machine.configuration_error ?? '';
    if (!byReason.has(reason)) byReason.set(reason, []);
    byReason.get(reason).push(machine);
  }
  return [...byReason].sort(([, a], [, b]) => b.length - a.length).slice(0, maxReasons).map(([reason, waiting]) => (
    <p key={reason} class="small muted">{capital(waiting[0].configuration)} on {names(waiting)}: {sentence(reason)}</p>
  ));
}

// Stage says which machines the newest push is limited to, and how to go on.
function Stage({ stage, complete }) {
  const nameOf = (word) => store.fleet.byID.get(word)?.name ?? word;
  const selectors = stage.selectors.map((words) => words.map(nameOf).join(' ')).join(' and ');
  const outside = stage.kept
    ? `${count(stage.outside, 'machine keeps', 'machines keep')} #${stage.kept}`
    : `${count(stage.outside, 'machine is', 'machines are')} outside the stage`;
  return (
    <div id="stage">
      <p class="small">This push is only for <span class="name">{selectors}</span>. {outside}.</p>
      {complete && <Command text="pacectl rollout extend --all" />}
    </div>
  );
}

function Progress() {
  const { rollout, paused, now } = store.fleet;
  const targets = (state) => inState(state).filter((machine) => !machine.outside_stage);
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
      {rollout?.stage && <Stage stage={rollout.stage} complete={rollout.progress === 'staged'} />}
      <Reasons machines={inState('deferred')} />
      <Reasons machines={inState('needs reboot').filter((m) => m.reboot_deferred)} />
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
    </div>
  );
}

// Repairs counts the machines by their latest repair, and names the groups whose repairs are suspended.
function Repairs() {
  const { machines, rollout, now } = store.fleet;
  const repairs = machines.map((machine) => machine.repair).filter(Boolean);
  if (repairs.length === 0) return null;
  const counts = ['running', 'deferred', 'failed', 'repaired']
    .map((state) => [repairs.filter((repair) => repair.state === state).length, state])
    .filter(([size]) => size > 0)
    .map(([size, state]) => `${number(size)} ${state}`);
  return (
    <p id="repairs" class="small muted">
      Repairs in the last 24 hours: {counts.join(', ')}.
      {rollout?.repairs_suspended?.map(({ group, until }) => (
        <> Suspended for another {duration(until * 1000 - now)} in <span class="name">{group}</span>.</>
      ))}
    </p>
  );
}

export const Rollout = () => <Section id="rollout" title="Rollout"><Progress /><Repairs /></Section>;
