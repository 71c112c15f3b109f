// A machine's own history of attempts and runs. Only a person who is signed in can read it.
import { useState } from 'preact/hooks';
import { ago, sentence } from './format.js';
import { loadOutput, store } from './store.js';

function Entry({ entry }) {
  const at = new Date(entry.at * 1000);
  const signers = entry.signers ?? [];
  async function showOutput() {
    await loadOutput(store.route, entry.attempt);
    document.getElementById('output')?.scrollIntoView();
  }
  return (
    <li>
      <div>
        <p><b>{entry.attempt}</b> {entry.what}</p>
        <p class="small muted">
          {signers.map(({ name, fingerprint }) => <><span title={fingerprint}>{name || fingerprint}</span>, </>)}
          <span class={entry.outcome === 'failed' ? 'bad' : ''}>{entry.result}</span>
          {' '}
          <button class="plain small accent" aria-label={`Output of attempt ${entry.attempt}`} onClick={showOutput}>
            Output
          </button>
        </p>
      </div>
      <time dateTime={at.toJSON()} title={at.toLocaleString()}>{ago(store.fleet.now - at, true)}</time>
    </li>
  );
}

export function Journal() {
  const [limit, setLimit] = useState(5);
  const { error, entries = [] } = store.journal ?? {};
  if (!error && entries.length === 0) return null;
  return (
    <section id="journal">
      <h3>History</h3>
      {error
        ? <p class="small muted">{sentence(error)} Below is only what the voters know.</p>
        : <ol>{entries.slice(0, limit).map((entry) => <Entry key={entry.attempt} entry={entry} />)}</ol>}
      {entries.length > limit && (
        <button class="plain small accent" onClick={() => setLimit(limit + 50)}>Show older history</button>
      )}
    </section>
  );
}
