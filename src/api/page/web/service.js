// Shows one service: its DNS names and current answers, its instances, and their history.

import { dismissButton, instanceAction, serviceAction } from './actions.js';
import { agent, datacenter, encode, href, isRemote } from './address.js';
import { pause, tryFetchJson } from './api.js';
import { availabilityCard } from './availability.js';
import { markHolds, sourceOf, watchService } from './catalog.js';
import { consumersCard } from './consumers.js';
import { isServed, verdict } from './dig.js';
import { h, show } from './dom.js';
import { badge, checkList, failureOf, worstOf } from './health.js';
import { list } from './list.js';
import { card, chips, command, copyable, count, expander, facts, heading, hostAndPort, link } from './parts.js';
import { localityOf, main, p, pairs, prose, title } from './parts.js';

/**
 * @import { Instance } from './catalog.js'
 * @import { Problem } from './problems.js'
 * @typedef {{ node: string, service_id: string, status: string, verdict: string, reason: string }} DnsReport
 * @typedef {Instance & { dns?: DnsReport, addressVerdict?: string }} Row
 * @typedef {object} Explanation
 * @property {{ meaning: string, outcome: string, instances: DnsReport[] }[]} names
 * @property {{ rcode: string, answers: string[], errors: { text: string }[] } | null} answer
 * @typedef {{ value?: Explanation, reason?: unknown }} Lookup
 * @typedef {Record<string, { Kind: string, Text: string }>} Caveats
 */

/**
 * @param {string} name
 * @param {string[]} chosen The node and ID of an instance that is listed first and expanded.
 */
export function service(name, chosen) {
  const dnsName = `${name}.service.${DOMAIN}`;
  const parent = h('a', { href: href('services') }, 'Services');
  title(name);
  command('dig -explain', dnsName, 'SRV');
  const [top, dns] = [h('div', {}, heading(name, { parent })), h('div', {})];
  /** @param {Row} row */
  const isChosen = row => keyOf(row) === JSON.stringify(chosen);
  main.append(top);
  const fill = list({
    nouns: ['instance'],
    caption: 'Instances',
    columns: {
      Instance: row => instanceCell(row, isChosen(row)),
      Health: healthCell,
      DNS: dnsCell,
      Address: addressCell,
      Node: row => link('nodes', row.Node.Node),
    },
    keyOf,
    detailOf: instanceDetail,
    searchText: ({ Node, Service }) =>
      [Node.Node, Service.ID, Service.Address || Node.Address, sourceOf(Service)].concat(Service.Tags),
    stateOf: row => worstOf(row.Checks),
    select: rows => rows.toSorted((one, other) => Number(isChosen(other)) - Number(isChosen(one))),
    emptyHint: 'No instance of this service is registered.',
  });
  const consumers = h('div', { 'data-polled': '' });
  const availability = h('div', { class: 'availability', 'data-polled': '', 'data-volatile': '' });
  const refreshAvailability = availabilityCard(availability, name);
  main.append(availability, dns, consumers);
  watchService(name, async (instances, meta) => {
    if (meta.isChanged) refreshAvailability();
    let { rows, lookups } = await explain(instances, dnsName);
    // A client agent may learn of a change a moment after this page does.
    if (rows.some(row => row.dns?.status !== worstOf(row.Checks))) {
      await pause(200);
      ({ rows, lookups } = await explain(instances, dnsName));
    }
    const { crashes, caveats, isUncertain, starting } = await fetchRemarks(name);
    await markHolds(rows.flatMap(row => row.Checks), { name });
    const vanished = rows.length === 0 && (await fetchVanished(name));
    const losses = vanished ? [p([badge('critical', 'vanished'), ' ', prose(vanished.Output ?? '')])] : crashes;
    for (const row of rows.filter(it => starting.has(keyOf(it)))) {
      row.Checks = row.Checks.map(it => (it.Status === 'critical' ? { ...it, Cause: 'starting' } : it));
    }
    title(name, rows.filter(row => ['critical', 'warning', 'held'].includes(worstOf(row.Checks))).length);
    const actions = [
      dashboardLink(name, rows),
      h('a', { class: 'button', href: `${href('dig')}?name=${encode(dnsName)}&type=SRV` }, 'Explain DNS'),
      await serviceAction(name, instances),
      vanished && dismissButton(name),
    ];
    const marks = losses.length > 0 ? badge(rows.some(isAvailable) ? 'degraded' : 'down') : stateBadges(rows, isUncertain);
    show(top, heading(name, { parent, marks, summary: summary(rows, lookups.SRV, meta), actions }), losses, caveats);
    show(dns, rows.length > 0 && h('div', { class: 'columns' }, namesCard(name, rows), answerCard(lookups)));
    await fill(rows, meta);
    const isDown = rows.length > 0 ? !rows.some(isAvailable) : !meta.isFiltered;
    consumersCard(name, isDown).then(content => show(consumers, content));
  });
}

/**
 * Returns a paragraph for each instance that was deregistered because it crashed, and for each caveat.
 * @param {string} service
 */
