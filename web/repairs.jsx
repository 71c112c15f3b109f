// Repairs: the machines that apply their configuration again, because their check has kept failing.
import { ago, capital, duration, number } from './format.js';
import { MachineLink, Reason, Section } from './parts.jsx';
import { store } from './store.js';

const states = ['failed', 'running', 'deferred', 'repaired']; // worst first
const maxListed = 5;

export function describeRepair({ state, why, ended, recent }) {
  if (state === 'running') return 'Running';
  if (state === 'deferred') return why ? `Deferred: ${why}` : 'Deferred';
  return `${capital(state)} ${ago(store.fleet.now - ended * 1000)}, ${recent} of at most 3 in 24 hours`;
}

// Repairs lists each machine's latest repair, and the groups whose repairs are suspended.
export function Repairs() {
  const { machines, rollout, now } = store.fleet;
  const byState = states.map((state) => machines.filter((m) => m.repair?.state === state)).filter((ms) => ms.length);
  const all = byState.flat();
  if (all.length === 0) return null;

  const counts = byState.map((alike) => `${number(alike.length)} ${alike[0].repair.state}`);
  return (
    <Section id="repairs" title="Repairs">
      <ul class="activity">
        {all.slice(0, maxListed).map((machine) => (
          <li key={machine.id}>
            <div>
              <MachineLink machine={machine} />
              <Reason colour={machine.repair.state === 'failed' ? 'bad' : 'muted'}>
                {describeRepair(machine.repair)}
              </Reason>
            </div>
          </li>
        ))}
      </ul>
      {all.length > maxListed && <p class="small muted">In the last 24 hours: {counts.join(', ')}.</p>}
      {rollout?.repairs_suspended?.map(({ group, until }) => (
        <p class="small warn">
          Suspended for another {duration(until * 1000 - now)} in the group <span class="name">{group}</span>,
          because several repairs have failed.
        </p>
      ))}
    </Section>
  );
}
