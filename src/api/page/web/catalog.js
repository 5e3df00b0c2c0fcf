// Watches a single service or node, and declares the API's types for them.

import { encode, isDotSegment } from './address.js';
import { watch } from './api.js';

/**
 * @typedef {{ isFiltered: boolean, hasLeader: boolean, isChanged: boolean }} ResponseMeta
 * @typedef {{ Region?: string, Zone?: string }} Locality
 * @typedef {{ CheckID: string, ServiceID: string, Status: string, Cause?: string }} Check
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
