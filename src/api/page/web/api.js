// Calls the HTTP API, and shows a notice when its responses are stale or filtered by ACLs.

import { agent, datacenter, isRemote } from './address.js';
import { h } from './dom.js';
import { notice, prose, time } from './parts.js';
import { token } from './token.js';

/** An error response, with the agent's message. */
class ApiError extends Error {}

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
  throw new ApiError((await response.text()) || `Status ${response.status}`);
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
  return text ? JSON.parse(text.replace(/"Flags":\s*(\d+)/, '"Flags":"$1"')) : null;
}

/**
 * Calls `render` now, after each change, and whenever the blocking query times out. Pauses while the tab is hidden,
 * because all tabs share a browser's six connections to an agent.
 * @param {string} path
 * @param {object} params
 * @param {(value: any, meta: { isFiltered: boolean, hasLeader: boolean, isChanged: boolean }) => unknown} render
 */
export async function watch(path, params, render) {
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
      const meta = await inspectHeaders(response.headers);
      await render(await read(response), { ...meta, isChanged: index !== response.headers.get('X-Consul-Index') });
      // The return of a leader need not change the data.
      index = meta.hasLeader && response.headers.get('X-Consul-Index');
      updatedAt = Date.now();
      notice('error');
    } catch (error) {
      index = null;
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

async function inspectHeaders(headers) {
  // The header is sent only to callers with a token.
  const isFiltered = token() ? headers.has('X-Consul-Results-Filtered-By-ACLs') : agent.acl;
  const hint = token() ? 'Some results are hidden by ACLs.' : ['Without a token, some results may be hidden. ', login()];
  notice('filtered', isFiltered && hint);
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

/** Explains a failed request. For a missing permission, also names the deciding rule. */
export async function describeError(error) {
  if (!(error instanceof ApiError)) return `The agent is not responding (${error.message}).`;
  const [, resource, access, segment = ''] = error.message.match(/lacks permission '(\w+):(\w+)'(?: on "(.*)")?/) ?? [];
  if (!resource) {
    const needsLogin = /ACL not found/.test(error.message) || (!token() && /Permission denied/.test(error.message));
    return [error.message, '. ', needsLogin && login()];
  }
  const rule = await fetchJson('acl/explain', { resource, access, segment }).catch(() => null);
  return [
    token() ? 'Your token lacks ' : 'Without a token, you lack ',
    h('code', {}, `${resource}:${access}`),
    segment !== '' && [' on ', h('code', {}, segment)],
    rule && [': ', prose(rule.Reason)],
    '. ',
    !token() && login(),
  ];
}

/** Returns `agent/self`, or undefined without `agent:read` or in another datacenter. */
export const fetchSelf = async () => (isRemote ? undefined : (await tryFetchJson('agent/self')).value);

export const pause = ms => new Promise(wake => setTimeout(wake, ms));
const login = () => h('a', { href: 'settings' }, 'Log in');
const deadline = () => AbortSignal.timeout(2 * WAIT_SECONDS * 1000);

/** Losing the leader wakes no blocking query, so this is the longest delay before the page shows it. */
const WAIT_SECONDS = 10;
