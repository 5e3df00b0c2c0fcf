// Lists sessions and the keys that they lock.

import { confirmAction, put, writePermission } from './actions.js';
import { keyHref } from './address.js';
import { deniedExtentOf, describeError, describeLack, send, tryFetchJson, watch } from './api.js';
import { h, show } from './dom.js';
import { list } from './list.js';
import { button, chips, duration, goDuration, heading, link, main, p, table, title } from './parts.js';

/**
 * @typedef {object} Session
 * @property {string} ID
 * @property {string} Name
 * @property {string} Node
 * @property {string} TTL
 * @property {string} Behavior
 * @property {number} LockDelay In nanoseconds.
 * @property {string[] | null} [NodeChecks]
 * @property {{ ID: string }[] | null} [ServiceChecks]
 * @property {string[]} [locks] The keys that the session holds.
 */

export function sessions() {
  title('Sessions');
  const hint = h('div', {});
  main.append(heading('Sessions', { summary: 'A session holds locks on keys until it expires or is released.' }), hint);
  const { Session, ...others } = COLUMNS;
  const fill = list({
    nouns: ['session'],
    columns: { Session, Locks: locksCell, Node: session => link('nodes', session.Node), ...others },
    keyOf: session => session.ID,
    searchText: session => [session.ID, session.Name, session.Node, ...session.locks],
    emptyHint: ['Applications create sessions to take locks, as ', h('code', {}, 'lictor lock'), ' does.'],
  });
  const locks = new LockIndex();
  watch('session/list', {}, async (/** @type {Session[]} */ found, meta) => {
    /** @param {boolean} isRequested */
    const render = async isRequested => {
      const isCurrent = found.length === 0 || (await locks.refresh(isRequested));
      const load = button('Load locks', () => render(true));
      show(
        hint,
        !isCurrent && p('Finding locks reads every key, so it is not automatic in a large KV store. ', load),
        found.length > 0 && locks.caveat && p(locks.caveat),
      );
      await fill(
        found.map(session => ({ ...session, locks: locks.keysOf(session.ID) })),
        meta,
      );
    };
    await render(false);
  });
}

/** Finds the keys that each session holds. The API has no such index, so this reads the whole KV store. */
class LockIndex {
  /** @type {Map<string | undefined, { Key: string }[]>} */
  #bySession = new Map();
  /** @type {string | null} */
  #index = null;
  #isLarge = false;
  /** @type {unknown} Explains why locks may be missing. */
  caveat = null;

  /** @param {string} id */
  keysOf = id => this.#bySession.get(id)?.map(entry => entry.Key) ?? [];

  /**
   * Reloads the locks if a key has changed, but a large store only on request. Returns whether they are current.
   * @param {boolean} isRequested
   */
  async refresh(isRequested) {
    if (this.#isLarge && !isRequested) return false;
    let response;
    try {
      response = await send('kv/', { keys: '' });
    } catch (error) {
      this.caveat = ['The locks cannot be loaded. ', await describeError(error)];
      return true;
    }
    this.caveat = await describeHiddenLocks(deniedExtentOf(response.headers));
    const index = response.headers.get('X-Consul-Index');
    if (index === this.#index && !isRequested) return true;
    this.#isLarge = response.ok && (await response.json()).length > KEYS_MAX;
    if (this.#isLarge && !isRequested) return false;
    /** @type {{ Key: string, Value: string | null, Session?: string }[]} */
    const entries = (await tryFetchJson('kv/', { recurse: '' })).value ?? [];
    this.#isLarge ||= entries.reduce((sum, entry) => sum + (entry.Value?.length ?? 0), 0) > BYTES_MAX;
    this.#bySession = Map.groupBy(
      entries.filter(entry => entry.Session),
      entry => entry.Session,
    );
    this.#index = index;
    return !this.#isLarge;
  }
}

/** @param {ReturnType<typeof deniedExtentOf>} extent */
async function describeHiddenLocks(extent) {
  if (extent === 'none') return null;
  if (extent === 'some') return ['Locks are shown only for keys on which you have ', h('code', {}, 'key:read'), '.'];
  return ['Locks are not shown. ', await describeLack({ resource: 'key', access: 'read', segment: '' })];
}

/** @param {Session[]} items */
export const sessionTable = items => table(COLUMNS, items, { keyOf: (/** @type {Session} */ session) => session.ID });

/** @param {Session} session */
export function releaseButton({ ID, Name, Node, Behavior, LockDelay }) {
  const outcome = Behavior === 'delete' ? 'The keys that it holds are deleted' : 'Its locks are released';
  const delay = LockDelay > 0 ? `, and cannot be acquired again for ${duration(LockDelay / 1e6)}` : '';
  const action = {
    question: `Release session ${Name || ID} on ${Node}?`,
    effect: `The session is destroyed. ${outcome}${delay}.`,
    label: 'Yes, release',
    permission: writePermission('session', Node),
    run: () => put(`session/destroy/${ID}`).then(() => 'Session released'),
  };
  return button('Release', () => confirmAction(action), 'danger');
}

/** @param {Session} session */
function locksCell({ locks = [] }) {
  return chips(
    locks.map(key => h('a', { href: keyHref(key, 'edit') }, key)),
    LOCKS_MAX,
  );
}

/** @type {Record<string, (session: Session) => unknown>} */
const COLUMNS = {
  Session: ({ ID, Name }) => [Name || 'unnamed', h('small', {}, h('code', {}, ID))],
  TTL: ({ TTL }) => (/[1-9]/.test(TTL) ? goDuration(TTL) : 'none'),
  Checks: ({ NodeChecks, ServiceChecks }) => chips([...(NodeChecks ?? []), ...(ServiceChecks ?? []).map(it => it.ID)]),
  Action: releaseButton,
};
const KEYS_MAX = 1000;
const BYTES_MAX = 2_000_000;
const LOCKS_MAX = 10;
