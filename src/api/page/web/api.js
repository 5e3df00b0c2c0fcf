// Requests to the HTTP API, and the notices that say how far their answers can be trusted.

import { agent, datacenter, isAbroad } from './address.js';
import { h } from './dom.js';
import { notice, prose, time } from './parts.js';
import { token } from './token.js';

/** An answer that is no success, with the agent's words for it. */
class Refusal extends Error {}

/** Sends a request; `options` are those of `fetch`. Reads are stale, so they work without a leader. */
export async function send(path, params = {}, options = {}) {
  const query = new URLSearchParams({
    ...(!options.method && { stale: '' }),
    ...(isAbroad && { dc: datacenter }),
    ...params,
  });
  const headers = token() ? { 'X-Consul-Token': token() } : {};
  const response = await fetch(`../v1/${path}?${query}`, {
    headers,
    cache: 'no-store',
    signal: deadline(),
    ...options,
  });
  if (response.ok || (response.status === 404 && !options.method)) return response;
  throw new Refusal((await response.text()) || `Status ${response.status}`);
}

/** The JSON of an answer; null where nothing is there. */
export const ask = async (...request) => read(await send(...request));

/** For a part that a page can do without: `{ value }`, or `{ why }` with the reason to show. */
export const tryToAsk = (...request) =>
  ask(...request).then(
    value => ({ value }),
    async fault => ({ why: await describe(fault) }),
  );

async function read(response) {
  // Flags have 64 bits, which no number of JavaScript holds.
  return response.ok ? JSON.parse((await response.text()).replace(/"Flags":\s*(\d+)/, '"Flags":"$1"')) : null;
}

/**
 * Calls `render(value, { isFiltered, hasLeader })` now and after each change. It rests while the tab is hidden: a browser
 * has six connections to an agent for all of its tabs.
 */
export async function watch(path, params, render) {
  let index, answered;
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
      const trust = await judge(response.headers);
      await render(await read(response), trust);
      // The return of a leader need not change the data.
      index = trust.hasLeader && response.headers.get('X-Consul-Index');
      answered = Date.now();
      notice('fault');
    } catch (fault) {
      index = null;
      if (!hidden.signal.aborted)
        notice('fault', [await describe(fault), answered && [' The data shown is from ', time(answered), '.']]);
    }
    await pause(index ? 1000 : 2000);
    while (document.hidden) {
      index = null;
      await new Promise(wake => (document.onvisibilitychange = wake));
    }
  }
}

async function judge(headers) {
  // The header is sent only to callers with a token.
  const isFiltered = token() ? headers.has('X-Consul-Results-Filtered-By-ACLs') : agent.acl;
  notice(
    'filtered',
    isFiltered && [token() ? 'Some results are hidden by ACLs. ' : 'Without a token, some results may be hidden. ', login()],
  );
  // Not every endpoint tells of the leader. This one does, for any token and with an empty list.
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

/** Why a request failed; for a missing permission, also which rule decided. */
export async function describe(fault) {
  if (!(fault instanceof Refusal)) return `The agent is not responding (${fault.message}).`;
  const [, resource, access, segment = ''] = fault.message.match(/lacks permission '(\w+):(\w+)'(?: on "(.*)")?/) ?? [];
  const rule = resource && (await ask('acl/explain', { resource, access, segment }).catch(() => null));
  return [
    fault.message,
    rule && [': ', prose(rule.Reason)],
    '. ',
    /Permission denied|ACL not found/.test(fault.message) && login(),
  ];
}

export const pause = ms => new Promise(wake => setTimeout(wake, ms));
const login = () => h('a', { href: 'settings' }, 'Log in');
const deadline = () => AbortSignal.timeout(2 * WAIT_SECONDS * 1000);

/** The loss of the leader wakes no query, so it shows after this time at the latest. */
const WAIT_SECONDS = 10;
