// The overview's DNS tile: this agent's query rate and error share, with a graph since the page was opened.

import { href } from './address.js';
import { pause, tryFetchJson } from './api.js';
import { h, show } from './dom.js';
import { badge } from './health.js';
import { number, p } from './parts.js';

/**
 * @typedef {{ Name: string, Rate: number, Labels: Record<string, string> }} Counter
 * @typedef {{ queries: number, errors: number, missing: number }} Sample Rates per second.
 */

/** Returns the tile, which updates itself while the tab is visible. */
export function trafficTile() {
  const content = h('div', {});
  poll(content);
  const caption = h('h2', {}, h('a', { href: href('dig') }, 'DNS on this agent'));
  return h('section', { class: 'tile', 'data-volatile': '' }, caption, content);
}

/** @param {HTMLElement} content */
async function poll(content) {
  /** @type {Map<string, Sample>} The agent reports one interval of ten seconds at a time. */
  const samples = new Map();
  for (;;) {
    const { value } = document.hidden ? {} : await tryFetchJson('agent/metrics');
    if (value) {
      samples.set(value.Timestamp, toSample(value.Counters));
      if (samples.size > SAMPLES_MAX) samples.delete([...samples.keys()][0]);
      show(content, figures([...samples.values()]));
    } else if (!document.hidden) {
      const hint = ['Needs a response from the agent, and ', h('code', {}, 'agent:read'), '.'];
      show(content, p(h('strong', {}, '–')), h('small', {}, hint));
    }
    await pause(value || document.hidden ? POLL_MS : RETRY_MS);
  }
}

/**
 * @param {Counter[]} counters
 * @returns {Sample}
 */
function toSample(counters) {
  const answers = counters.filter(counter => counter.Name.endsWith('.dns.answers'));
  /** @param {(rcode: string) => boolean} isCounted */
  const rate = isCounted => answers.reduce((sum, it) => sum + (isCounted(it.Labels.rcode) ? it.Rate : 0), 0);
  return {
    queries: rate(() => true),
    errors: rate(rcode => rcode !== 'NOERROR' && rcode !== 'NXDOMAIN'),
    missing: rate(rcode => rcode === 'NXDOMAIN'),
  };
}

/** @param {Sample[]} samples */
function figures(samples) {
  const { queries, errors, missing } = samples[samples.length - 1];
  /** @param {number} value */
  const round = value => number(Number(value.toFixed(value < 10 ? 1 : 0)));
  /** @param {number} rate */
  const percent = rate => `${round(queries > 0 ? (100 * rate) / queries : 0)}%`;
  const errorShare = `${percent(errors)} errors`;
  return [
    p(h('strong', {}, round(queries)), ' queries/s'),
    graph(samples, `Queries per second since the page was opened, at most ${round(peakOf(samples))}`),
    h('small', {}, errors > 0 ? badge('warning', errorShare) : errorShare, ` · ${percent(missing)} NXDOMAIN`),
  ];
}

/** @param {Sample[]} samples */
const peakOf = samples => Math.max(...samples.map(sample => sample.queries));

/**
 * @param {Sample[]} samples
 * @param {string} label
 */
function graph(samples, label) {
  const points = samples.length > 1 ? samples : [samples[0], samples[0]];
  const scale = 22 / (peakOf(samples) || 1);
  /** @param {keyof Sample} field */
  const line = field =>
    `M${points.map((it, at) => `${(100 * at) / (points.length - 1)},${29 - scale * it[field]}`).join('L')}`;
  return h(
    'svg',
    { class: 'graph', viewBox: '0 0 100 30', preserveAspectRatio: 'none', role: 'img', 'aria-label': label },
    h('path', { class: 'area', d: `${line('queries')}V30H0Z` }),
    h('path', { d: line('queries') }),
    points.some(sample => sample.errors > 0) && h('path', { class: 'errors', d: line('errors') }),
  );
}

const POLL_MS = 5000;
const RETRY_MS = 20_000;
/** One hour. */
const SAMPLES_MAX = 360;
