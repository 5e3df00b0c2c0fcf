// All nodes, and one of them with its services and checks.

import { encode, href } from './address.js';
import { watch } from './api.js';
import { h, show } from './dom.js';
import { badge, checkList, stateOfRow, worstOf } from './health.js';
import { list } from './list.js';
import { command, facts, hostAndPort, link, main, p, table, title } from './parts.js';

export function nodes() {
  title('Nodes');
  command('catalog nodes');
  main.append(h('h1', {}, 'Nodes'));
  const columns = {
    Name: row => link('nodes', row.Node),
    Health: row => badge(stateOfRow(row)),
    Address: row => row.Address,
    Services: row => row.Services,
  };
  watch(
    'internal/ui/node-list',
    {},
    list({
      nouns: ['node'],
      wordsOf: row => [row.Node, row.Address],
      stateOf: stateOfRow,
      draw: rows => table(columns, rows, row => row.Node),
    }),
  );
}

export function node(name) {
  title(name);
  command('catalog services', `-node=${name}`);
  const summary = h('div', {});
  main.append(h('h1', {}, `Node ${name}`), summary, h('h2', {}, 'Services'));
  const columns = {
    Instance: row => h('a', { href: href('services', row.Service, 'instances', name, row.ID) }, row.ID),
    Health: row => badge(row.state),
    Address: row => hostAndPort(row.Address, row.Port),
    Checks: row => checkList(row.checks),
  };
  const fill = list({
    nouns: ['instance'],
    wordsOf: row => [row.ID, row.Service].concat(row.Tags),
    stateOf: row => row.state,
    draw: rows => table(columns, rows, row => row.ID),
  });
  watch(`internal/ui/node/${encode(name)}`, {}, (found, trust) => {
    const byService = Map.groupBy(found?.Checks ?? [], check => check.ServiceID);
    const own = byService.get('') ?? [];
    if (found) show(summary, facts({ Address: found.Address, ID: found.ID }, found.Meta), checkList(own));
    else show(summary, p('This node does not exist, or ACLs hide it.'));
    const rows = found?.Services.map(service => {
      const checks = byService.get(service.ID) ?? [];
      return { ...service, Address: service.Address || found.Address, checks, state: worstOf([...own, ...checks]) };
    });
    return fill(rows, trust);
  });
}
