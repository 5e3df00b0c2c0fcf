// The overview: totals, the ranked problems, and recent changes.

import { href, isRemote } from './address.js';
import { fetchSelf, tryFetchJson, watch } from './api.js';
import { serverCounts, toleranceTile } from './cluster.js';
import { h, show } from './dom.js';
import { badge, bar, toneOf } from './health.js';
import { card, command, count, emptyState, heading, main, number, p, prose, title } from './parts.js';
import { mergeFlapping, problemList } from './problems.js';
import { historyLoader, timeline } from './timeline.js';
import { token } from './token.js';
import { trafficTile } from './traffic.js';

export function overview() {
  command('status');
  const [top, totals, body] = [h('div', {}, heading('Overview')), h('div', { class: 'contents' }), h('div', {})];
  const history = h('div', { 'data-polled': '' });
  const tiles = h('div', { class: 'tiles', hidden: true }, totals, !isRemote && trafficTile());
  main.append(top, tiles, body, history);

  function render({ found, meta, cluster, self }) {
    const ranked = found.Problems;
    const omitted = found.ProblemCount - ranked.length;
    const problems = mergeFlapping(ranked);
    if (!meta.hasLeader && !ranked.some(({ Kind }) => Kind === 'no_leader')) problems.push({ Kind: 'no_leader' });
    const failures = problems.filter(({ Kind, flaps }) => flaps || Kind !== 'maintenance');
    title(meta.hasLeader ? 'Overview' : 'No leader', failures.length + omitted);
    const [state, text] = headline(found, failures, meta, cluster.value);
    show(top, heading(h('span', { class: `icon ${toneOf(state)}` }, text), { summary: summary(found, meta, self) }));
    show(totals, servicesTile(found), nodesTile(found), toleranceTile(cluster.value));
    tiles.hidden = false;
    const note = found.Unchecked.length > 0 && `Not checked: ${found.Unchecked.join('; ')}.`;
    const empty = found.Nodes.Total === 0 ? 'Problems cannot be checked' : note ? 'No problems visible' : 'No problems found';
    show(
      body,
      card(
        'Problems',
        problems.length > 0 ? problemList(problems) : emptyState(empty, note || 'Every check passes.'),
        problems.length > 0 && note && h('p', { class: 'total' }, note),
        omitted > 0 &&
          h(
            'p',
            { class: 'total' },
            `${count(omitted, 'less urgent problem is', 'less urgent problems are')} not shown.`,
          ),
      ),
      noticeCard('Cluster', found.Notices ?? []),
      agentNotices(self, problems),
      cluster.reason && h('p', { class: 'quiet' }, 'The server status is unknown. ', cluster.reason),
    );
  }

  const refreshHistory = historyLoader(value => show(history, card('Recent changes', timeline(value))));
  watch('internal/ui/overview', {}, async (found, meta) => {
    refreshHistory(meta);
    if (!found) return show(body, p('The overview is not available.'));
    const [cluster, self] = await Promise.all([tryFetchJson('operator/autopilot/state'), fetchSelf()]);
    render({ found, meta, cluster, self });
  });
}

