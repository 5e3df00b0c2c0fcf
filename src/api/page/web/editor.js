// Edits a key's value. Saving changes only the edited text, and never overwrites a value that the user has not seen.

import { encode, keyHref } from './address.js';
import { fetchJson, describeError } from './api.js';
import { h, show } from './dom.js';
import { button, form, isRepeatedClick, p } from './parts.js';

export const bytesOf = entry => Uint8Array.from(atob(entry?.Value ?? ''), letter => letter.charCodeAt(0));

/** Returns null if the value is not UTF-8. Preserves a byte order mark. */
export function textOf(entry) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytesOf(entry));
  } catch {
    return null;
  }
}

/** Saves the value of `entry` to a file that is named after `key`. */
export function download(key, entry) {
  const href = URL.createObjectURL(new Blob([bytesOf(entry)], { type: 'application/octet-stream' }));
  h('a', { href, download: key.split('/').at(-1) }).click();
}

export function preview(entry) {
  const text = textOf(entry);
  return text === null
    ? p('The value is not valid UTF-8.')
    : h('pre', {}, text || h('span', { class: 'quiet' }, 'The value is empty.'));
}

/** A form that replaces `entry`, which is null for a new key. Calls `done(isSaved)` on save or cancel. */
export function editor(keyOf, entry, done) {
  const text = textOf(entry);
  // A textarea normalizes line endings to LF.
  const [lineEnd = '\n', otherEnd] = new Set(text.match(/\r\n|\r|\n/g));
  const field = h('textarea', { rows: 14, spellcheck: 'false', autocapitalize: 'off', 'aria-label': 'Value' }, text);
  const message = h(
    'div',
    {},
    otherEnd && p('This value has mixed line endings. Saving converts all of them to match the first.'),
  );
  const warn = (text, ...more) => show(message, h('p', { role: 'alert', tabindex: -1 }, text), more);
  const untouched = field.value;
  window.onbeforeunload = event => void (field.value !== untouched && event.preventDefault());
  const remark = h('div', { role: 'status' });
  const checkJson = () => show(remark, !isJson(field.value) && p('This is no longer valid JSON. You can still save it.'));
  if (isJson(text)) field.addEventListener('input', checkJson);
  const end = isSaved => {
    window.onbeforeunload = null;
    done(isSaved);
  };

  /** Writes `key` if it still equals `expected`, which is null for a key that does not exist. */
  async function write(key, expected) {
    const path = `kv/${encode(key)}`;
    const params = { cas: expected?.ModifyIndex ?? 0, flags: (expected ?? entry)?.Flags ?? 0 };
    const body = field.value.replaceAll('\n', lineEnd);
    if (await fetchJson(path, params, { method: 'PUT', body })) return end(true);
    const current = (await fetchJson(path))?.[0];
    // "Save" never overwrites the other value, and the focus leaves the buttons, so a repeated key press is harmless.
    const force = event => isRepeatedClick(event) || (key === keyOf() ? save(current) : save(entry));
    warn(
      ['Nothing was saved: ', describeConflict(key, entry, current)],
      current && preview(current),
      button(current ? 'Overwrite this value' : 'Create the key again', force, 'danger'),
    );
    message.firstChild.focus();
  }

  const save = expected => write(keyOf(), expected).catch(async error => warn(await describeError(error)));
  return form(
    () => save(entry),
    field,
    remark,
    message,
    h('button', { class: 'primary' }, 'Save'),
    button('Cancel', () => end(false)),
  );
}

function describeConflict(key, edited, current) {
  if (!current) return 'another client deleted this key.';
  if (edited) return 'another client wrote the value below.';
  return ['the key ', h('a', { href: keyHref(key, 'edit') }, key), ' already exists, with the value below.'];
}

function isJson(text) {
  try {
    JSON.parse(text.trim());
    return true;
  } catch {
    return false;
  }
}
