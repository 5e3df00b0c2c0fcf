// A name → the answer of DNS and the way to it. Without a name: the questions that find nothing, as they come.

import { agent, encode, href, isAbroad, query } from './address.js';
import { describe, send, tryToAsk, watch } from './api.js';
import { h, show } from './dom.js';
import { badge } from './health.js';
import { button, command, facts, hostAndPort, link, main, p, prose, table, title } from './parts.js';

export function dig() {
  const name = query.get('name')?.trim();
  const type = query.get('type')?.toUpperCase() || 'A';
  const example = `web.service.${agent.domain}`;
  title(name || 'DNS');
  command('dig -explain', name || example, type);
  const types = [...new Set(['A', 'AAAA', 'SRV', 'TXT', 'PTR', 'CNAME', 'NS', 'SOA', 'MX', 'ANY', type])];
  const result = h('div', {});
  main.append(
    h('h1', {}, 'DNS'),
    h(
      'form',
      { action: href('dig') },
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
      h('button', {}, 'Query'),
    ),
    result,
  );
  if (name)
    tryToAsk('dns/explain', { name, type }).then(({ value, why }) => show(result, why ? p(why) : explanation(value)));
  else if (!isAbroad) offerMisses(result);
  // For the notices alone: an answer is drawn by chance, and should stand still while somebody reads it.
  watch('status/leader', {}, () => {});
}

export function verdict(report) {
  if (report.verdict === 'told') return badge('told', 'in DNS');
  // A healthy instance that another one outranks is not a failure.
  return badge(['standby', 'distant'].includes(report.verdict) ? 'quiet' : 'critical', 'excluded');
}

function explanation({ question, names, asks, answer, message }) {
  const records = lines => lines.length > 0 && h('pre', {}, lines.join('\n'));
  const columns = {
    Instance: row => [row.service_id, ' on ', link('nodes', row.node)],
    Address: row => hostAndPort(row.address, row.port),
    DNS: verdict,
    Reason: row => [row.verdict !== 'told' && `${VERDICT_LABELS[row.verdict] ?? row.verdict}: `, prose(row.reason)],
  };
  return [
    answer
      ? [h('h2', {}, answer.rcode), answer.errors.map(error => p(error.text)), records(answer.answers)]
      : p(`The agent would query its recursors for ${asks.join(', ')}.`),
    h('h2', {}, 'Question'),
    p(`${question.name} ${question.type} over ${question.transport.toUpperCase()} from ${question.client}`),
    names.map(({ name, meaning, outcome, instances }) => [
      h('h2', {}, name),
      p(prose(meaning), ': ', prose(outcome)),
      instances.length > 0 && table(columns, instances),
    ]),
    message && [
      h('h2', {}, 'Message'),
      facts({
        Size: `${message.bytes} of ${message.bytes_max} bytes${message.is_truncated ? ', truncated' : ''}`,
        Omitted: message.left_out.join('; '),
        Cache: prose(answer.cache),
      }),
      records([...answer.authorities, ...answer.additionals]),
    ],
  ];
}

function offerMisses(parent) {
  const rows = h('div', {});
  const start = button('Watch for queries with no results', async () => {
    // An agent lets few read its log at a time.
    const hidden = new AbortController();
    document.addEventListener('visibilitychange', () => hidden.abort(), { once: true });
    start.hidden = true;
    await followMisses(rows, hidden.signal).catch(
      async fault => hidden.signal.aborted || show(rows, p(await describe(fault))),
    );
    start.hidden = false;
  });
  parent.append(start, rows);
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
