// Shows tokens, policies and roles (read-only), and the login form.

import { agent, encode, href, urlAfterLogin } from './address.js';
import { fetchJson, tryFetchJson, watch } from './api.js';
import { h, show } from './dom.js';
import { list } from './list.js';
import { button, card, chips, command, emptyState, facts, form, heading, main, p, time, title } from './parts.js';
import { setToken, token } from './token.js';

export function access(kinds, id) {
  if (!KINDS.has(kinds)) [kinds, id] = ['tokens'];
  const kind = KINDS.get(kinds);
  title('Access');
  main.append(heading('Access'));
  if (!agent.acl) return showAclsDisabled();
  const tab = name => h('a', { href: href('acls', name), 'aria-current': name === kinds && 'page' }, capitalize(name));
  main.append(h('nav', { class: 'tabs', 'aria-label': 'Access' }, [...KINDS.keys()].map(tab)));
  if (id) {
    command(`acl ${kind} read`, `-id=${id}`);
    const view = main.appendChild(h('div', {}));
    return watch(`acl/${kind}/${encode(id)}`, {}, item =>
      show(view, item ? card(nameOf(item), details(item)) : card(null, emptyState(`This ${kind} does not exist`))),
    );
  }
  command(`acl ${kind} list`);
  watch(
    `acl/${kinds}`,
    {},
    list({
      nouns: [kind, kinds],
      searchText: item => [
        idOf(item),
        item.Description,
        ...[item].concat(item.Policies, item.Roles).map(named => named?.Name),
        ...identitiesOf(item),
      ],
      columns: COLUMNS[kinds],
      keyOf: idOf,
      emptyHint: ['Create one with ', h('code', {}, `lictor acl ${kind} create`), '.'],
    }),
  );
}

export function settings() {
  title('Login');
  main.append(heading('Login'));
  if (!agent.acl) return showAclsDisabled();
  command('acl token read', '-self');
  const view = h('div', {});
  const field = h('input', {
    type: 'password',
    required: true,
    autocomplete: 'off',
    placeholder: 'Token secret',
    'aria-label': 'Token secret',
  });
  const message = h('div', {});
  const logIn = async () => {
    // Strips the whitespace and invisible characters that pasted text can contain.
    const secret = field.value.replace(/\p{Cf}/gu, '').trim();
    await fetchJson('acl/token/self', {}, { headers: { 'X-Consul-Token': secret } }).then(
      () => setToken(secret, urlAfterLogin()),
      error => show(message, h('p', { role: 'alert' }, `This token was not accepted: ${error.message}`)),
    );
  };
  const buttons = [h('button', { class: 'primary' }, 'Log in'), token() && button('Log out', () => setToken(''))];
  const hint = h('p', { class: 'quiet' }, 'The login applies to all tabs of this web UI until you close the last one.');
  main.append(view, card('Log in with a token', form(logIn, field, buttons, message), hint));
  watch('status/leader', {}, async () => {
    const { value, reason } = token() ? await tryFetchJson('acl/token/self') : {};
    show(
      view,
      value
        ? card('You are logged in', p(h('b', {}, nameOf(value))), details(value))
        : p(reason ?? 'You are not logged in.'),
    );
  });
}

function showAclsDisabled() {
  main.append(card(null, emptyState('ACLs are disabled', 'No token is required.')));
  watch('status/leader', {}, () => {});
}

function details(item) {
  return [
    facts({
      ID: h('code', {}, idOf(item)),
      Description: item.Name && item.Description,
      Policies: links('policies', item.Policies),
      Roles: links('roles', item.Roles),
      Identities: chips(identitiesOf(item)),
      'Auth method': item.AuthMethod,
      Datacenters: item.Local ? 'local only' : item.Datacenters?.join(', '),
      Created: time(item.CreateTime),
      Expires: item.AccessorID && (time(item.ExpirationTime) ?? 'never'),
    }),
    item.Rules && h('pre', {}, item.Rules),
    item.SecretID && h('details', {}, h('summary', {}, 'Show secret'), h('pre', {}, item.SecretID)),
  ];
}

const idOf = item => item.AccessorID ?? item.ID;
const nameOf = item => item.Name || item.Description || 'Token without a description';
const capitalize = text => text[0].toUpperCase() + text.slice(1);
const linkTo = (kinds, item) => h('a', { href: href('acls', kinds, idOf(item)) }, nameOf(item));
const links = (kinds, items) => chips(items?.map(item => linkTo(kinds, item)));
const identitiesOf = item => [
  ...(item.ServiceIdentities ?? []).map(identity => `service: ${identity.ServiceName}`),
  ...(item.NodeIdentities ?? []).map(identity => `node: ${identity.NodeName}`),
  ...(item.TemplatedPolicies ?? []).map(it => [it.TemplateName, it.TemplateVariables?.Name].filter(Boolean).join(': ')),
];

const COLUMNS = {
  tokens: {
    Token: item => [linkTo('tokens', item), h('small', {}, h('code', {}, item.AccessorID))],
    Policies: item => links('policies', item.Policies),
    Roles: item => links('roles', item.Roles),
    Identities: item => chips(identitiesOf(item)),
    Expires: item => time(item.ExpirationTime) ?? 'never',
  },
  policies: {
    Name: item => linkTo('policies', item),
    Description: item => item.Description,
    Datacenters: item => chips(item.Datacenters) || 'all',
  },
  roles: {
    Name: item => linkTo('roles', item),
    Description: item => item.Description,
    Policies: item => links('policies', item.Policies),
    Identities: item => chips(identitiesOf(item)),
  },
};
const KINDS = new Map([
  ['tokens', 'token'],
  ['policies', 'policy'],
  ['roles', 'role'],
]);
