// A searchable, sortable table of any length. Filters apply to all items, but only the first rows become elements.

import { query, setQueryParam } from './address.js';
import { h, show } from './dom.js';
import { STATES, toneOf } from './health.js';
import { button, card, count, emptyState, hiddenState, main, number, table } from './parts.js';

/**
 * Appends a list to the page, and returns the function that sets its items. The URL holds the filters and the order.
 * @param {object} options
 * @param {string[]} options.nouns The name of an item, and its plural if that is irregular.
 * @param {string} [options.caption]
 * @param {Record<string, (item: any) => unknown>} options.columns
 * @param {(item: any) => string} options.keyOf
 * @param {(item: any) => unknown[]} options.searchText
 * @param {unknown} options.emptyHint
 * @param {(item: any) => string} [options.stateOf] Enables the state filter, and sorts the most urgent items first.
 * @param {string[]} [options.states] States that have a filter button even if no item is in them.
 * @param {(item: any) => string[] | null} [options.tagsOf] Enables the tag filter.
 * @param {Record<string, (item: any) => string | number>} [options.sortKeys] The sortable columns.
 * @param {Record<string, () => unknown>} [options.headerNotes] Follows the name of a column that is not sortable.
 * @param {(item: any) => unknown} [options.detailOf]
 * @param {(items: any[], isSearching: boolean) => any} [options.select] Replaces the items before they are filtered.
 * @returns {(items: any[] | null, meta: { isFiltered: boolean }) => Promise<void>}
 */
export function list(options) {
  const { nouns, caption, stateOf, tagsOf, select = items => items } = options;
  let all, isFiltered, tags;
  let limit = ROWS;
  let renders = 0;
  const setParam = (name, value) => {
    limit = ROWS;
    setQueryParam(name, value);
    render();
  };
  const search = h('input', {
    type: 'search',
    value: query.get('filter'),
    placeholder: `Search ${nouns[1] ?? `${nouns[0]}s`}`,
    'aria-label': 'Search',
    oninput: () => setParam('filter', search.value),
  });
  const [filters, rows] = [h('div', { class: 'filters' }), h('div', {})];
  const showAll = () => {
    limit = Infinity;
    render();
  };
  const clearFilters = () => {
    for (const field of toolbar.querySelectorAll('input, select')) field.value = '';
    for (const name of ['filter', 'status', 'tag']) setParam(name, '');
    search.focus();
  };

  async function render() {
    if (!all) return;
    const current = ++renders;
    const items = await select(all, search.value.trim() !== '');
    // A later call has newer items or search terms, and may have finished first.
    if (current !== renders) return;
    const found = sortItems(filterItems(items, search.value, options), options);
    const hasCounts = items.length > 0 || !isFiltered;
    show(filters, hasCounts && stateOf && stateFilter(items, options, setParam), tags && tagFilter(tags, setParam));
    const headerOf = name => header(name, options, setParam);
    const total = [found.length < items.length && `${number(found.length)} of `, count(items.length, ...nouns)];
    const more = found.length > limit && button(`Show ${number(found.length - limit)} more`, showAll);
    show(
      rows,
      found.length > 0 && table(options.columns, found.slice(0, limit), { ...options, headerOf }),
      items.length === 0 && emptyList(options, isFiltered),
      items.length > 0 && found.length === 0 && emptyState('No matches', null, button('Clear filters', clearFilters)),
      hasCounts && h('p', { class: 'total' }, h('span', {}, total, isFiltered && ' visible to you'), more),
    );
  }

  const toolbar = h('div', { class: 'toolbar' }, caption && h('h2', {}, caption), search, filters);
  main.append(card(null, toolbar, rows));
  return (items, meta) => {
    all = items ?? [];
    if (stateOf) {
      const groups = Map.groupBy(all, stateOf);
      // States that only a newer server knows come last.
      all = [...new Set([...STATES, ...groups.keys()])].flatMap(state => groups.get(state) ?? []);
    }
    tags = tagsOf && mostFrequent(all.flatMap(item => tagsOf(item) ?? []));
    isFiltered = meta.isFiltered;
    return render();
  };
}

