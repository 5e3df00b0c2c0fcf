// The servers: who leads, who lags, and how many may fail.

import { watch } from './api.js';
import { h, show } from './dom.js';
import { badge } from './health.js';
import { command, count, link, main, p, table, time, title } from './parts.js';

export function cluster() {
  title('Cluster');
  command('operator raft list-peers', '-stale');
  show(main, h('h1', {}, 'Cluster'));
  watch('operator/autopilot/state', {}, state => {
    const leader = state.Servers[state.Leader];
    const columns = {
      Server: server => [link('nodes', server.Name), h('div', { class: 'quiet' }, server.Address)],
      Role: server => server.Status,
      Health: health,
      Behind: server => leader && count(Math.max(0, leader.LastIndex - server.LastIndex), 'entry', 'entries'),
      'Last contact': server => leader && server.LastContact,
      Version: server => server.Version.replace(/^.*:lictor-/, ''),
      Since: server => time(server.StableSince),
    };
    const servers = Object.values(state.Servers).sort((one, other) => one.Name.localeCompare(other.Name));
    show(
      main,
      h('h1', {}, 'Cluster'),
      p(tolerance(state)),
      table(columns, servers, server => server.ID),
    );
  });
}

export function tolerance({ Servers, FailureTolerance }) {
  const servers = Object.values(Servers);
  return `${servers.filter(server => server.Healthy).length} of ${servers.length} healthy, failure tolerance ${FailureTolerance || 0}`;
}

function health({ Healthy, DiskFull, SerfStatus }) {
  if (DiskFull) return badge('critical', 'disk full');
  return Healthy ? badge('passing', 'healthy') : badge('critical', SerfStatus === 'alive' ? 'unhealthy' : SerfStatus);
}
