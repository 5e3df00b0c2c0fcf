// Draws how many instances of a service were in DNS over time, from `catalog/history`.

import { agent, query, setQueryParam } from './address.js';
import { serially, tryFetchJson } from './api.js';
import { h, show } from './dom.js';
import { badge, inDnsText } from './health.js';
import { button, card, duration, emptyState, number, prose } from './parts.js';

/**
 * @typedef {{ InDNS: number, Instances: number }} Counts
 * @typedef {Counts & { From: string, Seconds: number, State: string, Maintenance: number }} Period
 * @typedef {Counts & { Time: string, Kind: string, Starting?: number, Subject: string, Cause: string }} HistoryEvent
 * @typedef {{ Service: string, Periods: Period[] }} Availability
 * @typedef {{ From: string, Until: string, Unanswered: string[], IsTruncated: boolean }} Coverage
 * @typedef {Coverage & { Services: Availability[], Events: HistoryEvent[] }} Report
 * @typedef {{ value?: Report, reason?: unknown }} Result
 */

/**
 * Returns functions that render a service's bar and the period of all bars, which is the recorded part of the last day.
 * With one period, simultaneous outages line up. Calls `onUpdate` when the bars have new data.
 * @param {() => unknown} onUpdate
 */
export function availabilityBars(onUpdate) {
  /** @type {Map<string, Availability>} */
  let byName = new Map();
  let seconds = 0;
  pollHistory({ since: '24h' }, ({ value }) => {
    byName = new Map(value?.Services.filter(uptimeOf).map(it => [it.Service.toLowerCase(), fromFirstRecord(it)]));
    seconds = [...byName.values()].reduce((longest, it) => Math.max(longest, secondsOf(it.Periods)), 0);
    onUpdate();
  });
  /** @param {string} name */
  const bar = name => {
    const found = byName.get(name.toLowerCase());
    const title = found && totalsOf(found).map(([, text]) => text).join(', ');
    const plot = title && h('span', { class: 'plot', role: 'img', 'aria-label': title, title }, layers(found, 25, seconds));
    return h('span', { class: 'meter', 'data-volatile': '' }, plot, h('small', {}, (found && uptimeOf(found)) || '–'));
  };
  const period = () => h('span', { 'data-volatile': '' }, seconds > 0 && `, last ${formatSeconds(Math.ceil(seconds))}`);
  return { bar, period };
}

/**
 * Shows a service's timeline in `parent`. Returns a function to call when the service changes.
 * @param {HTMLElement} parent
 * @param {string} service
 */
export function availabilityCard(parent, service) {
  const params = { service, since: Object.keys(RANGES).find(it => it === query.get('since')) ?? '24h' };
  /** @type {Result} */
  let result = {};
  /** @type {string | undefined} The selected event as JSON, because a reload changes its index. */
  let selection;
  const reload = pollHistory(params, loaded => {
    result = loaded;
    render();
  });
  /** @param {[string, string]} range */
  const rangeButton = ([since, label]) => {
    const onclick = () => {
      params.since = since;
      setQueryParam('since', since);
      reload(0);
      render();
    };
    return h('button', { 'aria-pressed': String(since === params.since), onclick }, label);
  };

  /** @param {number} [wanted] The index of the event to select. */
  function render(wanted) {
    const { value: report, reason } = result;
    const events = report?.Events ?? [];
    const previous = events.findIndex(it => JSON.stringify(it) === selection);
    const index = Math.max(0, Math.min(events.length - 1, wanted ?? (previous < 0 ? Infinity : previous)));
    if (wanted !== undefined) selection = index < events.length - 1 ? JSON.stringify(events[index]) : undefined;
    const buttons = Object.entries(RANGES).map(rangeButton);
    const ranges = h('div', { class: 'segments', role: 'group', 'aria-label': 'Time range' }, buttons);
    const content = report?.Services[0]?.Periods.length
      ? [chart(report, index, render), eventList(report, index, render)]
      : emptyState('No history is available', reason);
    const silent = report?.Unanswered.join(', ') || null;
    const note = silent && h('p', { class: 'total' }, `The history may be incomplete: ${silent} did not respond.`);
    show(parent, card(null, h('div', { class: 'toolbar' }, h('h2', {}, 'Availability'), ranges), content, note));
  }
  return () => reload(LAG_MS);
}

/**
 * Loads the history once a minute while the tab is visible. Returns a function that schedules an additional load.
 * @param {object} params
 * @param {(result: Result) => void} render
 * @returns {(delayMs: number) => void}
 */
function pollHistory(params, render) {
  const load = serially(async () => render(await tryFetchJson('catalog/history', params)));
  load();
  setInterval(load, POLL_MS);
  return delayMs => setTimeout(load, delayMs);
}