/** Returns the overall state and a sentence about it. It only calls healthy what the token can see. */
function headline(found, failures, { hasLeader, isFiltered }, cluster) {
  if (!hasLeader) return ['critical', 'The cluster has no leader'];
  const total = kind => failures.filter(({ Kind }) => Kind === kind).length;
  if (total('duplicate_cluster') > 0) return ['critical', 'The cluster may be a duplicate'];
  const down = found.ServiceStates.Down;
  const failed = Math.max(found.NodeStates.Failed, total('failed_node'));
  const degraded = found.ServiceStates.Degraded;
  const outages = [
    down > 0 && `${count(down, 'service is', 'services are')} down`,
    failed > 0 && `${count(failed, 'node has', 'nodes have')} failed`,
    total('critical') > 0 && `agents report ${count(total('critical'), 'critical problem')}`,
  ].filter(Boolean);
  if (outages.length > 0) return ['critical', outages.join(' and ').replace(/^a/, 'A')];
  if (degraded > 0) return ['degraded', `${count(degraded, 'service is', 'services are')} degraded`];
  if (total('no_tolerance') > 0 || (cluster && serverCounts(cluster).failed > 0))
    return ['degraded', 'The servers need attention'];
  if (failures.length > 0) return ['warning', `${count(failures.length, 'warning needs', 'warnings need')} attention`];
  const drained = found.Problems.filter(({ Kind, InDNS }) => Kind === 'maintenance' && InDNS === 0).length;
  if (drained > 0) return ['maintenance', `Maintenance keeps ${count(drained, 'service')} out of DNS`];
  if (isFiltered && found.Nodes.Total === 0)
    return ['unknown', token() ? 'Your token cannot read the cluster status' : 'Log in to see the cluster status'];
  if (found.Nodes.Total === 0) return ['unknown', 'The cluster status is unknown'];
  if (isFiltered || found.Unchecked.length > 0) return ['healthy', 'Everything visible to you is healthy'];
  return ['healthy', cluster ? 'Everything is healthy' : 'Services and nodes are healthy'];
}

function summary({ Services, Instances, Nodes }, { isFiltered }, self) {
  const totals = `${count(Services.Total, 'service')} with ${count(Instances.Total, 'instance')}`;
  const origin = self && `, seen from ${self.Config.NodeName}`;
  return Nodes.Total > 0 && [isFiltered && 'Visible to you: ', `${totals} on ${count(Nodes.Total, 'node')}`, origin];
}

/** A large number that links to the list of the items in this state. */
function figure(section, state, value, status = state) {
  const attributes = {
    class: `figure ${value > 0 ? toneOf(state) : 'zero'}`,
    href: `${href(section)}?status=${status}`,
  };
  return h('a', attributes, h('strong', {}, number(value)), h('span', { class: `icon ${toneOf(state)}` }, ` ${state}`));
}

function tile(section, caption, figures, counts, note) {
  // Every cluster has a node and the service `consul`, so a total of zero means that they are not visible.
  const isKnown = Object.values(counts).some(Boolean);
  return h(
    'section',
    { class: 'tile' },
    h('h2', {}, h('a', { href: href(section) }, caption)),
    isKnown ? [h('div', { class: 'figures' }, figures), bar(counts)] : p(h('strong', {}, '–')),
    h('small', {}, isKnown ? note : 'Status unknown'),
  );
}

function servicesTile({ ServiceStates: states }) {
  const { Down: down, Degraded: degraded, Warning: warning, Maintenance: maintenance, Healthy: healthy } = states;
  const figures = Object.entries({ down, degraded, healthy }).map(([state, value]) => figure('services', state, value));
  const note = `${number(warning)} with warnings · ${number(maintenance)} in maintenance`;
  return tile('services', 'Services', figures, { down, degraded, warning, maintenance, healthy }, note);
}

function nodesTile({ NodeStates: { Failed: failed, Maintenance: maintenance, Alive: alive } }) {
  const figures = [figure('nodes', 'failed', failed, 'critical'), figure('nodes', 'alive', alive, 'passing')];
  return tile('nodes', 'Nodes', figures, { failed, maintenance, alive }, `${number(maintenance)} in maintenance`);
}

function agentNotices(self, problems) {
  const isListed = text => problems.some(({ Output }) => Output && text.startsWith(Output));
  const notices = Object.values({ ...self?.Stats?.notices, ...self?.Stats?.advisories }).filter(it => !isListed(it));
  return noticeCard(`Agent ${self?.Config.NodeName}`, [...notices, ...(self?.DebugConfig.Warnings ?? [])]);
}

function noticeCard(caption, messages) {
  const item = text => h('li', { class: 'warning' }, h('div', {}, badge('warning', 'notice')), p(prose(text)));
  return messages.length > 0 && card(caption, h('ul', { class: 'problems' }, messages.map(item)));
}
