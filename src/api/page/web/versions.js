// Shows the history of the KV store: the versions of a key, and the recently deleted keys of a folder.

import { confirmAction, showMessage } from './actions.js';
import { encode, keyHref } from './address.js';
import { ApiError, describeError, fetchJson, isDenied, serially } from './api.js';
import { diffRows, diffView } from './diff.js';
import { h, show } from './dom.js';
import { bytesOf, download, textOf } from './editor.js';
import { button, card, count, p, prose, table, timeWithSeconds } from './parts.js';

/**
 * @typedef {{ ModifyIndex: number, Flags: string, Value: string | null }} Entry
 * @typedef {object} Version
 * @property {number} Index
 * @property {string | null} Time Null if the version was written before the history began.
 * @property {string | null} By
 * @property {string} Action `set`, `delete`, or `forget`, which is not a state of the key.
 * @property {number} Size
 * @property {string} Flags
 * @property {boolean} IsRestorable
 * @property {string | null} [Value] Omitted without `key:write`, and from a large response.
 * @typedef {{ Until: string | null, Message: string }} Gap `Until` is null while the key's changes are not recorded.
 * @typedef {object} KeyHistory
 * @property {number} ModifyIndex
 * @property {boolean} IsLocked
 * @property {boolean} CanReadValues
 * @property {Version[]} Versions Newest first.
 * @property {Gap | null} Gap
 * @typedef {{ Key: string | number[], Time: string, By: string | null }} DeletedKey
 * @typedef {{ Keys: DeletedKey[], Next: string | null }} DeletedPage
 */

/** The card that lists the versions of a key, compares them with its current value, and restores them. */
export class VersionList {
  element = h('div', { class: 'versions', 'data-polled': '' });
  #key;
  /** @type {Entry | undefined} The value that the page shows. */
  #entry;
  /** @type {KeyHistory | null} */
  #history = null;
  /** @type {unknown} Explains why there is no history. */
  #failure = null;
  /** @type {Map<number, () => unknown>} Renders the comparison of each expanded version. */
  #comparisons = new Map();
  #load = serially(() => this.#fetch());

  /** @param {string} key */
  constructor(key) {
    this.#key = key;
  }

  /** Whether the history would retain the value if the key were deleted now. */
  get isRecording() {
    return this.#history !== null && !this.#history.IsLocked && this.#history.Gap?.Until !== null;
  }

  /**
   * Sets the key's current entry, and reloads the versions in the background. They can also change without the key,
   * when they expire or an operator removes them.
   * @param {Entry | undefined} entry
   */
  update(entry) {
    const isChanged = entry?.ModifyIndex !== this.#entry?.ModifyIndex;
    this.#entry = entry;
    if (isChanged) for (const version of this.#history?.Versions ?? []) this.#compareAgain(version);
    this.#load();
  }

  clear() {
    this.#history = null;
    this.#failure = null;
    this.#render();
  }

  async #fetch() {
    try {
      this.#history = await fetchJson(historyPath(this.#key));
      this.#failure = null;
    } catch (error) {
      // The last known versions remain while the history is merely unreachable.
      if (isTurnedOff(error) || isDenied(error)) this.#history = null;
      this.#failure = isTurnedOff(error) ? sentence(error.message) : await describeFailure(error);
    }
    this.#render();
  }

  #render() {
    const { Versions = [], IsLocked, CanReadValues, Gap } = this.#history ?? {};
    const remarks = [
      this.#failure,
      IsLocked && 'This key has no history, because it has been used for locking.',
      Versions.length > 0 && !CanReadValues && ['Old values require ', h('code', {}, 'key:write'), ' on this key.'],
      Gap && !IsLocked && sentence(Gap.Message),
    ].filter(Boolean);
    /** @type {Record<string, (version: Version) => unknown>} */
    const columns = {
      Time: version => this.#timeCell(version),
      Change: version => [ACTION_LABELS[version.Action] ?? version.Action, ' ', this.#mark(version)],
      By: version => version.By,
      Size: ({ Action, Size, Flags }) => Action === 'set' && [count(Size, 'byte'), Flags !== '0' && `, flags ${Flags}`],
      Action: version => this.#hasOldValue(version) && button('Restore', () => this.#confirmRestore(version)),
    };
    const options = {
      keyOf: (/** @type {Version} */ version) => `${version.Index} ${version.Action}`,
      detailOf: (/** @type {Version} */ it) => this.#hasOldValue(it) && this.#comparisons.get(it.Index)?.(),
    };
    const content = [
      Versions.length > 0 && table(columns, Versions, options),
      remarks.map(remark => h('p', { class: 'total' }, h('span', {}, remark))),
    ];
    show(this.element, Versions.length + remarks.length > 0 && card('Versions', content));
  }

