// The dialog that approves a join request by comparing keys.
import { ago, keyGroups, nameOf, platform } from './format.js';
import { Command, Dialog, Icon } from './parts.jsx';
import { act, canChange, go, joinLink, store } from './store.js';

const warnings = (join) => [
  join.name_taken_by && 'A machine in the fleet already has this name.',
  join.address_differs && `It claims a different address: ${join.endpoint}.`,
].filter(Boolean);

export function Approve({ join }) {
  const { joins } = store.fleet;
  const name = nameOf(join);
  const index = joins.indexOf(join);
  const following = joins[index + 1];
  const next = () => go(following && joinLink(following));
  const decide = (action, result) => async (event) => {
    if (event.detail > 1) return; // a double click must not decide the next request too
    const { route } = store;
    const decided = await act(action, { id: join.id, key: join.key }, `${name} was ${result}.`);
    if (decided && route === store.route) next(); // the reader may have moved on meanwhile
  };
  return (
    <Dialog id="approve" title={<>Let <bdi>{name}</bdi> join?</>}>
      <p>Only if <bdi>{name}</bdi> itself shows the same key. On that machine, run:</p>
      <Command text={join.platform?.startsWith('windows/') ? 'pacectl key' : 'sudo pacectl key'} />
      <h3>It must show exactly this</h3>
      <p class="groups">{keyGroups(join.key).map((group) => <span>{group}</span>)}</p>
      <p class="muted small">
        {joins.length > 1 && `Request ${index + 1} of ${joins.length}. `}
        Asked {ago(join.age_ms)} from {join.source}. {join.platform && `${platform(join.platform)}.`}
      </p>
      {warnings(join).map((text) => <p class="warning warn"><Icon name="warn" /> {text}</p>)}
      {!canChange() && <><h3>This page is view only. To decide, run:</h3><Command text="pacectl approve" /></>}
      <p class="row actions">
        {canChange() && (
          <button name="reject" class="quiet danger" onClick={decide('reject', 'rejected')}>Keys differ: reject</button>
        )}
        <button name="skip" onClick={next}>{following ? 'Skip' : 'Not now'}</button>
        {canChange() && (
          <button name="approve" class="primary" onClick={decide('approve', 'approved')}>Keys match: approve</button>
        )}
      </p>
    </Dialog>
  );
}
