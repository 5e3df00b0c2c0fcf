// Shows a KV prefix or a single key.

import { confirmAction, showMessage, writePermission } from './actions.js';
import { encode, isDotSegment, keyHref } from './address.js';
import { deniedExtentOf, describeError, describeLack, fetchJson, isDenied, send, watch } from './api.js';
import { h, show } from './dom.js';
import { bytesOf, download, editor, preview, textOf } from './editor.js';
import { list } from './list.js';
import { button, card, command, count, emptyState, facts, heading, link, main, notice, p, title } from './parts.js';
import { releaseButton } from './sessions.js';
import { DeletedKeyList, VersionList, hasVersions } from './versions.js';

/** Consul's addresses: `a/` is a folder, `a/edit` a key, `a/create` a new key, and `a` whichever exists. */
export async function keys(...pieces) {
  const path = pieces.join('/');
  if (path === '' || path.endsWith('/')) return folder(path);
  if (pieces.at(-1) === 'create') return create(folderOf(path));
  if (path.endsWith('/edit')) return key(path.slice(0, -'/edit'.length));
  return (await isKey(path)) ? key(path) : folder(`${path}/`);
}

/** A hidden or deleted key also counts, unless a folder of that name is visible. */
async function isKey(path) {
  try {
    if (await fetchJson(apiPath(path))) return true;
    return !(await hasEntries(`${path}/`)) && (await hasVersions(path));
  } catch (error) {
    return isDenied(error) && !(await hasEntries(`${path}/`));
  }
}

const hasEntries = path => fetchJson(apiPath(path), { keys: '', separator: '/' }).then(Boolean, () => false);

const apiPath = key => `kv/${encode(key)}`;
const folderOf = key => key.replace(/[^/]*\/?$/, '');
const showError = async error => notice('action', await describeError(error));

/** The CLI strips a leading slash, so the command would refer to another key. */
function keyCommand(name, flags, key, value) {
  if (!key.startsWith('/')) command(name, ...flags, key.startsWith('-') && '--', key, value);
}

