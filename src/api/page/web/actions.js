// Actions that change the cluster. Each asks for confirmation first.

import { datacenter, encode, href, isDotSegment, isRemote } from './address.js';
import { describeError, fetchJson, fetchSelf } from './api.js';
import { nodeStateOf } from './catalog.js';
import { h, show } from './dom.js';
import { button, commandLine, copyable, form, p, toast } from './parts.js';

/** @import { Check, Instance } from './catalog.js' */

/**
 * Opens a confirmation dialog. If `run` fails, the dialog stays open and shows the error.
 * @param {object} action
 * @param {string} action.question
 * @param {unknown} action.effect
 * @param {string} action.label The text of the confirming button.
 * @param {() => Promise<string | void>} action.run Returns a message to announce.
 * @param {unknown} [action.field]
 * @param {string} [action.kind] The class of the confirming button.
 */
export function confirmAction({ question, effect, label, run, field, kind = 'primary danger' }) {
  const errors = h('div', {});
  const submit = async () => {
    try {
      const message = await run();
      dialog.close();
      if (message) toast(message);
    } catch (error) {
      show(errors, h('p', { role: 'alert' }, await describeError(error)));
    }
  };
  const buttons = [button('Cancel', () => dialog.close()), h('button', { class: kind }, label)];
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
 * Shows the command for an action that this agent cannot perform.
 * @param {string} caption
 * @param {string} place
 * @param {string} line
 */
function showCommand(caption, place, line) {
  const close = h(
    'div',
    { class: 'actions' },
    button('Close', () => dialog.close()),
  );
  const dialog = openDialog(caption, p(`Run this command on ${place}:`), copyable(line), close);
}

/** @type {(path: string, params?: object, body?: object) => Promise<unknown>} */
export const put = (path, params = {}, body) => fetchJson(path, params, { method: 'PUT', body: JSON.stringify(body) });

/**
 * Returns the button for a node's action, if it has one.
 * @param {string} node
 * @param {Check[]} checks
 */
export function nodeAction(node, checks) {
  const state = nodeStateOf(checks);
  if (state === 'failed') return button('Remove node', () => removeNode(node), 'danger');
  return state !== 'external' && maintenanceButton(node, null, state === 'maintenance');
}

/**
 * Returns the button for an instance's action, if it has one.
 * @param {Instance} instance
 */
export function instanceAction({ Node, Service, Checks }) {
  const state = nodeStateOf(Checks);
  if (state === 'external') return button('Deregister', () => deregister(Node.Node, Service.ID), 'danger');
  // The leader registers `consul`, so no agent can put it into maintenance.
  if (state === 'failed' || Service.ID === 'consul') return null;
  const isEnabled = Checks.some(check => check.CheckID.startsWith('_service_maintenance:'));
  return maintenanceButton(Node.Node, Service.ID, isEnabled);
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

/**
 * @param {string} node
 * @param {string} id
 */
function deregister(node, id) {
  confirmAction({
    question: `Deregister ${id} from ${node}?`,
    effect: 'The instance and its checks are removed from the catalog and from DNS. No agent will register it again.',
    label: 'Yes, deregister',
    async run() {
      await put('catalog/deregister', {}, { Datacenter: datacenter, Node: node, ServiceID: id });
      return `Deregistered ${id}`;
    },
  });
}

/**
 * @param {string} node
 * @param {string | null} id The instance, or null for the whole node.
 * @param {boolean} isEnabled
 */
function maintenanceButton(node, id, isEnabled) {
  const verb = isEnabled ? 'End' : 'Start';
  const caption = `${verb} maintenance of ${id === null ? `node ${node}` : `${id} on ${node}`}`;
  const isOwnNode = async () => (await fetchSelf())?.Config.NodeName === node;
  const line = commandLine('maint', isEnabled ? '-disable' : '-enable', id !== null && `-service=${id}`);
  const showAlternative = () => showCommand(caption, `node ${node}`, line);
  return button(`${verb} maintenance`, async () => {
    if (isDotSegment(id) || !(await isOwnNode())) return showAlternative();
    const reason = h('input', { 'aria-label': 'Reason', placeholder: 'Reason (optional)' });
    const subject = id === null ? 'All instances on this node' : 'The instance';
    const outcome = isEnabled ? 'return to DNS if healthy' : 'be excluded from DNS until maintenance ends';
    confirmAction({
      question: `${caption}?`,
      effect: `${subject} will ${outcome}.`,
      label: `Yes, ${verb.toLowerCase()}`,
      field: !isEnabled && reason,
      kind: 'primary',
      async run() {
        // Behind a load balancer, another agent may be responding by now.
        if (!(await isOwnNode())) return showAlternative();
        const path = id === null ? 'agent/maintenance' : `agent/service/maintenance/${encode(id)}`;
        await put(path, { enable: !isEnabled, reason: reason.value });
        return `Maintenance ${isEnabled ? 'ended' : 'started'}`;
      },
    });
  });
}
