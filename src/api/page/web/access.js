// Tokens, policies and roles, to read; and the login.

import { agent, encode, href } from './address.js';
import { ask, tryToAsk, watch } from './api.js';
import { h, show } from './dom.js';
import { list } from './list.js';
import { button, command, facts, form, main, p, table, time, title } from './parts.js';
import { setToken, token } from './token.js';

export function access(kinds, id) {
  if (!KINDS.has(kinds)) [kinds, id] = ['tokens'];
  const kind = KINDS.get(kinds);
  title('Access');
  main.append(h('h1', {}, `Access: ${id ? kind : kinds}`));
  if (!agent.acl) return sayOff();
  main.append(
    h(
      'nav',
      {},
      [...KINDS.keys()].map(name => h('a', { href: href('acls', name), 'aria-current': name === kinds }, name)),
    ),
  );
  if (id) {
    command(`acl ${kind} read`, `-id=${id}`);
    const view = main.appendChild(h('div', {}));
    return watch(`acl/${kind}/${encode(id)}`, {}, item =>
      show(view, item ? details(item) : p(`This ${kind} does not exist.`)),
    );
  }
  command(`acl ${kind} list`);
  const columns = { Name: item => linkTo(kinds, item), Description: item => item.Description };
  watch(
    `acl/${kinds}`,
    {},
    list({
      nouns: [kind, kinds],
      wordsOf: item => [
        idOf(item),
        item.Description,
        ...[item].concat(item.Policies, item.Roles).map(named => named?.Name),
      ],
      draw: items => table(columns, items, idOf),
    }),
  );
}

export function settings() {
  title('Login');
  main.append(h('h1', {}, 'Login'));
  if (!agent.acl) return sayOff();
  command('acl token read', '-self');
  const view = main.appendChild(h('div', {}));
  const field = h('input', {
    type: 'password',
    required: true,
    placeholder: 'Token secret',
    'aria-label': 'Token secret',
  });
  const message = h('div', {});
  const logIn = async () => {
    // Without the blanks and invisible marks that a copy brings along.
    const secret = field.value.replace(/\p{Cf}/gu, '').trim();
    await ask('acl/token/self', {}, { headers: { 'X-Consul-Token': secret } }).then(
      () => setToken(secret),
      fault => show(message, h('p', { role: 'alert' }, `This token was not accepted: ${fault.message}`)),
    );
  };
  main.append(
    form(logIn, field, h('button', {}, 'Log in'), token() && button('Log out', () => setToken('')), message),
    h('p', { class: 'quiet' }, 'The login applies to all tabs of this web UI until you close the last one.'),
  );
  watch('status/leader', {}, async () => {
    const { value, why } = token() ? await tryToAsk('acl/token/self') : {};
    show(view, value ? [p('You are logged in.'), details(value)] : p(why ?? 'You are not logged in.'));
  });
}

function sayOff() {
  main.append(p('ACLs are disabled, so no token is required.'));
  watch('status/leader', {}, () => {});
}

function details(item) {
  const links = (kinds, items) => items?.map(linked => h('div', {}, linkTo(kinds, linked)));
  return [
    facts({
      Name: item.Name,
      ID: idOf(item),
      Description: item.Description,
      Policies: links('policies', item.Policies),
      Roles: links('roles', item.Roles),
      Templates: item.TemplatedPolicies?.map(
        policy => `${policy.TemplateName} ${policy.TemplateVariables?.Name ?? ''}`,
      ).join(', '),
      Services: item.ServiceIdentities?.map(identity => identity.ServiceName).join(', '),
      Nodes: item.NodeIdentities?.map(identity => identity.NodeName).join(', '),
      Datacenters: item.Local ? 'local only' : item.Datacenters?.join(', '),
      Created: time(item.CreateTime),
      Expires: item.AccessorID && (time(item.ExpirationTime) ?? 'never'),
    }),
    item.Rules && h('pre', {}, item.Rules),
    item.SecretID && h('details', {}, h('summary', {}, 'Show secret'), h('pre', {}, item.SecretID)),
  ];
}

const idOf = item => item.AccessorID ?? item.ID;
const linkTo = (kinds, item) => h('a', { href: href('acls', kinds, idOf(item)) }, item.Name ?? idOf(item));
const KINDS = new Map([
  ['tokens', 'token'],
  ['policies', 'policy'],
  ['roles', 'role'],
]);
