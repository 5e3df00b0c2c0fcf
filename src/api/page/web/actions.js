// Actions that change the cluster. Each asks for confirmation first.

import { datacenter, encode, href, isDotSegment, isRemote } from './address.js';
import { describeError, fetchJson, fetchSelf, tryFetchJson } from './api.js';
import { fetchMaintenance, nodeStateOf } from './catalog.js';
import { describeConsumers, listNames } from './consumers.js';
import { h, show } from './dom.js';
import { button, commandLine, copyable, form, isRepeatedClick, p, toast } from './parts.js';

/** @import { Permission } from './api.js' */
/** @import { Check, Instance, Maintenance, Target } from './catalog.js' */

/**
 * Opens a confirmation dialog. If `run` fails, the dialog stays open and shows the error.
 * @param {object} action
 * @param {string} action.question
 * @param {unknown} action.effect
 * @param {string} action.label The text of the confirming button.
 * @param {() => Promise<string | void>} action.run Returns a message to announce.
 * @param {unknown} [action.field]
 * @param {string} [action.kind] The class of the confirming button.
 * @param {Permission} [action.permission] The permission to name if a refusal does not.
 */
export function confirmAction({ question, effect, label, run, field, kind = 'primary danger', permission }) {
  const errors = h('div', {});
  const submit = async () => {
    try {
      const message = await run();
      dialog.close();
      if (message) toast(message);
    } catch (error) {
      show(errors, h('p', { role: 'alert' }, await describeError(error, permission)));
    }
  };
  const onclick = (/** @type {MouseEvent} */ event) => void (isRepeatedClick(event) && event.preventDefault());
  const buttons = [button('Cancel', () => dialog.close()), h('button', { class: kind, onclick }, label)];
  const dialog = openDialog(question, p(effect), form(submit, field, errors, h('div', { class: 'actions' }, buttons)));
}

/**
 * @param {string} caption
 * @param {...unknown} children
 * @returns {HTMLDialogElement}
 */
