// What several pages show alike.

import { datacenter, href, isAbroad } from './address.js';
import { h, show } from './dom.js';

export const main = document.querySelector('main');
export const p = (...children) => h('p', {}, children);
export const link = (section, name) => h('a', { href: href(section, name) }, name);
export const button = (text, onclick) => h('button', { type: 'button', onclick }, text);
export const count = (number, one, many = `${one}s`) => `${number.toLocaleString('en')} ${number === 1 ? one : many}`;
export const hostAndPort = (host, port) => `${host.includes(':') ? `[${host}]` : host}:${port}`;

export function title(text, failing = 0) {
  document.title = `${failing ? `(${failing}) ` : ''}${text} · ${datacenter} · lictor`;
}

/** Ends the page with the command that says the same. */
export function command(name, ...words) {
  const quoted = word => (/^[\w./:=-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  if (isAbroad && !name.startsWith('dig')) words.unshift(`-datacenter=${datacenter}`);
  const line = ['lictor', name, ...words.filter(Boolean).map(quoted)].join(' ');
  show(document.querySelector('footer'), 'In a terminal: ', h('code', {}, line));
}

const notices = new Map();

/** Shows a line above the page; without content, takes it away. */
export function notice(key, content) {
  notices.set(key, content && h('p', { 'data-key': key }, content));
  show(
    document.querySelector('aside'),
    [...notices.values()].map(line => line && line.cloneNode(true)),
  );
}

/** Local time and how far away it is; the tooltip has UTC. */
export function time(moment) {
  const date = new Date(moment);
  if (!(date > 0)) return null;
  const minutes = Math.floor(Math.abs(Date.now() - date) / 60_000);
  const span =
    minutes < 120
      ? `${minutes} min`
      : minutes < 2880
        ? `${Math.floor(minutes / 60)} h`
        : `${Math.floor(minutes / 1440)} days`;
  const local = date.toLocaleString([], { timeStyle: 'short', dateStyle: minutes < 720 ? undefined : 'medium' });
  return h('time', { title: date.toISOString().replace(/\.\d+/, '') }, `${local} (${span})`);
}

/** A sentence of the agent's, with its `names` as code and its first "since" in local time. */
export function prose(text) {
  const [said, output] = text.split(/(?<=:\d\dZ)(:.*)/s);
  const pieces = said.split(/(`[^`]*`|\d{4}-\d\d-\d\dT[\d:]{8}Z)/);
  const special = piece => (piece.startsWith('`') ? h('code', {}, piece.slice(1, -1)) : time(piece));
  return [pieces.map((piece, at) => (at % 2 ? special(piece) : piece)), output];
}

/** Labels and values; a label without a value is left out. */
export function facts(...objects) {
  const stated = objects
    .flatMap(object => Object.entries(object ?? {}))
    .filter(([, value]) => value && value.length !== 0);
  return h(
    'dl',
    {},
    stated.map(([label, value]) => [h('dt', {}, label), h('dd', {}, value)]),
  );
}

/** `columns` has a function for each heading, which makes an item's cell. */
export function table(columns, items, keyOf = () => null) {
  const cells = item =>
    Object.entries(columns).map(([heading, cell]) => h('td', { 'data-heading': heading }, cell(item)));
  return h(
    'table',
    {},
    h(
      'thead',
      {},
      h(
        'tr',
        {},
        Object.keys(columns).map(heading => h('th', {}, heading)),
      ),
    ),
    h(
      'tbody',
      {},
      items.map(item => h('tr', { 'data-key': keyOf(item) }, cells(item))),
    ),
  );
}

/** A form that the page handles itself, one submission at a time. */
export function form(submit, ...children) {
  let running;
  const onsubmit = event => {
    event.preventDefault();
    running ??= submit().finally(() => (running = null));
  };
  return h('form', { onsubmit }, children);
}
