// Shows the clients that have looked up a service.

import { tryFetchJson } from './api.js';
import { card, count, duration, link, p, table } from './parts.js';

/**
 * @typedef {{ Node?: string, Address?: string, Via: string, SecondsAgo: number, Watching: boolean }} Consumer
 * @typedef {{ Consumers: Consumer[], ObservedSeconds: number, Notes: string[] }} ConsumerReport
 */

/** @type {(service: string) => Promise<ConsumerReport | undefined>} */
const fetchConsumers = async service => (await tryFetchJson('catalog/consumers', { service })).value;

/**
 * @param {string} service
 * @param {boolean} isDown
 */
export async function consumersCard(service, isDown) {
  const report = await fetchConsumers(service);
  if (!report) return null;
  /** @type {Record<string, (consumer: Consumer) => unknown>} */
  const columns = {
    Node: ({ Node }) => (Node ? link('nodes', Node) : '–'),
    Address: it => it.Address,
    Via: it => it.Via,
    'Last seen': it => (it.Watching ? 'watching' : `${duration(Math.max(1, it.SecondsAgo) * 1000)} ago`),
  };
  const recent = report.Consumers.toSorted((one, other) => one.SecondsAgo - other.SecondsAgo);
  const omitted = recent.splice(ROWS_MAX).length;
  return card(
    isDown ? 'Affected consumers' : 'Consumers',
    recent.length > 0 ? table(columns, recent) : p('No lookup was seen. Clients may still have a connection.'),
    omitted > 0 && p(`And ${count(omitted, 'more consumer')}.`),
    p(`Observed for ${duration(report.ObservedSeconds * 1000)}. ${report.Notes.join(' ')}`),
  );
}

/**
 * Returns a sentence that names the consumers of `services`; empty if none was seen.
 * @param {string[]} services
 */
export async function describeConsumers(services) {
  const reports = await Promise.all(services.slice(0, NAMES_MAX).map(fetchConsumers));
  const names = new Set(reports.flatMap(report => report?.Consumers ?? []).map(it => it.Node ?? it.Address ?? ''));
  return names.size > 0 ? ` Consumers include ${listNames([...names])}.` : '';
}

/** @param {string[]} names */
export function listNames(names) {
  const rest = names.length > NAMES_MAX ? ` and ${names.length - NAMES_MAX} more` : '';
  return names.slice(0, NAMES_MAX).join(', ') + rest;
}

const ROWS_MAX = 50;
const NAMES_MAX = 10;