async function fetchRemarks(service) {
  /** @type {{ value?: { Node: string, Lost?: { ID: string, Output: string }[], Caveats?: Caveats }[] }} */
  const { value } = await tryFetchJson('internal/ui/nodes', { dns: '', service });
  const crashes = (value ?? []).flatMap(({ Node, Lost = [] }) =>
    Lost.map(({ ID, Output }) => p([badge('critical', 'crashed'), ` ${ID} on ${Node}: `, prose(Output)])),
  );
  /** @type {Map<string, { Kind: string, first: string, total: number }>} */
  const groups = new Map();
  const starting = new Set();
  for (const { Node, Caveats = {} } of value ?? []) {
    for (const [id, { Kind, Text }] of Object.entries(Caveats)) {
      if (Kind === 'starting') starting.add(JSON.stringify([Node, id]));
      const group = groups.get(Text) ?? { Kind, first: `${id} on ${Node}`, total: 0 };
      groups.set(Text, { ...group, total: group.total + 1 });
    }
  }
  const caveats = [...groups].map(([text, { Kind, first, total }]) =>
    p([caveatBadge(Kind), ` ${first}${total > 1 ? ` and ${total - 1} more` : ''}: `, prose(text)]),
  );
  const isUncertain = [...groups.values()].some(it => !['SRV only', 'starting'].includes(it.Kind));
  return { crashes, caveats, isUncertain, starting };
}

/** @param {string} kind */
const caveatBadge = kind => badge({ 'bad address': 'critical', starting: 'neutral' }[kind] ?? 'warning', kind);

/**
 * Returns the problem of a service that has vanished. It comes from the overview, because the node may be gone too.
 * @param {string} service
 */
async function fetchVanished(service) {
  /** @type {Problem[]} */
  const problems = (await tryFetchJson('internal/ui/overview')).value?.Problems ?? [];
  return problems.find(it => it.VanishedFrom && it.Service?.toLowerCase() === service.toLowerCase());
}

/** @param {Instance} instance */
const keyOf = ({ Node, Service }) => JSON.stringify([Node.Node, Service.ID]);

/** @param {Row} row */
const isInDns = row => isServed(row.dns);

/**
 * The DNS verdict needs `agent:read`. Without it, the checks decide.
 * @param {Row} row
 */
const isAvailable = row => (row.dns ? isInDns(row) : row.Checks.every(it => it.Status !== 'critical'));

/**
 * Adds each instance's DNS verdict. The queries use TCP, so that no record is omitted for lack of space.
 * @param {Instance[]} instances
 * @param {string} name
 * @returns {Promise<{ rows: Row[], lookups: Record<string, Lookup> }>}
 */
async function explain(instances, name) {
  const hasIpv6 = instances.some(({ Node, Service }) => (Service.Address || Node.Address).includes(':'));
  /** @type {(type: string) => Promise<[string, Lookup]>} */
  const lookUp = async type => [type, await tryFetchJson('dns/explain', { name, type, transport: 'tcp' })];
  const lookups = Object.fromEntries(await Promise.all(['A', ...(hasIpv6 ? ['AAAA'] : []), 'SRV'].map(lookUp)));
  /** @type {(type: string) => Map<string, DnsReport>} */
  const reportsOf = type =>
    new Map(lookups[type].value?.names[0]?.instances.map(it => [JSON.stringify([it.node, it.service_id]), it]));
  const [srv, addresses] = [reportsOf('SRV'), reportsOf('A')];
  const rows = instances.map(it => ({
    ...it,
    dns: srv.get(keyOf(it)),
    addressVerdict: addresses.get(keyOf(it))?.verdict,
  }));
  return { rows, lookups };
}

/**
 * @param {Row[]} rows
 * @param {Lookup} lookup
 * @param {{ isFiltered: boolean }} meta
 */
function summary(rows, { value, reason }, { isFiltered }) {
  if (!value) return ['The DNS status is unknown. ', reason];
  const none = `No ${isFiltered ? 'visible ' : ''}instances are in DNS. `;
  // DNS reads a name with a dot as a tag of another service.
  if (!rows.some(row => row.dns))
    return [none, value.names.map(it => prose(`Looked up as ${it.meaning}: ${it.outcome}.`))];
  const total = rows.filter(isInDns).length;
  return `${total} of ${count(rows.length, 'instance')} ${total === 1 || rows.length === 1 ? 'is' : 'are'} in DNS.`;
}

/** @param {Row[]} rows */
function stateBadges(rows, isUncertain = false) {
  if (rows.length === 0) return null;
  const states = rows.map(row => worstOf(row.Checks));
  const active = rows.filter((_, at) => ['critical', 'warning', 'passing'].includes(states[at]));
  const critical = active.filter(row => worstOf(row.Checks) === 'critical');
  if (critical.some(isInDns)) return [badge('degraded'), badge('warning', 'failing open')];
  if (active.length > 0 && !active.some(isAvailable)) return badge('down');
  if (states.every(it => ['held', 'waiting'].includes(it))) return badge('down');
  if (!active.every(isAvailable)) return badge('degraded');
  if (isUncertain || states.includes('warning') || states.includes('held')) return badge('warning');
  return badge(states.find(it => it !== 'passing') ?? 'healthy');
}

