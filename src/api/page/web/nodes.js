// Lists all nodes, and shows one node with its checks, instances, sessions and history.

import { nodeAction } from './actions.js';
import { encode, href, isDotSegment, isRemote } from './address.js';
import { tryFetchJson, watch } from './api.js';
import { instancesOf, markHolds, nodeStateOf, sourceOf, watchNode } from './catalog.js';
import { leaderMark, versionOf } from './cluster.js';
import { h, show } from './dom.js';
import { STATES, badge, bar, checkList, inDnsText, worstOf } from './health.js';
import { list } from './list.js';
import { card, chips, command, count, elapsed, emptyState, facts, heading, hostAndPort } from './parts.js';
import { link, localityOf, main, pairs, title } from './parts.js';
import { addressCell, healthCell, instanceCell, instanceDetail } from './service.js';
import { sessionTable } from './sessions.js';
import { historyLoader, timeline } from './timeline.js';

export function nodes() {
  title('Nodes');
  command('catalog nodes');
  main.append(heading('Nodes'));
  const stateOf = row => row.State;
  const fill = list({
    nouns: ['node'],
    columns: {
      Name: row => [link('nodes', row.Node), ' ', roleMarks(row)],
      State: row => badge(stateOf(row)),
      Since: row => elapsed(row.Since),
      Instances: instances,
      Address: row => h('code', {}, row.Address),
      Version: row => row.version,
    },
    sortKeys: {
      Name: row => row.Node,
      State: row => STATES.indexOf(stateOf(row)),
      Since: row => row.Since ?? '',
      Instances: row => row.Services,
      Address: row => row.Address,
      Version: row => row.version ?? '',
    },
    keyOf: row => row.Node,
    searchText: row => [row.Node, row.Address, row.version, row.isServer ? 'server' : '', row.isLeader ? 'leader' : ''],
    stateOf,
    states: ['failed'],
    emptyHint: 'A node appears here when its agent joins the cluster.',
  });
  const loadRoles = roleLoader();
  watch('internal/ui/node-list', {}, async (rows, meta) => {
    const addRole = await loadRoles(rows?.map(row => [row.Node, row.State]).join());
    await fill(rows?.map(row => addRole({ ...row, isFiltered: meta.isFiltered })), meta);
  });
}

/**
 * Returns a loader for a function that adds a node's gossip member, version and role to its row. The member list can be
 * large, so it is reloaded only when `revision` changes or the cached list expires.
 */
function roleLoader() {
  let cached;
  return async revision => {
    const leader = tryFetchJson('status/leader');
    if (!cached || cached.revision !== revision || cached.expiry < Date.now()) {
      const { value } = isRemote ? {} : await tryFetchJson('agent/members');
      const members = new Map(value?.map(member => [member.Name, member]));
      cached = { revision, members, expiry: Date.now() + MEMBERS_TTL_MS };
    }
    const { value: leaderAddress } = await leader;
    return row => {
      const member = cached.members.get(row.Node);
      const isServer = row.IsServer ?? member?.Tags.role === 'consul';
      const isLeader = member
        ? leaderAddress === hostAndPort(member.Addr, member.Tags.port)
        : leaderAddress?.startsWith(hostAndPort(row.Address, ''));
      return { ...row, member, isServer, isLeader: isServer && isLeader, version: versionOf(member?.Tags.build) };
    };
  };
}

const roleMarks = ({ isServer, isLeader }) =>
  isServer && h('span', { class: 'chips' }, h('span', { class: 'chip' }, 'server'), isLeader && leaderMark());

function instances({ Services: total, InstancesInDNS: inDns, State, isFiltered }) {
  if (total === 0 && isFiltered) return 'no visible instances';
  if (inDns === undefined || total === 0) return count(total, 'instance');
  return h(
    'span',
    { class: 'meter' },
    bar({ healthy: inDns, [State === 'failed' ? 'failed' : 'excluded']: total - inDns }),
    h('span', {}, inDnsText(inDns, total)),
  );
}

export function node(name) {
  const parent = h('a', { href: href('nodes') }, 'Nodes');
  title(name);
  command('catalog services', `-node=${name}`);
  const top = main.appendChild(h('div', {}, heading(name, { parent })));
  const fill = list({
    nouns: ['instance'],
    caption: 'Instances',
    columns: {
      Instance: instanceCell,
      Health: healthCell,
      Address: addressCell,
      Service: ({ Service }) =>
        h('a', { href: href('services', Service.Service, 'instances', name, Service.ID) }, Service.Service),
    },
    keyOf: row => row.Service.ID,
    detailOf: instanceDetail,
    searchText: ({ Service }) => [Service.ID, Service.Service, sourceOf(Service)].concat(Service.Tags),
    stateOf: row => worstOf(row.Checks),
    emptyHint: 'No service is registered on this node.',
  });
  const [sessions, history] = [h('div', {}), h('div', { 'data-polled': '' })];
  main.append(sessions, history);
  const refreshHistory = historyLoader(all => {
    const Changes = all.Changes.filter(change => change.Node.toLowerCase() === name.toLowerCase());
    show(history, card('History', timeline({ ...all, Changes })));
  });
  const loadRoles = roleLoader();
  watchNode(name, async (found, meta) => {
    refreshHistory(meta);
    const [addRole, { value: held }] = await Promise.all([
      loadRoles(found?.ID),
      isDotSegment(name) ? {} : tryFetchJson(`session/node/${encode(name)}`),
      markHolds(found?.Checks ?? [], { node: name }),
    ]);
    const missing = card(null, emptyState('This node does not exist, or ACLs hide it'));
    show(top, found ? nodeSummary(addRole(found), parent) : [heading(name, { parent }), missing]);
    show(sessions, held?.length > 0 && card('Sessions', sessionTable(held)));
    await fill(found && instancesOf(found), meta);
  });
}

function nodeSummary(found, parent) {
  const checks = found.Checks.filter(check => !check.ServiceID);
  const marks = [badge(nodeStateOf(checks)), roleMarks(found)];
  const details = facts({
    Address: h('code', {}, found.Address),
    Version: found.version,
    Locality: localityOf(found.Locality),
    ID: found.ID && h('code', {}, found.ID),
    Metadata: chips(pairs(found.Meta)),
  });
  return [
    heading(found.Node, { parent, marks, actions: nodeAction(found.Node, checks) }),
    h('div', { class: 'columns' }, card('Node checks', h('div', {}, checkList(checks))), card('Details', details)),
  ];
}

const MEMBERS_TTL_MS = 10_000;
