// Rollout: how many machines have their target, and which changes are on their way.
import { count, describeHold, names, number, sentence } from './format.js';
import { Action, Command, Icon, Reason, Section } from './parts.jsx';
import { describeSelector, showMachines, store } from './store.js';

// The colours of the states that are no problem.
const colours = { 'up to date': 'good', applying: 'accent' };

const maxSites = 3;
const maxChanges = 5;

// Reasons says why machines wait, with the most common reason first.
function Reasons({ title, waits, reasonOf = (m) => m.deferral ?? m.configuration_error }) {
  if (!waits) return null;
  const others = waits.reasons.reduce((left, group) => left - group.count, waits.count);
  return (
    <div class="waits">
      <h4 class="small">{title}</h4>
      {waits.reasons.map((group) => (
        <Reason key={reasonOf(group.first[0])}>
          <span class="name">{names(group)}</span>: {sentence(reasonOf(group.first[0]) ?? 'No reason is known')}
        </Reason>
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

// Targets lists the pushes that are some machine's target.
function Targets() {
  const { targets, rollout } = store.fleet;
  return (
    <div id="targets" class="waits small">
      {targets.map((push) => (
        <p key={push.number}>
          <b>#{push.number}</b> is for <span class="name">{describeSelector(push)}</span>
          <span class="muted"> ({number(push.targets)})</span>
        </p>
      ))}
      {rollout.unselected > 0 && <p class="warn">No push selects {count(rollout.unselected, 'machine')}.</p>}
    </div>
  );
}

const progressColours = { stopped: 'bad', waiting: 'warn', paused: 'warn' };
const lacking = ({ counts }) => Object.values(counts).reduce((sum, machines) => sum + machines, 0);

function describeStage({ number: current, count: stages, machines, next, group, waits_for: waitsFor }) {
  const text = `It is in stage ${current} of ${stages} (${machines}).`;
  return waitsFor ? `${text} The next (${next}) waits for ${waitsFor} in the group “${group}”.` : text;
}

const Skip = ({ stage }) => stage?.skip && (
  <>
    <p class="small muted">
      If the change is good and cannot wait, skip that stage
      {stage.waits_for && `. The next stage may then restart or reboot, even if ${stage.waits_for} is down`}:
    </p>
    <Command text={stage.skip} />
  </>
);

// Changes lists the unfinished changes. The node has put those that need attention first.
function Changes() {
  const changes = store.fleet.changes.filter((change) => change.progress !== 'done');
  return changes.length > 0 && (
    <div id="changes" class="waits">
      <h4 class="small">Changes</h4>
      {changes.slice(0, maxChanges).map((change) => (
        <div key={change.change}>
          <Reason>
            <b class="name">{change.change}</b>:{' '}
            <span class={progressColours[change.progress]}>{change.progress}</span>,{' '}
            {count(lacking(change), 'machine')} to go{change.why ? `: ${sentence(change.why)}` : '.'}
            {change.also && ` The same stop holds back ${change.also.join(', ')}.`}
          </Reason>
          {change.stage && <Reason>{describeStage(change.stage)}</Reason>}
          {change.why && change.progress !== 'paused' && <Skip stage={change.stage} />}
        </div>
      ))}
      {changes.length > maxChanges && <p class="small muted">For more, run <code>pacectl rollout</code></p>}
    </div>
  );
}

const Pause = () => <p><Action name="pause" done="The rollout is paused.">Pause</Action></p>;

function Progress() {
  const { rollout, paused, summary, states, caveat, lacksResults } = store.fleet;
  const sizeOf = (state) => summary.configuration?.[state] ?? 0;
  const parts = [];
  let total = 0;
  for (const { text: state, tone } of states) {
    if (state === 'skipped') continue; // Targets counts the machines that no push selects.
    const colour = tone ?? colours[state];
    const size = sizeOf(state);
    const machines = state === 'held' ? summary.held?.count : size; // a held machine may also be unhealthy
    if (machines) parts.push({ state, colour, size, machines, start: total });
    total += size;
  }
  const current = sizeOf('up to date');
  if (lacksResults) return <p class="card nothing">Unknown until the leader answers.</p>;
  if (!paused && !rollout && total === 0) {
    return (
      <div class="card padded">
        <p>Nothing was pushed yet. To configure your machines, run:</p>
        <Command text="pacectl push FOLDER" />
      </div>
    );
  }
  if (!paused && !rollout?.why && total > 0 && current === total) {
    const who = total === summary.machines ? 'All machines' : 'All configured machines';
    return (
      <div class="card rollout">
        <p id="done" class="done">
          <Icon name={caveat ? 'warn' : 'good'} /> {who} are up to date{caveat && `, ${caveat}`}.
        </p>
        <Pause />
        {rollout && <Targets />}
      </div>
    );
  }
  const percent = (n) => `${(100 * n) / total}%`;
  return (
    <div class="card rollout">
      <h3>{number(current)} of {count(total, 'machine')} {current === 1 ? 'is' : 'are'} up to date</h3>
      <svg class="progress" aria-hidden="true">
        {parts.map(({ colour, start, size }) => colour && (
          <rect class={colour} x={percent(start)} width={percent(size)} height="100%" />
        ))}
      </svg>
      <ul class="counts small">
        {parts.map(({ state, colour, machines }) => (
          <li key={state}>
            <button class="plain" name={state} onClick={() => showMachines(state)}>
              <b class={colour}>{number(machines)}</b> {state}
            </button>
          </li>
        ))}
      </ul>
      {paused ? <p class="small warn"><strong>Paused.</strong></p> : <Pause />}
      {rollout && <Targets />}
      <Changes />
      <Reasons title="Deferred" waits={summary.deferred} />
      <Reasons title="Waiting to reboot" waits={summary.waiting_to_reboot} />
      <Reasons title="Held" waits={summary.held}
        reasonOf={(m) => (m.hold ? describeHold(m.hold) : m.configuration_error)} />
      {rollout?.sites && <Sites sites={rollout.sites} />}
    </div>
  );
}

export const Rollout = () => <Section id="rollout" title="Rollout"><Progress /></Section>;
