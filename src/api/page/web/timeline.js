// Loads the change history from `agent/history`, and renders it as a timeline.

import { isRemote } from './address.js';
import { pause, serially, tryFetchJson } from './api.js';
import { h } from './dom.js';
import { badge } from './health.js';
import { clockTime, count, emptyState, hiddenState, link, time } from './parts.js';

/**
 * @typedef {object} Change
 * @property {string} Time
 * @property {string} Kind
 * @property {string} Node
 * @property {string | null} Service
 * @property {string} ID
 * @property {string} State
 * @property {string} Output
 * @typedef {object} History
 * @property {Change[]} Changes
 * @property {{ Flaps: boolean, Last: string, Text: string }[]} Summary
 * @property {string | null} KnownSince Set if the history covers less than 24 hours.
 * @property {boolean} isFiltered Whether ACLs may hide a part of the page.
 */

/**
 * Returns a function to call after each response of the page's blocking query. It loads the history in the background,
 * because that involves all servers, and some may be unreachable. `render` is not called if there is no history.
 * @param {(history: History) => void} render
 * @returns {(meta: { isChanged: boolean, isFiltered: boolean }) => void}
 */
export function historyLoader(render) {
  let isFiltered = false;
  const load = serially(async () => {
    const { value } = isRemote ? {} : await tryFetchJson('agent/history');
    if (value) render({ ...value, isFiltered });
    await pause(INTERVAL_MS + INTERVAL_PER_CHANGE_MS * (value?.Changes.length ?? 0));
  });
  return meta => {
    isFiltered = meta.isFiltered;
    load();
    // The history lags behind the catalog, so a change needs a second load.
    if (meta.isChanged) setTimeout(load, INTERVAL_MS);
  };
}

/**
 * Renders the latest changes, newest first. Consecutive registrations are counted in one line.
 * @param {History} history
 */
export function timeline({ Changes, KnownSince, isFiltered }) {
  if (Changes.length === 0) {
    if (isFiltered) return hiddenState('changes');
    return emptyState(KnownSince ? ['No changes since ', time(KnownSince)] : 'No changes in the last 24 hours');
  }
  /** @type {Change[][]} */
  const groups = [];
  for (const change of Changes.toReversed()) {
    const group = groups.at(-1);
    if (group && isRoutine(change) && group[0].State === change.State) group.push(change);
    else groups.push([change]);
  }
  const lines = groups.slice(0, LINES_MAX).map(group => {
    const [{ Time, State, Kind, Node, ID }] = group;
    const state = Kind === 'leader' ? badge('neutral', 'leader') : badge(State.replace(/^in /, ''), State);
    const text = h('span', {}, group.length > 1 ? describeGroup(group) : describeChange(group[0]));
    return h(
      'li',
      { 'data-key': JSON.stringify([Time, Node, ID, State]) },
      clockTime(Time),
      h('span', {}, state),
      text,
    );
  });
  const older = groups.slice(LINES_MAX).flat().length;
  const hint = [count(older, 'earlier change'), ': ', h('code', {}, 'lictor status -since 24h')];
  return [h('ol', { class: 'timeline' }, lines), older > 0 && h('p', { class: 'total' }, h('span', {}, hint))];
}

/** @param {Change} change */
const isRoutine = ({ State }) => ['registered', 'deregistered'].includes(State);

/** @param {Change} change */
function describeChange({ Kind, Node, Service, ID, Output }) {
  const detail = Kind === 'check' ? ['check ', h('code', {}, ID)] : ID !== '' && ID !== Service && h('code', {}, ID);
  return [
    Service ? [link('services', Service), ' on '] : 'node ',
    link('nodes', Node),
    (detail || Output) && h('small', {}, ' ', detail, detail && Output && ': ', Output),
  ];
}

/** @param {Change[]} group */
function describeGroup(group) {
  const byNoun = Map.groupBy(group, ({ Kind }) => (Kind === 'service' ? 'instance' : Kind));
  return [...byNoun].map(([noun, changes]) => count(changes.length, noun)).join(' and ');
}

const LINES_MAX = 10;
const INTERVAL_MS = 1500;
/** A long history is more expensive to collect, so it is loaded less often. */
const INTERVAL_PER_CHANGE_MS = 5;
