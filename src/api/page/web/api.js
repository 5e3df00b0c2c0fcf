// Calls the HTTP API, and shows a notice when its responses are stale or filtered by ACLs.

import { agent, datacenter, isRemote, loginHref } from './address.js';
import { h } from './dom.js';
import { notice, prose, time } from './parts.js';
import { token } from './token.js';

/**
 * @typedef {object} Permission
 * @property {string} resource
 * @property {string} access
 * @property {string} segment The name of the resource.
 * @property {boolean} [isPrefix] Whether the permission is needed on every name that starts with `segment`.
 */

/** A request that the agent has refused, with a message for the user. */
export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} [status]
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

export const isDenied = error => error instanceof ApiError && /Permission denied/.test(error.message);

/**
 * Returns how much of a listed KV prefix the token may not read. That depends on its rules, and not on the keys.
 * @type {(headers: Headers) => 'none' | 'some' | 'all'}
 */
export function deniedExtentOf(headers) {
  const value = headers.get('X-Lictor-Prefix-Denied');
  return value === null ? 'none' : value === 'all' ? 'all' : 'some';
}

/** Sends a request; `options` are those of `fetch`. Reads are stale, so they work without a leader. */
export async function send(path, params = {}, options = {}) {
  const query = new URLSearchParams({
    ...(!options.method && { stale: '' }),
    ...(isRemote && { dc: datacenter }),
    ...params,
  });
  const headers = { 'X-Lictor-Tool': 'ui', ...(token() && { 'X-Consul-Token': token() }) };
  const response = await fetch(`../v1/${path}?${query}`, {
    headers,
    cache: 'no-store',
    signal: deadline(),
    ...options,
  });
  if (response.ok || (response.status === 404 && !options.method)) return response;
  throw new ApiError((await response.text()) || `Status ${response.status}`, response.status);
}

/** Returns the parsed response, or null for a 404. */
export const fetchJson = async (...request) => read(await send(...request));

/**
 * Fetches optional data. Returns `{ value }`, or `{ reason }` with an error message to show.
 * @type {(path: string, params?: object) => Promise<{ value?: any, reason?: any }>}
 */
export const tryFetchJson = (...request) =>
  fetchJson(...request).then(
    value => ({ value }),
    async error => ({ reason: await describeError(error) }),
  );

async function read(response) {
  // Flags have 64 bits, which a JavaScript number cannot hold.
  const text = response.ok && (await response.text());
  return text ? JSON.parse(text.replace(/"Flags":\s*(\d+)/g, '"Flags":"$1"')) : null;
}

/**
 * Calls `render` now, after each change, and whenever the blocking query times out. Pauses while the tab is hidden,
 * because all tabs share a browser's six connections to an agent.
 * @param {string} path
 * @param {object} params
 * @param {(value: any, meta: import('./catalog.js').ResponseMeta & { headers: Headers }) => unknown} render
 * @param {object} [options]
 * @param {Permission} [options.permission] The permission to name if the token may read no key of a listed prefix.
 * @param {() => unknown} [options.onDenied] Is called instead of `render` if ACLs refuse the request.
 */
export async function watch(path, params, render, { permission, onDenied } = {}) {
  let index, updatedAt;
  for (;;) {
    const hidden = new AbortController();
    document.onvisibilitychange = () => document.hidden && hidden.abort();
    try {
      const waiting = index && { index, wait: `${WAIT_SECONDS}s` };
      const response = await send(
        path,
        { ...params, ...waiting },
        { signal: AbortSignal.any([hidden.signal, deadline()]) },
      );
      const { headers } = response;
      const meta = await inspectHeaders(headers, permission);
      await render(await read(response), { ...meta, headers, isChanged: index !== headers.get('X-Consul-Index') });
      // The return of a leader need not change the data.
      index = meta.hasLeader && headers.get('X-Consul-Index');
      updatedAt = Date.now();
      notice('error');
    } catch (error) {
      index = null;
      if (isDenied(error)) onDenied?.();
      if (!hidden.signal.aborted)
        notice('error', [await describeError(error), updatedAt && [' The data shown is from ', time(updatedAt), '.']]);
    }
    await pause(index ? 1000 : 2000);
    while (document.hidden) {
      index = null;
      await new Promise(wake => (document.onvisibilitychange = wake));
    }
  }
}

