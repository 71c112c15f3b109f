// The page answers three questions: is all well, what needs me, and which machines are behind?
import { render } from 'preact';
import { useMemo } from 'preact/hooks';
import { Activity } from './activity.jsx';
import { Approve } from './approve.jsx';
import { Attention, attentionItems } from './attention.jsx';
import { count, nameOf, number } from './format.js';
import { History } from './history.jsx';
import { Machines } from './machines.jsx';
import { Panel } from './panel.jsx';
import { Message, NoConnection } from './parts.jsx';
import { Queue } from './queue.jsx';
import { Rollout } from './rollout.jsx';
import { canChange, followAddress, machineWith, refresh, signOut, store } from './store.js';

function Verdict({ items }) {
  const { node, leader, verdict, summary } = store.fleet;
  if (store.lost) return <p id="lost" class="bad"><NoConnection /> This is how things were then.</p>;
  const needs = items.length > 0 && `${count(items.length, 'thing needs', 'things need')} your attention.`;
  if (!leader) { // The other machines may have one.
    return (
      <p class="bad">
        <strong>{node.name} reaches no leader.</strong> Changes have to wait, and this page may be out of date.
      </p>
    );
  }
  if (verdict.level === 'critical') return <p class="bad">There is a problem. <strong>{needs}</strong></p>;
  if (verdict.level === 'warning') return <p class="warn">Working, but with a warning. <strong>{needs}</strong></p>;
  if (needs) return <p>Working normally. <strong>{needs}</strong></p>;
  const { 'up to date': _, ...others } = summary.configuration ?? {};
  const behind = Object.values(others).reduce((sum, machines) => sum + machines, 0);
  const [machines, state] = behind ? [behind, 'behind'] : [summary.offline?.count, 'offline'];
  if (machines) return <p>Working normally. {count(machines, 'machine is', 'machines are')} {state}.</p>;
  return <p>Everything is working.</p>;
}

function Session() {
  const { node, leader } = store.fleet;
  if (store.lost) return <p class="small muted">Reconnecting. Check your ssh tunnel, if you use one.</p>;
  const signOutButton = store.sessionEnds > 0
    && <button name="sign-out" class="quiet" onClick={signOut}>Sign out</button>;
  if (canChange()) {
    const ends = new Date(store.sessionEnds).toTimeString().slice(0, 5);
    return <p class="row small muted">You can make changes until {ends} {signOutButton}</p>;
  }
  if (store.signInError) {
    return <p id="refused" class="row small bad" role="alert">{store.signInError} {signOutButton}</p>;
  }
  const voter = leader ? nameOf(leader) : 'a voter';
  const where = node.mode === 'learner' ? voter : node.name;
  return (
    <p id="view-only" class="row small muted">
      <span>
        {store.signedOut ? <strong id="signed-out" class="warn" role="alert">{store.signedOut}</strong> : 'View only.'}
        {' '}To make changes, run <code>pacectl dashboard</code> on {where}.
      </span>
      {signOutButton}
    </p>
  );
}

const Past = () => <div class="past"><History /><Activity /></div>;

function Page() {
  const { fleet, route, lost } = store;
  const activity = useMemo(() => <Past />, [fleet]); // too slow to redraw on every key press
  if (!fleet) {
    return <header><div><h1>The fleet</h1><p>{lost ? 'No connection. Retrying…' : 'Loading…'}</p></div></header>;
  }
  const items = attentionItems(fleet);
  const urgent = items.filter((item) => item.icon !== 'info');
  const badge = lost ? 'no connection' : urgent.length;
  document.title = badge ? `(${badge}) The fleet` : 'The fleet';
  const machine = machineWith(route.get('machine'));
  // The key is part of the URL, so an attacker cannot swap the request while the user compares the key.
  const join = fleet.joins.find((j) => j.id === route.get('approve') && j.key === route.get('key'));
  const unknown = fleet.summary.unknown?.count;
  return (
    <>
      <a class="skip" href="#h-machines">Skip to the machines</a>
      <header>
        <div>
          <h1>The fleet</h1>
          <Verdict items={urgent} />
          <p class="muted small">
            {count(fleet.summary.machines, 'machine')}, {number(fleet.summary.online)} online
            {unknown > 0 && `, ${number(unknown)} unknown`}. {count(fleet.node.voters, 'voter')}
            {fleet.leader && `, led by ${nameOf(fleet.leader)}`}.
            {!fleet.queue && ` ${fleet.helper}`}
            {fleet.inventory && ` ${fleet.inventory}`}
          </p>
        </div>
        <Session />
      </header>
      <main class={lost ? 'stale' : ''}>
        <Attention items={items} />
        <div class="now"><Queue /><Rollout /></div>
        <Machines />
        {activity}
      </main>
      {machine && <Panel key={machine.id} machine={machine} />}
      {join && <Approve key={join.id + join.key} join={join} />}
      <Message />
    </>
  );
}

store.render = () => render(<Page />, document.getElementById('page'));
addEventListener('hashchange', followAddress);
addEventListener('visibilitychange', () => document.hidden || refresh());
addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.target.closest('input, dialog')) return;
  event.preventDefault();
  document.getElementById('find')?.focus();
});
followAddress().then(refresh);
