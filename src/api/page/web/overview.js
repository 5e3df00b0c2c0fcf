// Is everything all right, what broke, and since when?

import { href, isAbroad } from './address.js';
import { pause, tryToAsk, watch } from './api.js';
import { tolerance } from './cluster.js';
import { h, show } from './dom.js';
import { badge } from './health.js';
import { command, count, facts, link, main, p, prose, table, time, title } from './parts.js';

export function overview() {
  command('status');
  const [view, past] = [h('div', {}), h('div', {})];
  main.append(view, past);
  let loadingHistory;
  const loadHistory = async () => {
    const { value } = await tryToAsk('agent/history');
    show(past, history(value?.Summary ?? []));
    await pause(HISTORY_INTERVAL_MS);
    loadingHistory = null;
  };
  watch('internal/ui/overview', {}, async (found, trust) => {
    // Not awaited: the history comes from all servers, and some of them may be unreachable.
    if (!isAbroad) loadingHistory ??= loadHistory();
    if (!found) return show(view, p('The servers run an older version that does not support the overview.'));
    const self = isAbroad ? {} : tryToAsk('agent/self');
    const { value: cluster, why } = await tryToAsk('operator/autopilot/state');
    const warnings = (await self).value?.DebugConfig.Warnings ?? [];
    const failing = found.Services.Failing + found.Nodes.Failing;
    title(trust.hasLeader ? 'Overview' : 'No leader', failing);
    show(
      view,
      h('h1', {}, sentence(found, trust, cluster)),
      failing > 0 && table(COLUMNS, found.Urgent, row => (row.Service ? `service ${row.Service}` : `node ${row.Node}`)),
      failing > found.Urgent.length && p(`Showing the ${found.Urgent.length} most urgent of ${failing}.`),
      h('h2', {}, 'Cluster'),
      facts({
        Services: passing(found.Services),
        Instances: passing(found.Instances),
        Nodes: passing(found.Nodes),
        Leader: cluster && (cluster.Servers[cluster.Leader]?.Name ?? 'none'),
        Servers: cluster ? h('a', { href: href('cluster') }, tolerance(cluster)) : ['Unknown. ', why],
        Warnings: warnings.map(warning => h('div', {}, prose(warning))),
      }),
    );
  });
}

/** The checks that flap; the command has all else. */
function history(lines) {
  const flapping = lines.filter(line => line.Flaps).map(line => h('p', {}, time(line.Last), ': ', prose(line.Text)));
  return flapping.length > 0 && [h('h2', {}, 'Flapping in the last 24 hours'), flapping];
}

/** "All is well" is said only of what is known. */
function sentence({ Services, Nodes, LastFailure }, { hasLeader, isFiltered }, cluster) {
  if (!hasLeader) return 'The cluster has no leader';
  const failing = [
    [Services.Failing, 'service'],
    [Nodes.Failing, 'node'],
  ].filter(([number]) => number > 0);
  if (failing.length > 0) {
    const end =
      Services.Failing + Nodes.Failing === 1
        ? [' needs attention', ', since ']
        : [' need attention', ', the latest since '];
    return [failing.map(part => count(...part)).join(' and '), end[0], LastFailure && [end[1], time(LastFailure)]];
  }
  if (Object.values(cluster?.Servers ?? {}).some(server => !server.Healthy || server.DiskFull))
    return 'The servers need attention';
  if (isFiltered) return Nodes.Total > 0 ? 'Everything visible to you is healthy' : 'Log in to see the cluster status';
  return badge('passing', cluster ? 'Everything is healthy' : 'Services and nodes are healthy');
}

const passing = ({ Total, Failing }) => Total > 0 && `${Total - Failing} of ${Total} passing`;

const HISTORY_INTERVAL_MS = 5000;

const COLUMNS = {
  Name: row => (row.Service ? link('services', row.Service) : ['node ', link('nodes', row.Node)]),
  Health: row => badge(row.Status),
  Instances: row => row.Service && `${row.Passing} of ${row.Instances} passing`,
  Reason: row => [
    row.Service && `${row.ServiceID} on ${row.Node}: `,
    row.Output || ['check ', h('code', {}, row.Check)],
  ],
  Since: row => time(row.Since),
};
