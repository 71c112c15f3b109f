// Activity: the fleet's audit log in words.
import { useState } from 'preact/hooks';
import { ago, capital } from './format.js';
import { MachineLink, Section } from './parts.jsx';
import { describeSelector, store } from './store.js';

const aboutMachine = {
  found: 'started the fleet',
  approve: 'was approved',
  'approve-auto': 'was approved automatically',
  'pre-approve': 'was approved in advance',
  'withdraw-pre-approval': 'is no longer approved in advance',
  reject: 'was rejected',
  create: 'founded the fleet',
  remove: 'was removed',
  leave: 'left the fleet',
  lead: 'was elected leader',
  move: 'changed its address',
  recover: 'recovered the fleet',
  'queue-reprovision': 'was asked to apply its configuration',
  hold: 'was put on hold',
  'local-hold': 'was put on hold by its own administrator',
  'apply-failed': 'failed to apply its configuration',
  'bundle-lost': 'lost its bundle',
  'attempts-lost': 'has had attempts that the recovered fleet does not know',
  repair: 'was repaired',
  'repair-failed': 'could not be repaired',
  'use-invite': 'used an invite',
  release: 'was released',
};

// withNames replaces the ids in a signed selector.
const withNames = (detail) => detail.replace(/\b[0-9a-f]{32}\b/g, (id) => describeSelector({ only: [id] }));

// isDiff recognizes "pacectl diff". No command can pose as one, because the node would quote its bracket.
const isDiff = (detail) => detail.startsWith('(only a diff ');

// Who names a machine with the start of its id, because a name may pass to another machine.
function Who({ id, name, isMember = !store.fleet.nonMembers.has(id) }) {
  const start = <code class="muted" title={id}>{id.slice(0, 8)}</code>;
  if (!name) return start;
  return <>{isMember ? <MachineLink machine={{ id, name }} /> : <span class="name">{name}</span>} {start}</>;
}

function Several({ count, machines }) {
  const shown = machines.slice(0, 3).map((machine, i) => <>{i > 0 && ', '}<Who {...machine} /></>);
  const more = count > shown.length && `, and ${count - shown.length} more`;
  return <>Each of <b>{count} machines</b>{shown.length > 0 && <> ({shown}{more})</>}</>;
}

// describe returns an audit entry in words, or null if it changes nothing or another entry says the same.
function describe({ did, detail = '', subject = '', name, count = 1, machines = [] }) {
  const approvedAs = ['approve', 'approve-auto'].includes(did) && detail;
  const one = <Who id={subject} name={name || approvedAs} />;
  const who = count > 1 ? <Several count={count} machines={machines} /> : one;
  if (aboutMachine[did]) return <>{who} {aboutMachine[did]}</>;
  switch (did) {
    case 'role': return <>{who} changed its role: {detail}</>;
    case 'set': return <>Setting changed: <code>{detail}</code></>;
    case 'label': return <>The labels of {who} were changed: <code>{detail}</code></>;
    case 'rows': return <>{who} got a changed row of the inventory{detail && <>, with <code>{detail}</code></>}</>;
    case 'set-secret': return <>A secret was set: <code>{withNames(detail)}</code></>;
    case 'remove-secret': return <>The secret <code>{detail}</code> was removed</>;
    case 'run': return isDiff(detail) ? null : <>{who} got a run: <code>{detail}</code></>;
    case 'push': return `A push: ${withNames(detail)}`;
    case 'stop': return `A change stopped: ${detail}`;
    case 'resume': return <>The change <code>{detail}</code> was resumed</>;
    case 'skip': return `A stage was skipped: ${detail}`;
    case 'queue-pause': return 'The rollout was paused';
    case 'queue-resume': return 'The rollout was resumed';
    case 'helper': return <>The fleet now uses the helper on {who}</>;
    case 'helper-ended': return 'The fleet now uses no helper';
    case 'helper-accepted': return <>The machines' values were accepted as those of the helper on {who}</>;
    case 'invite': return 'An invite was created';
    case 'revoke-invite': return 'An invite was revoked';
    case 'set-auto-approve': return `Automatic approval: ${detail}`;
    case 'signers': return `The signers changed: ${detail}`;
    case 'merge-into': return `The fleet began to merge into the fleet ${detail}`;
    case 'established': return null;
    default: return <>{capital(did.replaceAll('-', ' '))}: {who} {detail}</>;
  }
}

export const auditEvents = (entries) =>
  entries.map((entry) => ({ at: entry.at * 1000, text: describe(entry), login: entry.login }))
    .filter((event) => event.text);

// Timeline shows the newest events first. An event is { at: Unix milliseconds, text }.
export function Timeline({ events }) {
  const [limit, setLimit] = useState(8);
  if (events.length === 0) {
    return <p class="muted">{store.fleet.node.mode === 'learner' ? 'Only voters keep this.' : 'Nothing recent.'}</p>;
  }
  const newest = [...events].sort((a, b) => a.at - b.at).reverse().slice(0, limit);
  return (
    <>
      <ol class="activity">
        {newest.map(({ at, text, login }) => (
          <li>
            <span>{text}{login && ` (${login})`}</span>
            <time dateTime={new Date(at).toJSON()} title={new Date(at).toLocaleString()}>
              {ago(store.fleet.now - at, true)}
            </time>
          </li>
        ))}
      </ol>
      {events.length > limit && (
        <button class="plain small accent" onClick={() => setLimit(limit + 50)}>Show older activity</button>
      )}
    </>
  );
}

export function Activity() {
  const { audit, joins, now } = store.fleet;
  const asked = joins.slice(0, 3).map((join) => ({
    at: now - join.age_ms,
    text: <><Who id={join.id} name={join.name} isMember={false} /> asked to join</>,
  }));
  return <Section id="activity" title="Activity"><Timeline events={[...auditEvents(audit), ...asked]} /></Section>;
}
