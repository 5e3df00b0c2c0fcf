// Watches a single service or node, and declares the API's types for them.

import { encode, isDotSegment } from './address.js';
import { tryFetchJson, watch } from './api.js';

/**
 * @typedef {{ isFiltered: boolean, hasLeader: boolean, isChanged: boolean }} ResponseMeta
 * @typedef {{ Region?: string, Zone?: string }} Locality
 * @typedef {{ Node?: string, ServiceID?: string, ServiceName?: string }} Subject
 * @typedef {Subject & { CheckID: string, Status: string, Cause?: string }} Check
 * @typedef {Subject & { Kind: string, Command: string }} Maintenance
 * @typedef {{ node?: string, service?: string, name?: string }} Target A node, one of its instances, or a service.
 * @typedef {{ Node: string, Address: string, Locality?: Locality }} CatalogNode
 * @typedef {object} Service
 * @property {string} ID
 * @property {string} Service
 * @property {string} Address
 * @property {number} Port
 * @property {{ Name: string, Port: number }[]} [Ports]
 * @property {string[] | null} Tags
 * @property {Record<string, string> | null} Meta
 * @property {{ Passing: number, Warning: number }} [Weights]
 * @property {number} [Priority]
 * @property {Locality} [Locality]
 * @typedef {{ Node: CatalogNode, Service: Service, Checks: Check[] }} Instance
 * @typedef {CatalogNode & { Services: Service[], Checks: Check[] }} NodeDump
 */

/**
 * @param {string} name
 * @param {(instances: Instance[], meta: ResponseMeta) => unknown} render
 */
export function watchService(name, render) {
  if (!isDotSegment(name)) return watch(`health/service/${encode(name)}`, {}, render);
  // A browser cannot send this name in a path.
  return watch('internal/ui/nodes', { filter: `Services.Service == "${name}"` }, (nodes, meta) =>
    render(
      nodes.flatMap(instancesOf).filter((/** @type {Instance} */ it) => it.Service.Service === name),
      meta,
    ),
  );
}

/**
 * @param {string} name
 * @param {(node: NodeDump | undefined, meta: ResponseMeta) => unknown} render
 */
export function watchNode(name, render) {
  if (!isDotSegment(name)) return watch(`internal/ui/node/${encode(name)}`, {}, render);
  return watch('internal/ui/nodes', { filter: `Node == "${name}"` }, (nodes, meta) => render(nodes[0], meta));
}

/**
 * Returns a node's instances as `health/service` would, each with the node's checks and its own.
 * @param {NodeDump} node
 * @returns {Instance[]}
 */
export function instancesOf(node) {
  const checks = Map.groupBy(node.Checks, check => check.ServiceID);
  return node.Services.map(service => ({
    Node: node,
    Service: service,
    Checks: [...(checks.get('') ?? []), ...(checks.get(service.ID) ?? [])],
  }));
}

/** @type {(target: Target) => Promise<Maintenance[]>} */
export const fetchMaintenance = async target => (await tryFetchJson('catalog/maintenance', target)).value ?? [];

/**
 * Gives each hold's check its cause. An agent's maintenance replaces that check.
 * @param {Check[]} checks
 * @param {Target} target
 */
export async function markHolds(checks, target) {
  const plain = checks.filter(it => !it.Cause && it.CheckID.startsWith('_service_maintenance:'));
  const records = plain.length > 0 ? await fetchMaintenance(target) : [];
  for (const hold of records.filter(it => it.Kind === 'failover')) {
    /** @type {(it: Subject) => boolean} */
    const applies = ({ Node, ServiceID, ServiceName }) =>
      Node ? Node === hold.Node && ServiceID === hold.ServiceID : ServiceName === hold.ServiceName;
    const check = plain.find(applies);
    if (check) check.Cause = records.filter(applies).length > 1 ? 'held_in_maintenance' : 'held';
  }
}

/**
 * Returns a string such as `docker container web-1` or `nomad`; empty if the source is unknown.
 * @param {Service} service
 */
export function sourceOf({ Meta }) {
  const container = Meta?.['container-name'];
  return [Meta?.['external-source'], container && `container ${container}`].filter(Boolean).join(' ');
}

/**
 * Returns a node's state like `internal/ui/node-list`: failing services do not affect it.
 * @param {Check[]} checks
 */
export function nodeStateOf(checks) {
  const liveness = checks.find(check => check.CheckID === 'serfHealth');
  if (liveness?.Status === 'critical') return 'failed';
  if (checks.some(check => check.CheckID === '_node_maintenance')) return 'maintenance';
  return liveness ? 'alive' : 'external';
}