/** @param {Row} row */
function dnsCell({ dns, addressVerdict = '' }) {
  const isSrvOnly = isServed(dns) && ['standby', 'distant'].includes(addressVerdict);
  return dns && [verdict(dns), isSrvOnly && [' ', chips([`${addressVerdict}: SRV only`])]];
}

/** @param {Instance} instance */
export function instanceCell({ Service }, isOpen = false) {
  const source = sourceOf(Service);
  return [expander(Service.ID, isOpen), source !== '' && h('small', {}, source)];
}

/** @param {Instance} instance */
export function healthCell({ Checks }) {
  const failure = failureOf(Checks);
  return h('span', { class: 'health' }, badge(worstOf(Checks)), failure && h('small', {}, ` ${failure}`));
}

/** @param {Instance} instance */
export function addressCell({ Node, Service }) {
  const priority = Service.Priority !== undefined && Service.Priority !== 1 && `priority ${Service.Priority}`;
  const marks = [priority, localityOf(Service.Locality ?? Node.Locality)].filter(Boolean);
  return [h('code', {}, hostAndPort(Service.Address || Node.Address, Service.Port)), ' ', chips(marks)];
}

/** @param {Row} row */
export function instanceDetail(row) {
  const { Node, Service, Checks, dns } = row;
  const settings = facts({
    DNS: dns && [isInDns(row) ? 'included: ' : 'excluded: ', prose(dns.reason)],
    Tags: chips(Service.Tags),
    Ports: chips(Service.Ports?.map(port => `${port.Name} ${port.Port}`)),
    Priority: String(Service.Priority ?? 1),
    Weights: Service.Weights && `${Service.Weights.Passing} if passing, ${Service.Weights.Warning} if warning`,
    Locality: localityOf(Service.Locality ?? Node.Locality),
    Metadata: chips(pairs(Service.Meta)),
  });
  return h('div', { class: 'columns' }, h('div', {}, checkList(Checks)), h('div', {}, settings, instanceAction(row)));
}

/**
 * @param {string} name
 * @param {Row[]} rows
 */
function namesCard(name, rows) {
  /** @type {(labels: string[], format: (label: string) => string) => unknown[]} */
  const names = (labels, format) =>
    [...new Set(labels)]
      .filter(label => /^[\w.-]+$/.test(label))
      .sort()
      .slice(0, NAMES_MAX)
      .map(label => copyable(format(label)));
  const tags = rows.flatMap(row => row.Service.Tags ?? []);
  const ports = rows.flatMap(row => row.Service.Ports ?? []).map(port => port.Name);
  return card(
    'DNS names',
    facts({
      Service: copyable(`${name}.service.${DOMAIN}`),
      'RFC 2782': copyable(`_${name}._tcp.service.${DOMAIN}`),
      'By tag': names(tags, tag => `${tag}.${name}.service.${DOMAIN}`),
      'By port': names(ports, port => `${name}.service.${port}.port.${DOMAIN}`),
    }),
  );
}

/** @param {Record<string, Lookup>} lookups */
function answerCard(lookups) {
  const answers = Object.entries(lookups).flatMap(([type, { value }]) => {
    if (!value?.answer) return [];
    const { rcode, errors } = value.answer;
    // Sorted, because the agent shuffles each answer.
    const records = value.answer.answers
      .map(record => record.replace(/^\S+ (\d+) IN (\S+) (.*)/, shorten(type)))
      .sort();
    const lines = records.slice(0, RECORDS_MAX);
    if (records.length > lines.length) lines.push(`and ${records.length - lines.length} more`);
    const status = records.length === 0 && p(badge('neutral', rcode === 'NOERROR' ? 'no records' : rcode));
    return [[type, [status || h('pre', {}, lines.join('\n')), errors.map(error => h('small', {}, error.text))]]];
  });
  return answers.length > 0 && card('Current answer', facts(Object.fromEntries(answers)));
}

/**
 * Returns a replacer that drops the owner name of a record, and its type if that is the qtype.
 * @type {(qtype: string) => (record: string, ttl: string, type: string, data: string) => string}
 */
const shorten = qtype => (_, ttl, type, data) => `${type === qtype ? '' : `${type} `}${data}  ; TTL ${ttl}`;

/**
 * @param {string} name
 * @param {Instance[]} instances
 */
function dashboardLink(name, instances) {
  const meta = instances.flatMap(({ Service }) => Object.entries(Service.Meta ?? {})).reverse();
  const values = new Map(meta.map(([key, value]) => [`Service.Meta.${key}`, value]));
  values.set('Service.Name', name).set('Datacenter', datacenter);
  const url = String(agent.dashboard).replace(/\{\{\s*(.*?)\s*\}\}/g, (_, key) => encode(values.get(key) ?? ''));
  return url !== '' && h('a', { class: 'button', href: url }, 'Dashboard');
}

const DOMAIN = `${isRemote ? `${datacenter}.` : ''}${agent.domain}`;
const NAMES_MAX = 8;
const RECORDS_MAX = 8;
