// Shows and explains the DNS answer for a name. Without a name, streams the queries that have no results.

import { agent, encode, href, isRemote, query } from './address.js';
import { describeError, send, tryFetchJson, watch } from './api.js';
import { h, show } from './dom.js';
import { badge, isMaintenance } from './health.js';
import { button, card, command, emptyState, facts, heading, hostAndPort, link, main, p, prose } from './parts.js';
import { table, timeWithSeconds, title } from './parts.js';

export function dig() {
  const name = query.get('name')?.trim();
  const type = query.get('type')?.toUpperCase() || 'A';
  const example = `web.service.${agent.domain}`;
  title(name || 'DNS');
  command('dig -explain', name || example, type);
  const types = [...new Set(['A', 'AAAA', 'SRV', 'TXT', 'PTR', 'CNAME', 'NS', 'SOA', 'MX', 'ANY', type])];
  const result = h('div', {});
  const form = h(
    'form',
    { action: href('dig'), autocomplete: 'off' },
    h('input', {
      type: 'search',
      name: 'name',
      value: name,
      placeholder: example,
      autocapitalize: 'off',
      'aria-label': 'Name',
    }),
    h(
      'select',
      { name: 'type', 'aria-label': 'Type' },
      types.map(word => h('option', { selected: word === type }, word)),
    ),
    h('button', { class: 'primary' }, 'Query'),
  );
  // After Back, a browser restores the fields as the user left them, which is with the next query. `autocomplete`
  // prevents that if the document is loaded again, and this handler if it comes from the back/forward cache.
  window.onpageshow = event => event.persisted && form.reset();
  const summary = 'Look up a name, and see why each instance is in the answer or not.';
  main.append(heading('DNS', { summary }), form, result);
  let render;
  if (name)
    tryFetchJson('dns/explain', { name, type }).then(({ value, reason }) => {
      if (reason) return show(result, card(null, emptyState('The lookup failed', reason)));
      const answeredAt = Date.now();
      render = () => show(result, explanation(value, answeredAt));
      render();
    });
  else if (!isRemote) offerMisses(result);
  // Only updates the notices and the answer's age. Answers are shuffled, so refreshing one would disturb the user.
  watch('status/leader', {}, () => render?.());
}

/** An instance that does not fit into one message is in others, because each message has another selection. */
export const isServed = report => ['told', 'over_limit'].includes(report?.verdict);

export function verdict(report) {
  if (isServed(report)) return badge('passing', 'in DNS');
  return badge(isFailure(report) ? 'critical' : 'neutral', 'excluded');
}

/** Neither maintenance, nor a healthy instance that is outranked or has another tag or port, is a failure. */
const isFailure = ({ verdict, check }) =>
  !['standby', 'distant', 'other_tag', 'other_port'].includes(verdict) && !isMaintenance(check ?? '');

function explanation({ question, names, asks, answer, message }, answeredAt) {
  const age = h('small', {}, ' at ', timeWithSeconds(answeredAt));
  const transport = question.transport.toUpperCase();
  const records = lines => lines.length > 0 && h('pre', {}, lines.join('\n'));
  const columns = {
    Instance: row => [row.service_id, ' on ', link('nodes', row.node)],
    Address: addressCell,
    DNS: verdict,
    Reason: row => [row.verdict !== 'told' && `${VERDICT_LABELS[row.verdict] ?? row.verdict}: `, prose(row.reason)],
  };
  return [
    answer
      ? card(
          ['Answer ', badge(answer.rcode === 'NOERROR' ? 'passing' : 'critical', answer.rcode), age],
          answer.errors.map(error => p(error.text)),
          records(answer.answers) || p('The answer has no records.'),
        )
      : card(['Answer', age], p(`The agent would query its recursors for ${asks.join(', ')}.`)),
    names.map(({ name, meaning, outcome, instances }) =>
      card(name, p(prose(meaning), ': ', prose(outcome)), instances.length > 0 && table(columns, instances)),
    ),
    card(
      'Message',
      facts(
        {
          Question: `${question.name} ${question.type} over ${transport} from ${question.client}`,
        },
        message && {
          Size: `${message.bytes} of ${message.bytes_max} bytes${message.is_truncated ? ', truncated' : ''}`,
          Omitted: message.left_out.join('; '),
          Cache: prose(answer.cache),
        },
      ),
      message && records([...answer.authorities, ...answer.additionals]),
    ),
  ];
}

/** Only a very long host wraps, and the port never does. */
function addressCell({ address, port }) {
  const [host, suffix] = hostAndPort(address, port).split(/(?=:\d+$)/);
  return h('span', { class: 'address' }, host, h('span', {}, suffix));
}

function offerMisses(parent) {
  const rows = h('div', {});
  const start = button('Watch for queries with no results', async () => {
    // An agent limits the number of concurrent log readers.
    const hidden = new AbortController();
    document.addEventListener('visibilitychange', () => hidden.abort(), { once: true });
    intro.hidden = true;
    await followMisses(rows, hidden.signal).catch(
      async error => hidden.signal.aborted || show(rows, p(await describeError(error))),
    );
    intro.hidden = false;
  });
  const intro = emptyState('Find misspelled and missing names', 'See which clients ask for them.', start);
  parent.append(card('Queries with no results', intro, rows));
}

async function followMisses(parent, signal) {
  const columns = {
    Query: miss =>
      h(
        'a',
        { href: `${href('dig')}?name=${encode(miss.name)}&type=${encode(miss.type)}` },
        `${miss.name} ${miss.type}`,
      ),
    Status: miss => miss.rcode,
    Reason: miss => miss.reason,
    Client: miss => miss.client,
  };
  const response = await send('agent/monitor', { loglevel: 'debug', logjson: '' }, { signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let misses = [],
    unfinished = '';
  for (;;) {
    show(parent, p(`The last ${MISSES} queries to this agent with no results:`), table(columns, misses));
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (unfinished + value).split('\n');
    unfinished = lines.pop();
    const news = lines
      .filter(line => line.includes('"@message":"question found nothing"'))
      .map(line => JSON.parse(line));
    misses = [...news.reverse(), ...misses].slice(0, MISSES);
  }
}

const MISSES = 50;
const VERDICT_LABELS = { kept: 'eligible', unspellable: 'invalid_address', alias_beside_addresses: 'cname_conflict' };