/**
 * Renders the legend and the plot, which is a slider over the events.
 * @type {(report: Report, index: number, select: (index: number) => void) => unknown}
 */
function chart({ Until, Services: [requested], Events }, index, select) {
  const service = fromFirstRecord(requested);
  const spanMs = 1000 * secondsOf(service.Periods) || 1;
  const start = Date.parse(Until) - spanMs;
  const positions = Events.map(it => Math.max(0, (WIDTH * (Date.parse(it.Time) - start)) / spanMs));
  /** @param {PointerEvent & { currentTarget: Element }} event */
  const selectNearest = ({ clientX, currentTarget }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    const distances = positions.map(x => Math.abs(x - (WIDTH * (clientX - left)) / width));
    const nearest = distances.lastIndexOf(Math.min(...distances));
    if (nearest !== index) select(nearest);
  };
  /** @param {KeyboardEvent} event */
  const onkeydown = event => {
    if (!KEY_STEPS[event.key] || event.altKey || event.metaKey) return;
    event.preventDefault();
    select(index + KEY_STEPS[event.key]);
  };
  const event = Events.at(index);
  const slider = event && {
    role: 'slider',
    tabindex: 0,
    'aria-valuemax': Events.length - 1,
    'aria-valuenow': index,
    'aria-valuetext': `${formatTime(event.Time)}: ${event.Subject}. ${event.Cause}`,
    onkeydown,
    onpointerdown: selectNearest,
    onpointermove: selectNearest,
  };
  const ticks = layer('ticks', positions.map(x => `M${x},1v0`).join(''));
  const plot = [layers(service, 5), ticks, event && layer('cursor', `M${positions[index]},0V1`)];
  const legend = totalsOf(service).map(([tone, text]) => h('span', {}, h('i', { class: tone }), text));
  /** @type {Intl.DateTimeFormatOptions} */
  const format = spanMs > 2 * DAY_MS ? { month: 'short', day: 'numeric' } : { timeStyle: spanMs > 240_000 ? 'short' : 'medium' };
  const times = [0, 1, 2, 3].map(quarter => new Date(start + (quarter * spanMs) / 4).toLocaleString([], format));
  return h(
    'div',
    { class: 'chart' },
    h('div', { class: 'legend' }, legend),
    h('div', { class: 'y-axis' }, [number(peakOf(service)), 'in DNS', '0'].map(text => h('small', {}, text))),
    h('div', { class: 'plot', role: 'img', 'aria-label': 'Instances in DNS', ...slider }, plot),
    h('div', { class: 'x-axis' }, [...times, 'now'].map(text => h('small', {}, text))),
  );
}

/**
 * Renders the periods as one layer per tone, which the stylesheet gives a pattern.
 * @param {Availability} service
 * @param {number} widthMin The width of a short outage, which would otherwise be invisible.
 * @param {number} seconds The duration of the whole plot, which ends with the last period.
 */
function layers(service, widthMin, seconds = secondsOf(service.Periods)) {
  const [scale, peak] = [WIDTH / (seconds || 1), peakOf(service)];
  const paths = { passing: '', degraded: '', neutral: '', steps: '', maintenance: '', critical: '' };
  let [x, command] = [(seconds - secondsOf(service.Periods)) * scale, 'M'];
  for (const { Seconds, State, InDNS, Maintenance } of service.Periods) {
    const [width, y] = [Seconds * scale, 1 - InDNS / peak];
    /** @type {(top: number, bottom: number, size?: number) => string} */
    const box = (top, bottom, size = Math.max(width, widthMin)) =>
      `M${Math.min(x, WIDTH - size)},${top}h${size}V${bottom}h${-size}Z`;
    if (State === 'unknown') paths.neutral += box(0, 1, width);
    else if (State === 'down') paths.critical += box(0, 1);
    else if (State === 'maintenance') paths.maintenance += box(0, 1);
    else {
      paths[State === 'up' ? 'passing' : 'degraded'] += box(y, 1, width);
      if (Maintenance > 0) paths.maintenance += box(Math.max(0, y - Maintenance / peak), y);
    }
    if (State !== 'unknown') paths.steps += `${command}${x},${y}h${width}`;
    [x, command] = [x + width, State === 'unknown' ? 'M' : 'L'];
  }
  return Object.entries(paths).map(([name, path]) => path !== '' && layer(name, path));
}

/** @type {(name: string, d: string) => unknown} */
const layer = (name, d) =>
  h('svg', { class: name, viewBox: `0 0 ${WIDTH} 1`, preserveAspectRatio: 'none' }, h('path', { d }));

/**
 * Renders the page of events that contains the selected one, newest first.
 * @type {(report: Report, index: number, select: (index: number) => void) => unknown}
 */