  /** @param {Version} version */
  #isCurrent(version) {
    const latest = this.#history?.Versions.find(it => it.Action !== 'forget');
    return version === latest && this.#history?.ModifyIndex === (this.#entry?.ModifyIndex ?? 0);
  }

  /** @param {Version} version */
  #hasOldValue(version) {
    const isStored = version.Action === 'set' && version.IsRestorable;
    return isStored && this.#history?.CanReadValues && !this.#isCurrent(version);
  }

  /** @param {Version} version */
  #mark(version) {
    if (this.#isCurrent(version)) return h('span', { class: 'chip' }, 'current');
    return version.Action === 'set' && !version.IsRestorable && h('span', { class: 'chip' }, 'value no longer stored');
  }

  /** @param {Version} version */
  #timeCell(version) {
    const text = timeWithSeconds(version.Time) ?? 'Before the history began';
    if (!this.#hasOldValue(version)) return h('span', { class: 'unexpandable' }, text);
    /** @param {{ currentTarget: HTMLDetailsElement }} event */
    const ontoggle = ({ currentTarget: { open, isConnected } }) => {
      // `show` also opens the copy that it compares with. Rendering again for that copy would never end.
      if (!isConnected) return;
      if (!open) return this.#comparisons.delete(version.Index);
      this.#comparisons.set(version.Index, () => p('Loading…'));
      this.#compareAgain(version);
      this.#render();
    };
    return h('details', { class: 'expander', ontoggle }, h('summary', {}, text));
  }

  /**
   * Compares a version with the current value if it is expanded. Values can be large, so no other one is compared.
   * @param {Version} version
   */
  async #compareAgain(version) {
    if (!this.#comparisons.has(version.Index)) return;
    let render;
    try {
      const complete = await this.#withValue(version);
      const renderComparison = compare(this.#entry, complete);
      render = () => [renderComparison(), button('Download this version', () => download(this.#key, complete))];
    } catch (error) {
      const reason = await describeError(error);
      render = () => p(reason);
    }
    if (this.#comparisons.has(version.Index)) this.#comparisons.set(version.Index, render);
    this.#render();
  }

  /**
   * Always asks the servers, because an operator may have removed the value since the list was loaded.
   * @param {Version} version
   * @returns {Promise<Version>}
   */
  async #withValue(version) {
    /** @type {KeyHistory | null} */
    const history = await fetchJson(historyPath(this.#key), { version: version.Index });
    const complete = history?.Versions.find(it => it.Index === version.Index && it.IsRestorable && hasValue(it));
    if (complete) return complete;
    this.#load();
    throw new ApiError('This value is no longer available');
  }

  /** @param {Version} version */
  async #confirmRestore(version) {
    let complete;
    try {
      complete = await this.#withValue(version);
    } catch (error) {
      return showMessage('This version cannot be restored', p(await describeError(error)));
    }
    // The write is conditional on the value that the dialog shows.
    const entry = this.#entry;
    const params = { cas: entry?.ModifyIndex ?? 0, flags: version.Flags };
    const request = { method: 'PUT', body: bytesOf(complete) };
    const origin = version.Time ? ['from ', timeWithSeconds(version.Time)] : 'from before the history began';
    confirmAction({
      question: `Restore this version of ${this.#key}?`,
      effect: [entry ? 'The key returns to its value ' : 'The key is created again, with its value ', origin, '.'],
      field: h('div', {}, compare(entry, complete)()),
      label: 'Yes, restore',
      kind: 'primary',
      run: async () => {
        if (await fetchJson(`kv/${encode(this.#key)}`, params, request)) return 'Version restored';
        throw new ApiError('Nothing was restored: another client changed this key. Cancel to see its new value');
      },
    });
  }
}

/** The card that lists the recently deleted keys of a folder and its subfolders. */
export class DeletedKeyList {
  element = h('div', { 'data-polled': '' });
  /** Whether the servers have a history. */
  isRecording = false;
  #prefix;
  /** @type {DeletedPage[]} */
  #pages = [];
  #pagesWanted = 1;
  /** @type {string | null | undefined} The folder's latest index. */
  #index;
  /** @type {string | null | undefined} The index for which `#pages` were loaded. */
  #loadedIndex;
  /** The time before which a change causes no reload, so that a busy folder cannot keep the servers busy. */
  #pausedUntil = 0;
  /** @type {unknown} */
  #failure = null;
  #load = serially(() => this.#fetch());

  /** @param {string} prefix */
  constructor(prefix) {
    this.#prefix = prefix;
  }

  /**
   * Reloads the list in the background, but only if the folder has changed: the request is slow in a large store.
   * @param {string | null} index
   */
  update(index) {
    if (index === this.#index || Date.now() < this.#pausedUntil) return this.#render();
    this.#index = index;
    this.#load();
  }

  async #fetch() {
    const startedAt = Date.now();
    this.#pausedUntil = Infinity;
    const index = this.#index;
    const pages = index === this.#loadedIndex ? [...this.#pages] : [];
    try {
      while (pages.length < this.#pagesWanted && pages.at(-1)?.Next !== null) {
        const page = await this.#fetchPage(pages.at(-1)?.Next);
        this.isRecording = page !== null;
        pages.push(page ?? { Keys: [], Next: null });
      }
      this.#pages = pages;
      this.#loadedIndex = index;
      this.#failure = null;
    } catch (error) {
      this.isRecording = false;
      this.#pages = [];
      this.#failure = !isTurnedOff(error) && !isDenied(error) && (await describeFailure(error));
    }
    this.#pausedUntil = Date.now() + PAUSE_FACTOR * (Date.now() - startedAt);
    this.#render();
  }

  /**
   * Returns the next page that has keys, or null if the server has no history. Gives up after some empty pages.
   * @param {string | null | undefined} after
   * @returns {Promise<DeletedPage | null>}
   */
  async #fetchPage(after) {
    for (let requests = 1; ; requests++) {
      /** @type {DeletedPage | null} */
      const page = await fetchJson(historyPath(this.#prefix), { deleted: '', ...(after && { after }) });
      if (!page?.Next || page.Keys.length > 0 || requests === EMPTY_PAGES_MAX) return page;
      after = page.Next;
    }
  }

  #render() {
    // A browser cannot request a key that is not UTF-8.
    const keys = this.#pages.flatMap(page => page.Keys).filter(it => typeof it.Key === 'string');
    /** @type {Record<string, (deleted: DeletedKey & { Key: string }) => unknown>} */
    const columns = {
      Key: ({ Key }) => {
        const name = Key.slice(this.#prefix.length) || '(value of this folder)';
        return h('a', { class: 'icon file', href: keyHref(Key, 'edit') }, name);
      },
      Time: ({ Time }) => timeWithSeconds(Time),
      By: ({ By }) => By,
    };
    const loadMore = () => {
      this.#pagesWanted = this.#pages.length + 1;
      return this.#load();
    };
    const hasMore = Boolean(this.#pages.at(-1)?.Next);
    const total = hasMore ? `${count(keys.length, 'key')} found so far` : count(keys.length, 'deleted key');
    const more = hasMore && button('Show more', loadMore);
    const footer = this.#failure
      ? [h('span', {}, this.#failure), button('Try again', this.#load)]
      : [h('span', {}, total, keys.length > 0 && '. Open a key to restore it.'), more];
    const content = [
      keys.length > 0 && table(columns, keys, { keyOf: (/** @type {DeletedKey} */ it) => it.Key }),
      h('p', { class: 'total' }, footer),
    ];
    show(this.element, Boolean(keys.length > 0 || hasMore || this.#failure) && card('Recently deleted', content));
  }
}

/** @param {string} key */
export async function hasVersions(key) {
  /** @type {KeyHistory | null} */
  const history = await fetchJson(historyPath(key)).catch(() => null);
  return Boolean(history?.Versions.length);
}

/**
 * Compares once, and returns a function that renders what restoring `version` would change.
 * @param {Entry | undefined} entry
 * @param {Version} version
 * @returns {() => unknown}
 */
function compare(entry, version) {
  const flags = entry?.Flags ?? '0';
  const remark = () => flags !== version.Flags && p(`The flags would change from ${flags} to ${version.Flags}.`);
  if (entry && (entry.Value ?? '') === (version.Value ?? ''))
    return () => [p('This value equals the current value.'), remark()];
  const text = textOf(version);
  if (text === null) return () => [p('This value is not valid UTF-8, so it is not compared.'), remark()];
  const currentText = entry ? textOf(entry) : null;
  if (currentText === null && text === '') return () => [p('This value is empty.'), remark()];
  const rows = diffRows(currentText, text);
  const legend = () => {
    if (!entry) return 'The key does not exist now.';
    if (currentText === null) return 'The current value is not valid UTF-8, so only this version is shown.';
    return [h('del', {}, '- current value'), ' ', h('ins', {}, '+ this version')];
  };
  return () => [h('p', { class: 'diff-legend' }, legend()), diffView(rows), remark()];
}

/** @type {(key: string) => string} */
const historyPath = key => `kv-history/${encode(key)}`;

/** @type {(version: Version) => boolean} */
const hasValue = version => version.Size === 0 || typeof version.Value === 'string';

/**
 * @param {unknown} error
 * @returns {error is ApiError}
 */
const isTurnedOff = error => error instanceof ApiError && error.status === 409;

/** @param {unknown} error */
const describeFailure = async error => ['The history could not be loaded. ', await describeError(error)];

/**
 * Formats a lowercase message of the server as a sentence, with its timestamps in local time.
 * @param {string} message
 */
function sentence(message) {
  const pieces = `${message.trim()}.`.replace(/^./, it => it.toUpperCase()).split(/(\d{4}-\d\d-\d\dT[\d:.]+Z)/);
  return pieces.map((piece, at) => (at % 2 ? timeWithSeconds(piece) : prose(piece)));
}

/** @type {Record<string, string>} */
const ACTION_LABELS = { set: 'set', delete: 'deleted', forget: 'older values removed' };
const EMPTY_PAGES_MAX = 10;
/** The pause after loading the deleted keys, as a multiple of the time that it took. */
const PAUSE_FACTOR = 4;
