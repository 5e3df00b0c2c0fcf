// Shows the servers: the leader, replication lag, and failure tolerance.

import { href } from './address.js';
import { watch } from './api.js';
import { h, show } from './dom.js';
import { badge, bar } from './health.js';
import { card, chips, command, count, elapsed, goDuration, heading, link, main, p, table, title } from './parts.js';

export function cluster() {
  title('Cluster');
  command('operator raft list-peers', '-stale');
  show(main, heading('Cluster'));
  watch('operator/autopilot/state', {}, state => {
    const leader = state.Servers[state.Leader];
    const columns = {
      Server: server => [link('nodes', server.Name), h('small', {}, h('code', {}, server.Address))],
      Health: health,
      Role: server => (server === leader ? leaderMark() : chips([server.Status])),
      Behind: server => leader && count(Math.max(0, leader.LastIndex - server.LastIndex), 'entry', 'entries'),
      'Last contact': server => leader && (server.LastContact.startsWith('-') ? 'unknown' : goDuration(server.LastContact)),
      Version: server => versionOf(server.Version),
      Stable: server => elapsed(server.StableSince),
    };
    const servers = Object.values(state.Servers).sort((one, other) => one.Name.localeCompare(other.Name));
    show(
      main,
      heading('Cluster', { summary: `${healthyText(state)}, failure tolerance ${state.FailureTolerance || 0}` }),
      card('Servers', table(columns, servers, { keyOf: server => server.ID })),
    );
  });
}

/** Extracts lictor's version from a build tag such as `1.8.7:lictor-0.4.0`. Other tags are Consul's. */
export const versionOf = build => build && (build.split(':lictor-')[1] ?? `Consul ${build.split(':')[0]}`);
export const leaderMark = () => h('span', { class: 'chip icon leader' }, 'leader');

export function serverCounts({ Servers }) {
  const servers = Object.values(Servers);
  const healthy = servers.filter(server => server.Healthy && !server.DiskFull).length;
  return { failed: servers.length - healthy, healthy };
}

function healthyText(state) {
  const { failed, healthy } = serverCounts(state);
  return `${healthy} of ${healthy + failed} healthy`;
}

/** The overview's tile for the servers. `state` is undefined if the autopilot state could not be read. */
export function toleranceTile(state) {
  const tile = (...children) =>
    h('section', { class: 'tile' }, h('h2', {}, h('a', { href: href('cluster') }, 'Servers')), children);
  if (!state) return tile(p(h('strong', {}, '–')), h('small', {}, 'Status unknown'));
  const leader = state.Servers[state.Leader];
  return tile(
    p(h('strong', {}, state.FailureTolerance || 0), state.FailureTolerance === 1 ? ' failure tolerated' : ' failures tolerated'),
    bar(serverCounts(state)),
    h(
      'small',
      {},
      healthyText(state),
      ' · ',
      h('span', { class: 'leader-name' }, leader ? `leader ${leader.Name}` : 'no leader'),
    ),
  );
}

function health({ Healthy, DiskFull, SerfStatus }) {
  if (DiskFull) return badge('critical', 'disk full');
  return Healthy ? badge('healthy') : badge('critical', SerfStatus === 'alive' ? 'unhealthy' : SerfStatus);
}