function eventList({ Events, IsTruncated }, index, select) {
  if (Events.length === 0)
    return h('p', { class: 'total' }, `No events ${agent.acl ? 'are visible to you' : 'were recorded'} in this period.`);
  const newest = index + ((Events.length - 1 - index) % ROWS);
  const page = Events.slice(Math.max(0, newest + 1 - ROWS), newest + 1).reverse();
  const rows = page.map((event, at) =>
    h(
      'li',
      { 'aria-current': newest - at === index && 'true', onclick: () => select(newest - at) },
      h('time', { title: event.Time }, formatTime(event.Time)),
      h('span', {}, eventBadge(event)),
      h('span', {}, prose(event.Subject), h('small', {}, ' ', prose(event.Cause))),
    ),
  );
  const position = `Event ${number(index + 1)} of ${IsTruncated ? 'the last ' : ''}${number(Events.length)}`;
  const buttons = [button('Earlier', () => select(index - 1)), button('Later', () => select(index + 1))];
  const controls = h('div', { class: 'total' }, position, h('div', { class: 'actions' }, buttons));
  return [controls, h('ol', { class: 'timeline' }, rows)];
}

/** @param {HistoryEvent} event */
function eventBadge({ Kind, InDNS, Instances, Starting, Cause }) {
  if (['problem', 'resolved', 'dismissed'].includes(Kind)) return badge(Kind === 'problem' ? 'warning' : 'neutral', Kind);
  const state = Starting === Instances ? 'starting' : !InDNS ? 'down' : InDNS < Instances ? 'degraded' : 'passing';
  return badge(Kind === 'left' && Cause.startsWith('maintenance') ? 'maintenance' : state, inDnsText(InDNS, Instances));
}

/** @type {(service: Availability) => [tone: string, text: string][]} */
function totalsOf(service) {
  const uptime = uptimeOf(service);
  /** @type {(tone: string, label: string, isCounted: (period: Period) => boolean) => [string, string][]} */
  const total = (tone, label, isCounted) => {
    const seconds = secondsOf(service.Periods.filter(isCounted));
    return seconds > 0 ? [[tone, `${label} for ${formatSeconds(seconds)}`]] : [];
  };
  const totals = [
    ...total('critical', 'outage', it => it.State === 'down'),
    ...total('degraded', 'degraded', it => it.State === 'degraded'),
    ...total('maintenance', 'maintenance', it => it.State !== 'unknown' && it.Maintenance > 0),
    ...total('neutral', 'unknown', it => it.State === 'unknown'),
  ];
  return uptime ? [['passing', `${uptime} available`], ...totals] : totals;
}

/**
 * Returns the share of the known time with an instance in DNS. It is rounded down, so that 100% means no outage.
 * @param {Availability} service
 */
function uptimeOf({ Periods }) {
  const known = Periods.filter(it => it.State !== 'unknown');
  const share = secondsOf(known.filter(it => it.InDNS > 0)) / secondsOf(known);
  return share >= 0 && `${Math.floor(10_000 * share) / 100}%`;
}

/** @type {(service: Availability) => Availability} */
function fromFirstRecord({ Service, Periods }) {
  return { Service, Periods: Periods.slice(Math.max(0, Periods.findIndex(it => it.State !== 'unknown'))) };
}

/** @type {(periods: Period[]) => number} */
const secondsOf = periods => periods.reduce((sum, it) => sum + it.Seconds, 0);

/** @type {(service: Availability) => number} */
const peakOf = ({ Periods }) => Periods.reduce((peak, it) => Math.max(peak, it.Instances, it.InDNS), 1);

/**
 * Formats a long duration with two units, because rounding down to one would understate an outage by up to a third.
 * @param {number} seconds
 */
function formatSeconds(seconds) {
  const [hours, minutes] = [Math.floor(seconds / 3600), Math.floor(seconds / 60) % 60];
  const rest = hours >= 48 ? hours % 24 > 0 && ` ${hours % 24} h` : hours >= 2 && minutes > 0 && ` ${minutes} min`;
  return duration(seconds * 1000) + (rest || '');
}

/** @type {(moment: string) => string} */
function formatTime(moment) {
  const date = new Date(moment);
  return `${date.toLocaleDateString([], { month: 'short', day: 'numeric' })}, ${date.toLocaleTimeString()}`;
}

const RANGES = { '1h': 'Hour', '24h': 'Day', '168h': 'Week' };
/** @type {Record<string, number>} */
const KEY_STEPS = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, Home: -Infinity, End: Infinity };
const ROWS = 5;
/** The width of a plot in SVG units. Its height is 1. */
const WIDTH = 1000;
const DAY_MS = 86_400_000;
const POLL_MS = 60_000;
/** The history lags behind the catalog by up to this time. */
const LAG_MS = 2000;
