// Lists all services with their state and how many of their instances are in DNS.

import { encode, href } from './address.js';
import { watch } from './api.js';
import { availabilityBars } from './availability.js';
import { h } from './dom.js';
import { STATES, badge, bar, inDnsText } from './health.js';
import { list } from './list.js';
import { chips, command, count, heading, link, main, title } from './parts.js';

export function services() {
  title('Services');
  command('catalog services', '-tags');
  main.append(heading('Services'));
  let render;
  const availability = availabilityBars(() => render?.());
  const fill = list({
    nouns: ['service'],
    columns: {
      Name: row => [link('services', row.Name), sources(row)],
      State: row => [badge(stateOf(row)), row.FailingOpen && [' ', badge('warning', 'failing open')]],
      Instances: instances,
      Availability: row => availability.bar(row.Name),
      Tags: row => chips(row.Tags?.map(tagLink), TAGS_MAX),
    },
    headerNotes: { Availability: availability.period },
    sortKeys: { Name: row => row.Name, State: rank, Instances: row => row.InstanceCount },
    keyOf: row => row.Name,
    searchText: row => [row.Name].concat(row.Tags, row.Nodes, row.ExternalSources),
    stateOf,
    states: ['down', 'degraded'],
    tagsOf: row => row.Tags,
    emptyHint: ['Register one with ', h('code', {}, 'lictor services register'), '.'],
  });
  watch('internal/ui/services', { lost: '' }, (rows, meta) => {
    rows?.sort((one, other) => lost(other) - lost(one));
    render = () => fill(rows, meta);
    return render();
  });
}

const stateOf = row => row.State;
const rank = row => STATES.indexOf(stateOf(row));

/** The share of a degraded service's instances that fail, which orders these services as on the overview. */
const lost = row => (row.State === 'degraded' ? row.InstanceStates.Critical / row.InstanceCount : 0);

function sources({ ExternalSources }) {
  const names = ExternalSources?.filter(Boolean) ?? [];
  return names.length > 0 && [' ', chips(names, SOURCES_MAX)];
}

/** Keyboard users have the tag filter, so these links are not tab stops. */
const tagLink = tag => h('a', { href: `${href('services')}?tag=${encode(tag)}`, tabindex: -1 }, tag);

function instances({ InstanceStates: states, InDNS, InstanceCount }) {
  if (!states) return count(InstanceCount, 'instance');
  const { Passing: passing, Warning: warning, Maintenance: maintenance, Critical: critical } = states;
  const text = h('span', {}, inDnsText(InDNS ?? 0, InstanceCount));
  return h('span', { class: 'meter' }, bar({ passing, warning, maintenance, critical }), text);
}

const SOURCES_MAX = 3;
const TAGS_MAX = 5;
