// Renders the overview's ranked list of problems.

import { dismissButton } from './actions.js';
import { href } from './address.js';
import { h } from './dom.js';
import { badge, inDnsText, stateOfCause, toneOf } from './health.js';
import { count, elapsed, link, prose } from './parts.js';

/**
 * @typedef {{ Service: string, InDNS: number, Instances: number }} Affected
 * @typedef {object} Problem An entry of `Problems` in `internal/ui/overview`.
 * @property {string} Kind
 * @property {string} [Service]
 * @property {number} [InDNS]
 * @property {number} [Instances]
 * @property {boolean} [FailingOpen]
 * @property {string} [Node]
 * @property {string} [ServiceID]
 * @property {string} [Check]
 * @property {string} [Cause]
 * @property {string} [Output]
 * @property {string} [Subject] What a problem that an agent reports affects.
 * @property {string} [NextStep]
 * @property {string} [VanishedFrom] The node of the last instance of a service that is still requested.
 * @property {string} [Since]
 * @property {number} [Servers]
 * @property {number} [HealthyServers]
 * @property {number} [AffectedCount]
 * @property {Affected[]} [Affected]
 * @property {string[]} [flaps] The descriptions of the flapping checks, from `mergeFlapping`.
 */

/**
 * Moves each flapping check to the row of its service or node. If there is none, its first check becomes that row.
 * @param {Problem[]} problems
 */
export function mergeFlapping(problems) {
  /** @param {Problem} problem */
  const ownerOf = ({ Service, Node }) => (Service ? `service ${Service}` : `node ${Node}`).toLowerCase();
  const rows = problems.filter(it => it.Kind !== 'flapping').map(it => ({ ...it }));
  for (const [owner, checks] of Map.groupBy(problems.filter(it => it.Kind === 'flapping'), ownerOf)) {
    const flaps = checks.map(it => it.Output ?? '');
    // A problem with a next step is about a part of an agent, not about the health of its node.
    const row = rows.find(it => !it.NextStep && ownerOf(it) === owner);
    if (row) row.flaps = flaps;
    else rows.push({ ...checks[0], flaps });
  }
  return rows;
}

/**
 * Sorts by kind, and keeps the server's order within each kind.
 * @param {Problem[]} problems
 */
export function problemList(problems) {
  const kinds = [...KINDS.keys()];
  const sorted = problems.toSorted((one, other) => kinds.indexOf(one.Kind) - kinds.indexOf(other.Kind));
  return h('ol', { class: 'problems' }, sorted.map(problemItem));
}

/** @param {Problem} problem */
function problemItem(problem) {
  const { Kind, Service, Node, Subject, Since, flaps } = problem;
  const [state, label] = KINDS.get(Kind) ?? [Kind];
  const [subject, detail] = describeProblem(problem);
  const mark = flaps && Kind !== 'flapping' && [' ', badge('flapping')];
  const lines = [detail, ...describeFlaps(problem)].map(line => line && h('p', { class: 'quiet' }, line));
  return h(
    'li',
    { class: toneOf(state), 'data-key': JSON.stringify([Kind, Service || Node, Subject]) },
    h('div', {}, badge(state, (Kind === 'maintenance' && stateOfCause(problem.Cause)) || label)),
    h('div', {}, h('p', { class: 'subject' }, subject, mark), lines, affectedList(problem)),
    h('div', {}, elapsed(Since), problem.VanishedFrom ? dismissButton(Service ?? '') : null),
  );
}

/**
 * @param {Problem} problem
 * @returns {[subject: unknown, detail: unknown]}
 */
function describeProblem(problem) {
  const { Kind, Service, Instances, InDNS, Node, ServiceID, Check, Output = '' } = problem;
  /** @param {string} text */
  const clusterLink = text => h('a', { href: href('cluster') }, text);
  if (Kind === 'no_leader')
    return [clusterLink('The cluster has no leader'), 'Writes fail until a majority of the servers is reachable.'];
  if (Kind === 'duplicate_cluster') return [clusterLink('The cluster may be a duplicate'), prose(Output)];
  if (Kind === 'no_tolerance') {
    const detail = `${problem.HealthyServers} of ${count(problem.Servers, 'server')} healthy`;
    return [clusterLink('The cluster cannot survive another server failure'), detail];
  }
  const output = Output || ['check ', h('code', {}, Check)];
  const name = Service ? link('services', Service) : link('nodes', Node);
  if (Kind === 'flapping') return [name, null];
  if (problem.VanishedFrom) return [[name, h('span', {}, ' has no instances')], prose(Output)];
  if (problem.NextStep)
    return [[name, h('span', {}, ` ${problem.Subject ?? 'agent'}`)], prose(`${Output}; ${problem.NextStep}`)];
  if (!Service) {
    const total = problem.AffectedCount;
    return [[name, h('span', {}, total ? ` affects ${count(total, 'service')}` : ' node')], output];
  }
  const share = inDnsText(InDNS ?? 0, Instances);
  const subject = [name, h('span', {}, ` ${share} `), problem.FailingOpen && badge('warning', 'failing open')];
  return [subject, [Node && `${ServiceID} on ${Node}: `, output]];
}

/** @param {Problem} problem */
function describeFlaps({ flaps = [], Output }) {
  // The row already shows the output of its own check.
  const lines = flaps.slice(0, FLAPS_MAX).map(text => prose(text.replace(` (${Output})`, '')));
  return [...lines, flaps.length > FLAPS_MAX && `and ${count(flaps.length - FLAPS_MAX, 'more check')}`];
}

/** @param {Problem} problem */
function affectedList({ Affected = [], AffectedCount = 0 }) {
  if (Affected.length === 0) return null;
  const items = Affected.map(({ Service, InDNS, Instances }) => {
    const attributes = { class: InDNS ? 'chip' : 'chip icon critical', 'data-key': Service };
    const share = h('small', { title: inDnsText(InDNS, Instances) }, ` ${InDNS}/${Instances}`);
    return h('span', attributes, link('services', Service), share);
  });
  const omitted = AffectedCount - Affected.length;
  return h('p', { class: 'chips' }, items, omitted > 0 && h('span', { class: 'chip' }, `+${omitted} more`));
}

/** The state and label of each kind's badge, most urgent first. */
const KINDS = new Map([
  ['no_leader', ['critical', 'no leader']],
  ['duplicate_cluster', ['critical', 'duplicate']],
  ['no_tolerance', ['degraded', 'at risk']],
  ['down', ['down']],
  ['critical', ['critical']],
  ['failed_node', ['failed', 'node failed']],
  ['degraded', ['degraded']],
  ['flapping', ['flapping']],
  ['warning', ['warning']],
  ['maintenance', ['maintenance']],
]);
const FLAPS_MAX = 2;
