// Components and formatting that several pages share.

import { datacenter, href, isRemote } from './address.js';
import { h, show } from './dom.js';

/** @type {HTMLElement} */
export const main = document.querySelector('main');
export const p = (...children) => h('p', {}, children);
export const link = (section, name) => h('a', { href: href(section, name) }, name);
export const number = value => value.toLocaleString('en');
export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;
export const hostAndPort = (host, port) => `${host.includes(':') ? `[${host}]` : host}:${port}`;
export const localityOf = locality => [locality?.Region, locality?.Zone].filter(Boolean).join('/');
export const pairs = object => Object.entries(object ?? {}).flatMap(([key, value]) => (value ? `${key}=${value}` : []));

/**
 * A button that ignores clicks until the promise of its previous `action` has settled.
 * @type {(text: unknown, action: (event: MouseEvent) => unknown, kind?: string) => any}
 */
export function button(text, action, kind) {
  async function onclick(event) {
    // `show` may give this handler to another element.
    const element = event.currentTarget;
    if (busyButtons.has(element)) return;
    busyButtons.add(element);
    try {
      await action(event);
    } finally {
      busyButtons.delete(element);
    }
  }
  return h('button', { type: 'button', class: kind, onclick }, text);
}

const busyButtons = new WeakSet();

/** The second click of a double click may hit a button that has only just appeared, so it must confirm nothing. */
export const isRepeatedClick = event => event.detail > 1;

export function title(text, problems = 0) {
  document.title = `${problems ? `(${problems}) ` : ''}${text} · ${datacenter} · lictor`;
}

/**
 * The page's heading. `parent` is a link above it, `marks` follow it, and `actions` are buttons.
 * @type {(text: unknown, options?: { parent?: unknown, marks?: unknown, summary?: unknown, actions?: unknown }) => any}
 */
export function heading(text, { parent, marks, summary, actions } = {}) {
  const line = h('div', { class: 'title' }, h('h1', {}, text), marks);
  return h(
    'div',
    { class: 'heading' },
    h('div', {}, parent && h('small', {}, parent), line, summary && p(summary)),
    actions && h('div', { class: 'actions' }, actions),
  );
}

export function card(caption, ...children) {
  const key = typeof caption === 'string' && caption;
  return h('section', { class: 'card', 'data-key': key }, caption && h('h2', {}, caption), children);
}

export function emptyState(text, hint, action) {
  return h('div', { class: 'empty' }, h('b', {}, text), hint && p(hint), action);
}

/** The empty state of a result that ACLs may have filtered. */
export const hiddenState = plural => emptyState(`No ${plural} are visible to you`, 'ACLs may hide them.');

/** Renders strings or links as chips. Returns null for an empty list. */
export function chips(items, limit = Infinity) {
  if (!items?.length) return null;
  const shown = items.length > limit ? [...items.slice(0, limit), `+${items.length - limit} more`] : items;
  return h(
    'span',
    { class: 'chips' },
    shown.map(item => h('span', { class: 'chip' }, item)),
  );
}

/** Announces the result of an action for a few seconds. */
export function toast(text) {
  const output = document.querySelector('output');
  const message = p(text);
  output.replaceChildren(message);
  setTimeout(() => message.remove(), TOAST_MS);
}

/** Shows `text` as code, with a button that copies it. */
export function copyable(text) {
  const onclick = async ({ currentTarget: target }) => {
    try {
      await navigator.clipboard.writeText(text);
    } catch {
      // The Clipboard API is unavailable over plain HTTP.
      getSelection().selectAllChildren(target.previousSibling);
      if (!document.execCommand('copy')) return;
    }
    toast('Copied');
  };
  const copy = h('button', {
    type: 'button',
    class: 'icon copy',
    'aria-label': `Copy ${text}`,
    title: 'Copy',
    onclick,
  });
  return h('span', { class: 'copyable' }, h('code', {}, text), copy);
}

/** Formats a `lictor` command, quoting its arguments for a shell. */
export function commandLine(name, ...args) {
  const quote = arg => (/^[\w./:=-]+$/.test(arg) ? arg : `'${arg.replaceAll("'", "'\\''")}'`);
  return ['lictor', name, ...args.filter(Boolean).map(quote)].join(' ');
}

/** Shows the page's CLI equivalent in the footer. */
export function command(name, ...args) {
  if (isRemote && !name.startsWith('dig')) args.unshift(`-datacenter=${datacenter}`);
  show(document.querySelector('footer'), 'In a terminal: ', copyable(commandLine(name, ...args)));
}

