// Checks → a word for their state. A colour never stands alone.

import { h } from './dom.js';
import { p } from './parts.js';

/** The most urgent first, as in `lictor status`. */
const STATES = ['critical', 'warning', 'maintenance', 'passing'];

export const badge = (state, text = state) => h('b', { class: state }, text);
export const urgentFirst = (items, stateOf) => STATES.flatMap(state => items.filter(item => stateOf(item) === state));
export const worstOf = checks => STATES.find(state => checks.some(check => stateOfCheck(check) === state)) ?? 'passing';

/** The state of a row of a list, which has only the numbers of its checks. */
export const stateOfRow = row => (row.ChecksCritical ? 'critical' : row.ChecksWarning ? 'warning' : 'passing');

const stateOfCheck = check =>
  /^_(node_maintenance$|service_maintenance:)/.test(check.CheckID) ? 'maintenance' : check.Status;

/** Each check with its output, which is open where it fails. */
export function checkList(checks) {
  return urgentFirst(checks, stateOfCheck).map(check =>
    h(
      'details',
      { 'data-key': check.CheckID, 'data-status': check.Status, open: check.Status !== 'passing' },
      h('summary', {}, badge(stateOfCheck(check)), ' ', check.Name || check.CheckID),
      check.Notes && p(check.Notes),
      check.Output ? h('pre', {}, check.Output) : h('p', { class: 'quiet' }, 'No output.'),
    ),
  );
}
