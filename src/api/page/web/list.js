// A list of any length: the search looks at all items, and only the first rows become elements.

import { query, remember } from './address.js';
import { h, show } from './dom.js';
import { urgentFirst } from './health.js';
import { button, count, main, p } from './parts.js';

/**
 * Appends a list to the page, and returns the function that gives it its items.
 * `wordsOf(item)` is what the search sees, `stateOf(item)` its health if it has one, and `draw(items)` makes the rows.
 * `select(items, isSearching)` may put other items in their place.
 */
export function list({ nouns, wordsOf, stateOf, draw, select = items => items }) {
  let all,
    isFiltered,
    limit = ROWS,
    renders = 0;
  const oninput = ({ target }) => {
    limit = ROWS;
    render();
    remember(target.name, target.value);
  };
  const search = h('input', {
    type: 'search',
    name: 'filter',
    value: query.get('filter'),
    placeholder: 'Search',
    'aria-label': 'Search',
    oninput,
  });
  const state = h(
    'select',
    { name: 'status', 'aria-label': 'Health', oninput },
    h('option', { value: '' }, 'any health'),
    ['critical', 'warning', 'passing'].map(word => h('option', { selected: word === query.get('status') }, word)),
  );
  const rows = h('div', {});
  const more = () => {
    limit = Infinity;
    render();
  };

  async function render() {
    if (!all) return;
    const current = ++renders;
    const terms = search.value.toLowerCase().split(/\s+/).filter(Boolean);
    const items = await select(all, terms.length > 0);
    // A later call has newer items or search terms, and may have finished first.
    if (current !== renders) return;
    const hasTerm = (item, term) => wordsOf(item).some(word => word?.toLowerCase().includes(term));
    const hasState = item => !stateOf || !state.value || stateOf(item) === state.value;
    const found = items.filter(item => hasState(item) && terms.every(term => hasTerm(item, term)));
    show(
      rows,
      h(
        'p',
        { class: 'quiet' },
        found.length < items.length && `${found.length} of `,
        count(items.length, ...nouns),
        isFiltered && ' visible to you',
      ),
      found.length > 0 && draw(found.slice(0, limit)),
      found.length > limit && p(button(`Show ${(found.length - limit).toLocaleString('en')} more`, more)),
    );
  }

  main.append(h('div', { class: 'controls' }, search, stateOf && state), rows);
  return (items, trust) => {
    all = stateOf ? urgentFirst(items ?? [], stateOf) : (items ?? []);
    isFiltered = trust.isFiltered;
    return render();
  };
}

const ROWS = 200;