/**
 * Returns a function that requests a run of `load`. Runs wait while the tab is hidden, and never overlap, because an
 * unreachable server delays each of them.
 * @param {() => Promise<unknown>} load
 */
export function serially(load) {
  let [isLoading, isDue] = [false, false];
  async function request() {
    isDue = true;
    while (isDue && !isLoading && !document.hidden) {
      [isLoading, isDue] = [true, false];
      await load().finally(() => (isLoading = false));
    }
  }
  document.addEventListener('visibilitychange', () => isDue && request());
  return request;
}

async function inspectHeaders(headers, permission) {
  const isUnreadable = Boolean(permission) && deniedExtentOf(headers) === 'all';
  // The header is sent only to callers with a token.
  const isFiltered = isUnreadable || (token() ? headers.has('X-Consul-Results-Filtered-By-ACLs') : agent.acl);
  const hint = token() ? 'Some results are hidden by ACLs.' : ['Without a token, some results may be hidden. ', login()];
  notice('filtered', isUnreadable ? await describeLack(permission) : isFiltered && hint);
  // Not every endpoint reports the leader. This one does for any token, and its body is an empty list.
  if (!headers.has('X-Consul-KnownLeader')) ({ headers } = await send('health/node/-'));
  if (!headers.has('X-Consul-KnownLeader')) throw new Error('a proxy responded instead');
  const hasLeader = headers.get('X-Consul-KnownLeader') !== 'false';
  const silence = Number(headers.get('X-Consul-LastContact'));
  const since = silence > 0 && silence < Date.now() && [' since ', time(Date.now() - silence)];
  notice(
    'leader',
    !hasLeader && [h('b', {}, 'No leader', since, '.'), ' Writes fail, and the health shown may be out of date.'],
  );
  return { isFiltered, hasLeader };
}

/**
 * Explains a failed request. For a missing permission, also names the deciding rule.
 * @param {any} error
 * @param {Permission} [needed] The permission that the request needs, which some refusals do not name.
 */
export async function describeError(error, needed) {
  if (!(error instanceof ApiError)) return `The agent is not responding (${error.message}).`;
  const [, resource, access, segment = ''] = error.message.match(/lacks permission '(\w+):(\w+)'(?: on "(.*)")?/) ?? [];
  // A message does not say whether its name is a prefix.
  if (needed && isDenied(error) && (!resource || needed.isPrefix)) return describeLack(needed);
  if (resource) return describeLack({ resource, access, segment });
  const needsLogin = /ACL not found/.test(error.message) || (!token() && isDenied(error));
  return [error.message, '. ', needsLogin && login()];
}

/**
 * Says that the token lacks a permission, and names the rule that denies it.
 * @param {Permission} permission
 */
export async function describeLack({ resource, access, segment, isPrefix }) {
  const params = { resource, access, segment, ...(isPrefix && { recurse: '' }) };
  const rule = await fetchJson('acl/explain', params).catch(() => null);
  const reason = !rule?.Allow && rule?.Reason;
  return [
    token() ? 'Your token lacks ' : 'Without a token, you lack ',
    h('code', {}, `${resource}:${access}`),
    segment !== '' && [isPrefix ? ' on the prefix ' : ' on ', h('code', {}, segment)],
    reason && [': ', prose(reason)],
    '. ',
    !token() && login(),
  ];
}

/** Returns `agent/self`, or undefined without `agent:read` or in another datacenter. */
export const fetchSelf = async () => (isRemote ? undefined : (await tryFetchJson('agent/self')).value);

export const pause = ms => new Promise(wake => setTimeout(wake, ms));
const login = () => h('a', { href: loginHref() }, 'Log in');
const deadline = () => AbortSignal.timeout(2 * WAIT_SECONDS * 1000);

/** Losing the leader wakes no blocking query, so this is the longest delay before the page shows it. */
const WAIT_SECONDS = 10;