function openDialog(caption, ...children) {
  const onclose = () => dialog.remove();
  const dialog = h('dialog', { 'aria-labelledby': 'caption', onclose }, h('h2', { id: 'caption' }, caption), children);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * Opens a dialog that only informs the user.
 * @param {string} caption
 * @param {...unknown} children
 */
export function showMessage(caption, ...children) {
  const close = button('Close', () => dialog.close());
  const dialog = openDialog(caption, children, h('div', { class: 'actions' }, close));
}

/**
 * Shows the command for an action that this agent cannot perform.
 * @param {string} caption
 * @param {string} place
 * @param {string} line
 */
function showCommand(caption, place, line) {
  showMessage(caption, p(`Run this command on ${place}:`), copyable(line));
}

/** @type {(resource: string, segment: string) => Permission} */
export const writePermission = (resource, segment) => ({ resource, access: 'write', segment });

/** @type {(path: string, params?: object, body?: object) => Promise<unknown>} */
export const put = (path, params = {}, body) => fetchJson(path, params, { method: 'PUT', body: JSON.stringify(body) });

/**
 * Returns the buttons for a node's actions.
 * @param {string} node
 * @param {Check[]} checks
 */
export function nodeAction(node, checks) {
  const state = nodeStateOf(checks);
  const isEnabled = checks.some(check => check.CheckID === '_node_maintenance');
  return [
    maintenanceButton({ node }, isEnabled, writePermission('node', node)),
    state === 'failed' && button('Remove node', () => removeNode(node), 'danger'),
  ];
}

/**
 * Returns the buttons for an instance's actions.
 * @param {Instance} instance
 */
export function instanceAction(instance) {
  const { Node, Service, Checks } = instance;
  const isExternal = !Checks.some(check => check.CheckID === 'serfHealth');
  const isEnabled = Checks.some(it => it.CheckID.startsWith('_service_maintenance:') && !isAutomatic(it));
  const permission = writePermission('service', Service.Service);
  return [
    Checks.some(it => it.Cause === 'held') && [button('Release hold', () => releaseHold(instance)), ' '],
    Service.ID !== 'consul' && maintenanceButton({ node: Node.Node, service: Service.ID }, isEnabled, permission),
    isExternal && [' ', button('Deregister', () => deregister(instance), 'danger')],
  ];
}

/** @type {(check: Check) => boolean} */
const isAutomatic = ({ Cause = '' }) => ['held', 'waiting', 'returning'].includes(Cause);

/** @param {Instance} instance */
async function releaseHold({ Node, Service, Checks }) {
  /** @type {{ Node: string, ServiceID: string, Role: string, Priority: number }[]} */
  const all = (await tryFetchJson('catalog/failover', { name: Service.Service })).value?.[0]?.Instances ?? [];
  const serving = all.filter(it => it.Role === 'serving');
  const [own, others] = [`${Service.ID} on ${Node.Node}`, listNames(serving.map(it => `${it.ServiceID} on ${it.Node}`))];
  const order = Math.sign((Service.Priority ?? 1) - serving[0]?.Priority);
  const resolved = [`${own} instead of ${others}`, `both ${own} and ${others}`, others][order + 1] ?? own;
  const when = Checks.some(it => it.Status === 'critical' && it.Cause !== 'held') ? 'Once its checks pass' : 'Afterwards';
  confirmAction({
    question: `Release the hold of ${own}?`,
    effect: ['A standby has replaced it. ', h('b', {}, `${when}, ${Service.Service} will resolve to ${resolved}.`)],
    label: 'Yes, release',
    permission: writePermission('service', Service.Service),
    async run() {
      const target = { node: Node.Node, service: Service.ID };
      const wasHeld = await fetchJson('catalog/failover/release', target, { method: 'PUT' });
      return wasHeld ? 'Hold released' : 'The hold had already ended';
    },
  });
}

/**
 * Returns the button for the maintenance of all instances of a service.
 * @param {string} name
 * @param {Instance[]} instances
 */
export async function serviceAction(name, instances) {
  // Only a service without an instance outside maintenance can have a record.
  const isOut = instances.every(({ Checks }) => Checks.some(it => it.CheckID.startsWith('_service_maintenance:')));
  const isEnabled = isOut && (await fetchMaintenance({ name })).some(it => !it.Node);
  if (!isEnabled && instances.length === 0) return null;
  const label = isEnabled ? 'Return to DNS' : 'Take out of DNS';
  return maintenanceButton({ name }, isEnabled, writePermission('service', name), label);
}

/**
 * Returns the button that ends the alarm for a service that has vanished but is still requested.
 * @param {string} service
 */
export function dismissButton(service) {
  const effect = 'The service is no longer reported as down. DNS is not affected, so its clients still get no address.';
  async function run() {
    const response = /** @type {{ Unanswered: string[] }} */ (await put('catalog/history/dismiss', { service }));
    const silent = listNames(response.Unanswered);
    return `Dismissed ${service}${silent && `, but ${silent} did not respond and will learn of it later`}`;
  }
  const action = { question: `Dismiss ${service}?`, effect, label: 'Yes, dismiss', kind: 'primary', run };
  return button('Dismiss', () => confirmAction(action));
}

/** @param {string} node */
function removeNode(node) {
  if (isRemote || isDotSegment(node))
    return showCommand(`Remove node ${node}`, `an agent in ${datacenter}`, commandLine('force-leave', node));
  confirmAction({
    question: `Remove node ${node}?`,
    effect: 'The node and its instances are removed from the catalog. It registers again if its agent returns.',
    label: 'Yes, remove',
    async run() {
      /** @type {{ Name: string }[]} */
      const members = await fetchJson('agent/members');
      // The leader deregisters a member that has left.
      if (members.some(member => member.Name === node)) await put(`agent/force-leave/${encode(node)}`);
      else await put('catalog/deregister', {}, { Node: node });
      location.assign(href('nodes'));
    },
  });
}

/** @param {Instance} instance */
function deregister({ Node: { Node: node }, Service: { ID: id, Service: name } }) {
  confirmAction({
    question: `Deregister ${id} from ${node}?`,
    effect: 'The instance and its checks are removed from the catalog and from DNS. No agent will register it again.',
    label: 'Yes, deregister',
    permission: writePermission('service', name),
    async run() {
      await put('catalog/deregister', {}, { Datacenter: datacenter, Node: node, ServiceID: id });
      return `Deregistered ${id}`;
    },
  });
}

/** @type {(target: Target) => Promise<boolean>} */
const isOnThisAgent = async ({ node, service }) =>
  node !== undefined && !isDotSegment(service) && (await fetchSelf())?.Config.NodeName === node;

/** @type {(target: Target) => string} */
const agentPath = ({ service }) => (service ? `agent/service/maintenance/${encode(service)}` : 'agent/maintenance');

/**
 * @param {Target} target
 * @param {boolean} isEnabled
 * @param {Permission} permission
 * @param {string} [label]
 */
function maintenanceButton(target, isEnabled, permission, label) {
  const { node, service, name } = target;
  const action = `${isEnabled ? 'End' : 'Start'} maintenance`;
  const caption = `${action} of ${name ? `service ${name}` : service ? `${service} on ${node}` : `node ${node}`}`;
  return button(label ?? action, () => (isEnabled ? endMaintenance : startMaintenance)(target, caption, permission));
}

/**
 * This agent stores the maintenance of its own node, which works without a leader. The cluster stores any other.
 * @param {Target} target
 * @param {string} caption
 * @param {Permission} permission
 */
async function startMaintenance(target, caption, permission) {
  const reason = h('input', { 'aria-label': 'Reason', placeholder: 'Reason (optional)' });
  /** @type {{ Services?: string[], LastOf?: string[] }} */
  const { Services = [], LastOf = [] } = (await tryFetchJson('dns/drain', target)).value ?? {};
  const names = Services.length > 0 ? ` of ${listNames(Services)}` : '';
  const scope = target.name ? ', including later ones,' : ' on this node';
  confirmAction({
    question: `${caption}?`,
    effect: [
      target.service ? `This instance${names}` : `All instances${names}${scope}`,
      ' will be excluded from DNS until maintenance ends.',
      LastOf.length > 0 && h('b', {}, ` No healthy instance of ${listNames(LastOf)} will remain.`),
      await describeConsumers(Services),
    ],
    label: 'Yes, start',
    field: reason,
    permission,
    kind: 'primary',
    async run() {
      if (await isOnThisAgent(target)) await put(agentPath(target), { enable: true, reason: reason.value });
      else await put('catalog/maintenance', { ...target, reason: reason.value });
      return 'Maintenance started';
    },
  });
}

/**
 * @param {Target} target
 * @param {string} caption
 * @param {Permission} permission
 */
async function endMaintenance(target, caption, permission) {
  const records = await fetchMaintenance(target);
  // Only "Release hold" may end a hold.
  const all = records.filter(it => it.Kind !== 'failover');
  /** @param {Maintenance} it */
  const isOwn = it => !it.Node === !target.node && !it.ServiceID === !target.service;
  /** @param {Maintenance} it */
  const isStored = it => isOwn(it) && it.Kind === 'cluster';
  const ofService = !all.some(isOwn) && all.find(it => !it.Node);
  if (ofService) return showCommand('The whole service is in maintenance', 'any node', ofService.Command);
  const line = commandLine('maint', '-disable', target.service && `-service=${target.service}`);
  const showAlternative = () => showCommand(caption, `node ${target.node}`, line);
  if (!all.some(isStored) && !(await isOnThisAgent(target))) return showAlternative();
  confirmAction({
    question: `${caption}?`,
    effect: [
      `${target.service ? 'The instance' : 'Its instances'} will return to DNS if healthy`,
      all.length < records.length ? ' and not held. A hold remains until you release it.' : '.',
      all.length > 1 && ' Other maintenance remains in effect.',
    ],
    label: 'Yes, end',
    permission,
    kind: 'primary',
    async run() {
      if (all.some(isStored)) await fetchJson('catalog/maintenance', target, { method: 'DELETE' });
      // Behind a load balancer, another agent may be responding by now.
      else if (await isOnThisAgent(target)) await put(agentPath(target), { enable: false });
      else return showAlternative();
      return 'Maintenance ended';
    },
  });
}