function emptyList({ nouns, emptyHint }, isFiltered) {
  const plural = nouns[1] ?? `${nouns[0]}s`;
  return isFiltered ? hiddenState(plural) : emptyState(`No ${plural}`, emptyHint);
}

function filterItems(items, text, { searchText, stateOf, tagsOf }) {
  const terms = text.toLowerCase().split(/\s+/).filter(Boolean);
  const [states, tag] = [stateOf && selectedStates(), tagsOf && query.get('tag')];
  const hasTerm = (item, term) => searchText(item).some(field => field?.toLowerCase().includes(term));
  return items.filter(
    item =>
      (!states || states.includes(stateOf(item))) &&
      (!tag || tagsOf(item)?.includes(tag)) &&
      terms.every(term => hasTerm(item, term)),
  );
}

function selectedStates() {
  const status = query.get('status');
  return status && (CHECK_STATUS_STATES.get(status) ?? [status]);
}

function stateFilter(items, { stateOf, states = [] }, setParam) {
  const [groups, selected] = [Map.groupBy(items, stateOf), selectedStates()];
  const offered = STATES.filter(state => groups.has(state) || states.includes(state) || state === query.get('status'));
  const choice = (state, text, total) => {
    const isPressed = state ? Boolean(selected && selected.includes(state)) : !selected;
    const attributes = {
      'data-key': state,
      class: state && `icon ${toneOf(state)}`,
      'aria-pressed': String(isPressed),
    };
    const onclick = () => setParam('status', state === query.get('status') ? '' : state);
    return h('button', { ...attributes, onclick }, text, h('span', {}, ` ${number(total)}`));
  };
  return h(
    'div',
    { class: 'segments', role: 'group', 'aria-label': 'Filter by state' },
    choice('', 'all', items.length),
    offered.map(state => choice(state, state, groups.get(state)?.length ?? 0)),
  );
}

function tagFilter(tags, setParam) {
  const selected = query.get('tag');
  const offered = [...new Set([...tags, selected])].filter(Boolean).sort();
  if (offered.length === 0) return null;
  return h(
    'select',
    { 'aria-label': 'Tag', oninput: ({ target }) => setParam('tag', target.value) },
    h('option', { value: '', selected: !selected }, 'All tags'),
    offered.map(tag => h('option', { 'data-key': tag, value: tag, selected: tag === selected }, tag)),
  );
}

function mostFrequent(tags) {
  const groups = [...Map.groupBy(tags, tag => tag).values()];
  return groups
    .sort((one, other) => other.length - one.length)
    .slice(0, ROWS)
    .map(([tag]) => tag);
}

/** Returns the sorted column, from `?sort=name` or `?sort=-name`. */
function currentSort({ sortKeys = {} }) {
  const param = query.get('sort') ?? '';
  const column = Object.keys(sortKeys).find(name => name.toLowerCase() === param.replace(/^-/, ''));
  return { column, sign: param.startsWith('-') ? -1 : 1 };
}

function sortItems(items, options) {
  const { column, sign } = currentSort(options);
  if (!column) return items;
  const compare = (one, other) => (typeof one === 'string' ? COLLATOR.compare(one, other) : one - other);
  const keyed = items.map(item => [options.sortKeys[column](item), item]);
  return keyed.sort(([one], [other]) => sign * compare(one, other)).map(([, item]) => item);
}

function header(name, options, setParam) {
  if (!options.sortKeys?.[name]) return h('th', {}, name, options.headerNotes?.[name]?.());
  const { column = 'State', sign } = currentSort(options);
  const order = column === name && (sign > 0 ? 'ascending' : 'descending');
  const onclick = () => setParam('sort', (order === 'ascending' ? '-' : '') + name.toLowerCase());
  return h('th', { 'aria-sort': order }, h('button', { class: 'icon sort', onclick }, name));
}

const ROWS = 100;
const COLLATOR = new Intl.Collator('en', { numeric: true });

/** Consul's links filter by check status, as in `?status=critical`. */
const CHECK_STATUS_STATES = new Map([
  ['critical', ['down', 'failed', 'critical', 'degraded']],
  ['passing', ['healthy', 'passing', 'alive', 'external']],
]);