const notices = new Map();

/** Shows a banner above the page, or removes it if there is no content. */
export function notice(key, content) {
  notices.set(key, content && h('p', { 'data-key': key, class: 'icon' }, h('span', {}, content)));
  show(
    document.querySelector('aside'),
    [...notices.values()].map(line => line && line.cloneNode(true)),
  );
}

/** Rounds a duration to one unit. */
export function duration(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < MINUTE_MS) return `${Math.round(ms / 1000)} s`;
  const minutes = Math.floor(ms / MINUTE_MS);
  if (minutes < 120) return `${minutes} min`;
  return minutes < 2880 ? `${Math.floor(minutes / 60)} h` : `${Math.floor(minutes / 1440)} days`;
}

/** Rounds a duration in Go's format, such as `1m3.0417s`. */
export function goDuration(text) {
  const terms = [...text.matchAll(/([\d.]+)([^\d.]+)/g)];
  return duration(terms.reduce((sum, [, value, unit]) => sum + value * (UNIT_MS[unit] ?? 0), 0));
}

/** Renders `format(local time, distance from now)`. The tooltip has UTC. Returns null for a missing time. */
function timeElement(moment, format, timeStyle = 'short') {
  const date = new Date(moment);
  if (!(date > 0)) return null;
  const ms = Math.abs(Date.now() - date);
  const local = date.toLocaleString([], { timeStyle, dateStyle: ms < 12 * UNIT_MS.h ? undefined : 'medium' });
  const text = format(local, ms < MINUTE_MS ? '<1 min' : duration(ms));
  return h('time', { title: date.toISOString().replace(/\.\d+/, '') }, text);
}

export const time = moment => timeElement(moment, (local, age) => `${local} (${age})`);
export const timeWithSeconds = moment => timeElement(moment, (local, age) => `${local} (${age} ago)`, 'medium');
export const clockTime = moment => timeElement(moment, local => local);
export const elapsed = moment => timeElement(moment, (local, age) => [`for ${age}`, h('small', {}, ` since ${local}`)]);

/** Formats a message from the agent, with its `names` as code and its first timestamp in local time. */
export function prose(text) {
  const [message, output] = text.split(/(?<=:\d\dZ)(:.*)/s);
  const pieces = message.split(/(`[^`]*`|\d{4}-\d\d-\d\dT[\d:]{8}Z)/);
  const special = piece => (piece.startsWith('`') ? h('code', {}, piece.slice(1, -1)) : time(piece));
  return [pieces.map((piece, at) => (at % 2 ? special(piece) : piece)), output];
}

/** Renders labels and values, omitting labels without a value. */
export function facts(...objects) {
  const present = objects
    .flatMap(object => Object.entries(object ?? {}))
    .filter(([, value]) => value && value.length !== 0);
  return h(
    'dl',
    {},
    present.map(([label, value]) => [h('dt', {}, label), h('dd', {}, value)]),
  );
}

/**
 * Renders a table. `columns` maps each heading to a function that renders an item's cell. `detailOf` renders a row
 * below the item, which the stylesheet shows while the item's `expander` is open.
 * @type {(columns: object, items: any[], options?: object) => any}
 */
export function table(columns, items, { keyOf = () => null, detailOf, headerOf = name => h('th', {}, name) } = {}) {
  const entries = Object.entries(columns);
  const cells = item => entries.map(([name, cell]) => h('td', { 'data-heading': name }, cell(item)));
  const detail = item => h('td', { colspan: entries.length }, detailOf(item));
  const rows = items.map(item => [
    h('tr', { 'data-key': keyOf(item) }, cells(item)),
    detailOf && h('tr', { class: 'detail', 'data-key': `detail ${keyOf(item)}` }, detail(item)),
  ]);
  const headers = h(
    'tr',
    {},
    entries.map(([name]) => headerOf(name)),
  );
  return h('table', {}, h('thead', {}, headers), h('tbody', {}, rows));
}

export const expander = (text, open = false) => h('details', { class: 'expander', open }, h('summary', {}, text));

/** A form that the page handles itself, one submission at a time. */
export function form(submit, ...children) {
  let running;
  const onsubmit = event => {
    event.preventDefault();
    running ??= submit().finally(() => (running = null));
  };
  return h('form', { onsubmit }, children);
}

const TOAST_MS = 4000;
const MINUTE_MS = 60_000;
const UNIT_MS = { h: 60 * MINUTE_MS, m: MINUTE_MS, s: 1000, ms: 1, µs: 0.001 };
