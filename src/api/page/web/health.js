// Derives states from checks, and renders them. A state is always an icon, a word and a colour.

import { h } from './dom.js';
import { number, p } from './parts.js';

/** Maps each state to its tone, the CSS class with its icon and colour. The most urgent state comes first. */
const TONES = {
  down: 'critical',
  failed: 'critical',
  critical: 'critical',
  degraded: 'degraded',
  flapping: 'flapping',
  warning: 'warning',
  held: 'warning',
  maintenance: 'maintenance',
  waiting: 'maintenance',
  terminating: 'maintenance',
  starting: 'maintenance',
  healthy: 'passing',
  passing: 'passing',
  alive: 'passing',
  external: 'neutral',
};
export const STATES = Object.keys(TONES);

export const toneOf = state => TONES[state] ?? 'neutral';
export const badge = (state, text = state) => h('b', { class: `badge icon ${toneOf(state)}` }, text);
export const isMaintenance = checkId => /^_(node_maintenance$|service_maintenance:)/.test(checkId);
export const stateOfCause = cause => ({ held_in_maintenance: 'held', returning: 'starting' })[cause] ?? cause;
export const stateOfCheck = ({ Cause, CheckID, Status }) =>
  stateOfCause(Cause) ?? (isMaintenance(CheckID) ? 'maintenance' : Status);

/** Maintenance comes first, because checks are expected to fail during it. */
const CHECK_STATES = ['held', 'maintenance', 'waiting', 'terminating', 'starting', 'critical', 'warning', 'passing'];
const sortChecks = checks => CHECK_STATES.flatMap(state => checks.filter(check => stateOfCheck(check) === state));

export const worstOf = checks => (checks.length > 0 ? stateOfCheck(sortChecks(checks)[0]) : 'passing');

/** Returns the first line of the output of the worst check, unless that check passes. */
export function failureOf(checks) {
  const [check] = sortChecks(checks);
  if (!check || check.Status === 'passing') return null;
  return (isMaintenance(check.CheckID) ? check.Notes : check.Output).trim().split('\n')[0] || check.Name;
}

/** Renders counts by state as a bar, with one segment per item, or per share if there are many. */
export function bar(counts) {
  const present = Object.entries(counts).filter(([, value]) => value > 0);
  const total = present.reduce((sum, [, value]) => sum + value, 0);
  const scale = Math.min(1, SEGMENTS_MAX / total);
  // Rounding up keeps a single failure among thousands visible.
  const segments = present.map(([state, value]) =>
    Array.from({ length: Math.ceil(value * scale) }, () => h('i', { class: toneOf(state) })),
  );
  const title = present.map(([state, value]) => `${number(value)} ${state}`).join(', ');
  return h('span', { class: scale < 1 ? 'bar shares' : 'bar', role: 'img', 'aria-label': title, title }, segments);
}

export const inDnsText = (inDns, total) => `${number(inDns)} of ${number(total)} in DNS`;

/** Renders each check with its output, which is expanded if the check fails. */
export function checkList(checks) {
  if (checks.length === 0) return h('p', { class: 'quiet' }, 'No checks are defined.');
  return sortChecks(checks).map(check =>
    h(
      'details',
      { class: 'check', 'data-key': check.CheckID, 'data-status': check.Status, open: check.Status !== 'passing' },
      h('summary', {}, badge(stateOfCheck(check)), ' ', titleOf(check)),
      check.Notes && p(check.Notes),
      check.Output ? h('pre', {}, check.Output) : !check.Notes && h('p', { class: 'quiet' }, 'No output.'),
    ),
  );
}

const titleOf = ({ Cause, Name, CheckID }) => (['held', 'waiting'].includes(Cause) ? 'Failover' : Name || CheckID);

const SEGMENTS_MAX = 16;
