// A folder of keys, and one key.

import { encode, keyHref } from './address.js';
import { ask, describe, watch } from './api.js';
import { h, show } from './dom.js';
import { bytesOf, editor, preview, textOf } from './editor.js';
import { list } from './list.js';
import { button, command, count, facts, main, notice, p, table, title } from './parts.js';

/** Consul's addresses: `a/` is a folder, `a/edit` a key, `a/create` a new key, and `a` whichever there is. */
export async function keys(...pieces) {
  const path = pieces.join('/');
  if (path === '' || path.endsWith('/')) return folder(path);
  if (pieces.at(-1) === 'create') return create(folderOf(path));
  if (path.endsWith('/edit')) return key(path.slice(0, -'/edit'.length));
  return (await ask(apiPath(path)).catch(() => null)) ? key(path) : folder(`${path}/`);
}

const apiPath = key => `kv/${encode(key)}`;
const folderOf = key => key.replace(/[^/]*\/?$/, '');
const complain = async fault => notice('action', await describe(fault));

/** The command line drops a slash at the beginning, and would name another key. */
function keyCommand(name, flags, key, value) {
  if (!key.startsWith('/')) command(name, ...flags, key.startsWith('-') && '--', key, value);
}

function heading(path) {
  title(path || 'Keys');
  const steps = [...path.matchAll(/[^/]*\//g)];
  const links = steps.map(({ 0: name, index }) => h('a', { href: keyHref(path.slice(0, index) + name) }, name));
  return h('h1', {}, h('a', { href: keyHref('') }, 'Keys'), ' ', links, path.split('/').at(-1));
}

function folder(path) {
  keyCommand('kv get', ['-keys'], path);
  const allBelow = async () => (await ask(apiPath(path), { keys: '' })) ?? [];
  const remove = async () => {
    const question = `Delete ${path} and its ${count((await allBelow()).length, 'key')}?`;
    await deleteIfSure(question, path, { recurse: '' });
  };
  main.append(
    heading(path),
    h(
      'div',
      { class: 'controls' },
      h('a', { href: path ? keyHref(path.slice(0, -1), 'create') : keyHref('create') }, 'New key'),
      path && button('Delete folder', () => remove().catch(complain)),
    ),
  );
  // A key may have the very name of its folder.
  const target = name => (name.endsWith('/') && name !== path ? keyHref(name) : keyHref(name, 'edit'));
  const columns = { Name: name => h('a', { href: target(name) }, name.slice(path.length) || '(value of this folder)') };
  let searched;
  const fill = list({
    nouns: ['entry', 'entries'],
    wordsOf: name => [name.slice(path.length)],
    select: (names, isSearching) => (isSearching ? (searched ??= allBelow().catch(() => names)) : names),
    draw: names => table(columns, names, name => name),
  });
  watch(apiPath(path), { keys: '', separator: '/' }, (names, trust) => {
    searched = null;
    return fill(names, trust);
  });
}

function create(path) {
  keyCommand('kv put', [], `${path}NAME`, 'VALUE');
  const name = h('input', { required: true, autocapitalize: 'off', placeholder: 'Name', 'aria-label': 'Name' });
  const key = () => path + name.value.trim().replace(/^\/+/, '');
  const form = editor(key, null, isSaved => location.assign(isSaved ? keyHref(key(), 'edit') : keyHref(path)));
  form.prepend(name);
  main.append(heading(path), form);
  name.focus();
}

function key(path) {
  keyCommand('kv get', ['-detailed'], path);
  let entry;
  const view = h('div', {});
  const edit = () => {
    const form = editor(
      () => path,
      entry,
      () => location.reload(),
    );
    view.replaceWith(form);
    form.querySelector('textarea').focus();
  };
  const download = () =>
    h('a', { href: URL.createObjectURL(new Blob([bytesOf(entry)], BINARY)), download: path.split('/').at(-1) }).click();
  const remove = () => deleteIfSure(`Delete the key ${path}?`, path, { cas: entry.ModifyIndex }).catch(complain);
  const [editButton, ...others] = [button('Edit', edit), button('Download', download), button('Delete', remove)];
  const [content, controls] = [h('div', {}), h('div', { class: 'controls', hidden: true }, editButton, others)];
  view.append(content, controls);
  main.append(heading(path), view);
  watch(apiPath(path), {}, async found => {
    entry = found?.[0];
    controls.hidden = !entry;
    editButton.hidden = textOf(entry) === null;
    if (!entry) return show(content, p('This key does not exist.'));
    const lock = entry.Session && (await holder(entry.Session));
    show(
      content,
      facts({ Size: count(bytesOf(entry).length, 'byte'), Flags: entry.Flags, 'Locked by': lock }),
      preview(entry),
    );
  });
}

async function holder(id) {
  const [session] = (await ask(`session/info/${id}`)) ?? [];
  return session ? `${session.Name || 'a session'} on ${session.Node} (${id})` : `session ${id}`;
}

async function deleteIfSure(question, path, params) {
  const choices = h(
    'form',
    { method: 'dialog' },
    h('button', {}, 'Cancel'),
    h('button', { value: 'yes', class: 'critical' }, 'Yes, delete'),
  );
  const dialog = main.appendChild(h('dialog', {}, p(question), choices));
  dialog.showModal();
  await new Promise(closed => (dialog.onclose = closed));
  dialog.remove();
  if (!dialog.returnValue) return;
  if (await ask(apiPath(path), params, { method: 'DELETE' })) location.assign(keyHref(folderOf(path)));
  else notice('action', 'Nothing was deleted: another client changed this key.');
}

const BINARY = { type: 'application/octet-stream' };
