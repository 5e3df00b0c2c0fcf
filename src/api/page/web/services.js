// All services, and one of them with the reason why DNS tells each instance or does not.

import { agent, datacenter, encode, href, isAbroad } from './address.js';
import { pause, tryToAsk, watch } from './api.js';
import { verdict } from './dig.js';
import { h, show } from './dom.js';
import { badge, checkList, stateOfRow, worstOf } from './health.js';
import { list } from './list.js';
import { command, count, facts, hostAndPort, link, main, p, prose, table, title } from './parts.js';

export function services() {
  title('Services');
  command('catalog services', '-tags');
  main.append(h('h1', {}, 'Services'));
  const columns = {
    Name: row => link('services', row.Name),
    Health: row => badge(stateOfRow(row)),
    Instances: row => row.InstanceCount,
    Tags: row => row.Tags?.join(', '),
  };
  watch(
    'internal/ui/services',
    {},
    list({
      nouns: ['service'],
      wordsOf: row => [row.Name].concat(row.Tags, row.Nodes),
      stateOf: stateOfRow,
      draw: rows => table(columns, rows, row => row.Name),
    }),
  );
}

/** An instance that the address names stands first. */
export function service(name, tab, node, id) {
  const dnsName = `${name}.service.${isAbroad ? `${datacenter}.` : ''}${agent.domain}`;
  title(name);
  command('dig -explain', dnsName, 'SRV');
  const summary = h('div', {});
  main.append(h('h1', {}, name), summary);
  const isChosen = ({ Node, Service }) => tab === 'instances' && Node.Node === node && Service.ID === id;
  const fill = list({
    nouns: ['instance'],
    wordsOf: ({ Node, Service }) => [Node.Node, Service.ID, Service.Address || Node.Address].concat(Service.Tags),
    stateOf: ({ Checks }) => worstOf(Checks),
    select: instances => instances.toSorted((one, other) => isChosen(other) - isChosen(one)),
    draw: instances => instances.map(instance => card(instance, isChosen(instance))),
  });
  watch(`health/service/${encode(name)}`, {}, async (instances, trust) => {
    let why = await addVerdicts(instances, dnsName);
    // An agent that is no server may hear of a change a moment after this page.
    if (instances.some(({ dns, Checks }) => dns?.status !== worstOf(Checks))) {
      await pause(200);
      why = await addVerdicts(instances, dnsName);
    }
    const told = instances.filter(({ dns }) => dns?.verdict === 'told').length;
    title(name, instances.filter(({ Checks }) => worstOf(Checks) !== 'passing').length);
    show(
      summary,
      p(why ?? `${told} of ${count(instances.length, 'instance')} ${told === 1 ? 'is' : 'are'} in DNS.`),
      p(h('a', { href: `${href('dig')}?name=${encode(dnsName)}&type=SRV` }, dnsName), dashboard(name, instances)),
    );
    await fill(instances, trust);
  });
}

/** Gives each instance its `dns`, or returns why it cannot. Over TCP, no instance is left out for lack of room. */
async function addVerdicts(instances, name) {
  const { value, why } = await tryToAsk('dns/explain', { name, type: 'SRV', transport: 'tcp' });
  const reports = new Map(value?.names[0]?.instances.map(report => [keyOf(report.node, report.service_id), report]));
  for (const instance of instances) instance.dns = reports.get(keyOf(instance.Node.Node, instance.Service.ID));
  if (why) return ['The DNS status is unknown. ', why];
  // A name with a dot in it stands for a tag of another service.
  if (!instances.some(({ dns }) => dns))
    return ['No instances are in DNS. ', value.names.map(it => prose(`Looked up as ${it.meaning}: ${it.outcome}.`))];
}

const keyOf = (node, id) => JSON.stringify([node, id]);

function card({ Node, Service, Checks, dns }, isChosen) {
  return h(
    'article',
    { 'data-key': keyOf(Node.Node, Service.ID), 'aria-current': isChosen },
    h('h2', {}, Service.ID, ' ', badge(worstOf(Checks))),
    facts({
      DNS: dns && [verdict(dns), ': ', prose(dns.reason)],
      Address: [hostAndPort(Service.Address || Node.Address, Service.Port), ' on ', link('nodes', Node.Node)],
      Ports: Service.Ports?.map(port => `${port.Name} ${port.Port}`).join(', '),
      Priority: Service.Priority?.toString(),
      Locality: Object.values(Service.Locality ?? Node.Locality ?? {})
        .filter(Boolean)
        .join('/'),
      Tags: Service.Tags?.join(', '),
      Metadata: Object.entries(Service.Meta ?? {})
        .map(pair => pair.join('='))
        .join(', '),
    }),
    checkList(Checks),
  );
}

function dashboard(name, instances) {
  const meta = instances.flatMap(({ Service }) => Object.entries(Service.Meta ?? {})).reverse();
  const values = new Map(meta.map(([key, value]) => [`Service.Meta.${key}`, value]));
  values.set('Service.Name', name).set('Datacenter', datacenter);
  const address = agent.dashboard.replace(/\{\{\s*(.*?)\s*\}\}/g, (_, key) => encode(values.get(key) ?? ''));
  return address && [' · ', h('a', { href: address }, 'Dashboard')];
}
