// Edits a key's value. Saving changes only the edited text, and never overwrites a value that the user has not seen.

import { encode } from './address.js';
import { fetchJson, describeError } from './api.js';
import { h, show } from './dom.js';
import { button, form, p } from './parts.js';

export const bytesOf = entry => Uint8Array.from(atob(entry?.Value ?? ''), letter => letter.charCodeAt(0));

/** Returns null if the value is not UTF-8. Preserves a byte order mark. */
export function textOf(entry) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytesOf(entry));
  } catch {
    return null;
  }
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
  const warn = (text, more) => show(message, h('p', { role: 'alert' }, text), more);
  const untouched = field.value;
  window.onbeforeunload = event => void (field.value !== untouched && event.preventDefault());
  const remark = h('div', { role: 'status' });
  const checkJson = () => show(remark, !isJson(field.value) && p('This is no longer valid JSON. You can still save it.'));
  if (isJson(text)) field.addEventListener('input', checkJson);
  const end = isSaved => {
    window.onbeforeunload = null;
    done(isSaved);
  };

  async function save() {
    const path = `kv/${encode(keyOf())}`;
    const params = entry?.Key === keyOf() ? { cas: entry.ModifyIndex, flags: entry.Flags } : { cas: 0 };
    if (await fetchJson(path, params, { method: 'PUT', body: field.value.replaceAll('\n', lineEnd) })) return end(true);
    entry = (await fetchJson(path))?.[0];
    if (entry)
      warn('Nothing was saved: another client wrote the value below. Save again to overwrite it.', preview(entry));
    else warn('Nothing was saved: another client deleted this key. Save again to create it.');
  }

  const submit = () => save().catch(async error => warn(await describeError(error)));
  return form(
    submit,
    field,
    remark,
    message,
    h('button', { class: 'primary' }, 'Save'),
    button('Cancel', () => end(false)),
  );
}

function isJson(text) {
  try {
    JSON.parse(text.trim());
    return true;
  } catch {
    return false;
  }
}