function pathHeading(path, actions) {
  title(path || 'Keys');
  const steps = [...path.matchAll(/[^/]*\//g)];
  const links = steps.map(({ 0: name, index }) => h('a', { href: keyHref(path.slice(0, index) + name) }, name));
  if (!path) return heading('Keys', { actions });
  return heading([links, path.split('/').at(-1)], { parent: h('a', { href: keyHref('') }, 'Keys'), actions });
}

function folder(path) {
  keyCommand('kv get', ['-keys'], path);
  const allBelow = async () => (await fetchJson(apiPath(path), { keys: '' })) ?? [];
  const deleted = new DeletedKeyList(path);
  const removeButton = button('Delete folder', () => deleteFolder(path, deleted).catch(showError), 'danger');
  removeButton.hidden = true;
  main.append(
    pathHeading(path, [
      path && removeButton,
      h(
        'a',
        { class: 'button primary', href: path ? keyHref(path.slice(0, -1), 'create') : keyHref('create') },
        'New key',
      ),
    ]),
  );
  // A key may have the same name as its folder.
  const isFolder = name => name.endsWith('/') && name !== path;
  const attributes = name =>
    isFolder(name)
      ? { class: 'icon folder', href: keyHref(name) }
      : { class: 'icon file', href: keyHref(name, 'edit') };
  let searched;
  const fill = list({
    nouns: ['entry', 'entries'],
    searchText: name => [name.slice(path.length)],
    select: (names, isSearching) => (isSearching ? (searched ??= allBelow().catch(() => names)) : names),
    columns: { Name: name => h('a', attributes(name), name.slice(path.length) || '(value of this folder)') },
    keyOf: name => name,
    emptyHint: ['Create a key here, or run ', h('code', {}, 'lictor kv put'), '.'],
  });
  main.append(deleted.element);
  const render = (names, meta) => {
    searched = null;
    removeButton.hidden = !names;
    deleted.update(meta.headers.get('X-Consul-Index'));
    return fill(names, meta);
  };
  const permission = { resource: 'key', access: 'read', segment: path };
  watch(apiPath(path), { keys: '', separator: '/' }, render, { permission });
}

async function deleteFolder(path, deleted) {
  const permission = { ...writePermission('key', path), isPrefix: true };
  const response = await send(apiPath(path), { keys: '' });
  // The count would omit the hidden keys, and the server would refuse because of them.
  if (deniedExtentOf(response.headers) !== 'none')
    return showMessage(`You cannot delete ${path}`, p(await describeLack(permission)));
  const total = response.ok ? (await response.json()).length : 0;
  const question = `Delete ${path} and its ${count(total, 'key')}?`;
  const effect = deleted.isRecording ? RESTORABLE_FOLDER : IRREVERSIBLE;
  confirmDelete(path, { recurse: '' }, { question, effect, permission });
}

function create(path) {
  keyCommand('kv put', [], `${path}NAME`, 'VALUE');
  const name = h('input', { required: true, autocapitalize: 'off', placeholder: 'Name', 'aria-label': 'Name' });
  const key = () => path + name.value.trim().replace(/^\/+/, '');
  const form = editor(key, null, isSaved => location.assign(isSaved ? keyHref(key(), 'edit') : keyHref(path)));
  form.prepend(name);
  main.append(pathHeading(path), card('New key', form));
  name.focus();
}

function key(path) {
  keyCommand('kv get', ['-detailed'], path);
  if (isDotSegment(path))
    return main.append(pathHeading(path), card(null, emptyState('Browsers cannot request this key', 'Use the CLI.')));
  let entry;
  const view = h('div', {});
  const versions = new VersionList(path);
  const edit = () => {
    const form = editor(
      () => path,
      entry,
      () => location.reload(),
    );
    view.replaceWith(card('Value', form));
    controls.remove();
    versions.element.remove();
    form.querySelector('textarea').focus();
  };
  const remove = () => {
    const effect = versions.isRecording ? RESTORABLE_KEY : IRREVERSIBLE;
    confirmDelete(path, { cas: entry.ModifyIndex }, { question: `Delete the key ${path}?`, effect });
  };
  const editButton = button('Edit', edit, 'primary');
  const buttons = [button('Delete', remove, 'danger'), button('Download', () => download(path, entry)), editButton];
  const controls = h('div', { class: 'actions', hidden: true }, buttons);
  main.append(pathHeading(path, controls), view, versions.element);
  const onDenied = () => {
    controls.hidden = true;
    versions.clear();
    show(view, card(null, emptyState('This key is not visible to you')));
  };
  const render = async found => {
    entry = found?.[0];
    versions.update(entry);
    controls.hidden = !entry;
    editButton.hidden = textOf(entry) === null;
    if (!entry) return show(view, card(null, emptyState('This key does not exist')));
    const lock = entry.Session && (await lockHolder(entry.Session));
    show(
      view,
      card('Value', preview(entry)),
      card('Details', facts({ Size: count(bytesOf(entry).length, 'byte'), Flags: entry.Flags, 'Locked by': lock })),
    );
  };
  watch(apiPath(path), {}, render, { onDenied });
}

async function lockHolder(id) {
  const [session] = (await fetchJson(`session/info/${id}`)) ?? [];
  if (!session) return `session ${id}`;
  return [session.Name || 'a session', ' on ', link('nodes', session.Node), ` (${id}) `, releaseButton(session)];
}

function confirmDelete(path, params, action) {
  const run = async () => {
    if (await fetchJson(apiPath(path), params, { method: 'DELETE' })) location.assign(keyHref(folderOf(path)));
    else notice('action', 'Nothing was deleted: another client changed this key.');
  };
  confirmAction({ label: 'Yes, delete', run, ...action });
}

const IRREVERSIBLE = 'This cannot be undone.';
const RESTORABLE_KEY = 'The history retains its value for a limited time, during which you can restore it.';
const RESTORABLE_FOLDER =
  'The history retains the values for a limited time, except those of locks and of excluded prefixes.';
