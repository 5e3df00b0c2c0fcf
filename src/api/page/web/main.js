// Address → page. Each page is a document of its own, and links are plain links.

import { access, settings } from './access.js';
import { agent, base, datacenter, encode, href, rest, section } from './address.js';
import { tryToAsk } from './api.js';
import { cluster } from './cluster.js';
import { dig } from './dig.js';
import { h } from './dom.js';
import { keys } from './keys.js';
import { node, nodes } from './nodes.js';
import { overview } from './overview.js';
import { main } from './parts.js';
import { service, services } from './services.js';
import { token } from './token.js';

function open() {
  switch (section) {
    case 'overview':
      return rest[0] === 'server-status' ? cluster() : overview();
    case 'services':
      return rest[0] ? service(...rest) : services();
    case 'nodes':
      return rest[0] ? node(rest[0]) : nodes();
    case 'kv':
      return keys(...rest);
    case 'dig':
      return dig();
    case 'cluster':
      return cluster();
    case 'acls':
      return access(...rest);
    case 'settings':
      return settings();
    case 'intentions':
    case 'peers':
    case 'routing-config':
      return main.append(h('h1', {}, 'Service mesh is not supported'));
    default:
      return main.append(h('h1', {}, 'Page not found'));
  }
}

function menu() {
  const pages = {
    overview: 'Overview',
    services: 'Services',
    nodes: 'Nodes',
    kv: 'Keys',
    dig: 'DNS',
    cluster: 'Cluster',
  };
  if (agent.acl) Object.assign(pages, { acls: 'Access', settings: token() ? 'Logged in' : 'Log in' });
  const others = h('div', {});
  const ontoggle = async () => {
    const { value: names = [agent.datacenter] } = await tryToAsk('catalog/datacenters');
    others.replaceChildren(...names.map(name => h('a', { href: `${encode(name)}/overview` }, name)));
  };
  return h(
    'nav',
    {},
    h('b', {}, 'lictor'),
    Object.entries(pages).map(([name, text]) =>
      h('a', { href: href(name), 'aria-current': name === section && 'page' }, text),
    ),
    h('details', { ontoggle }, h('summary', { title: 'Datacenter' }, datacenter), others),
  );
}

document.onkeydown = event => {
  const search = document.querySelector('[type=search]');
  if (event.key !== '/' || !search || event.target.matches('input, textarea')) return;
  event.preventDefault();
  search.focus();
};

// Before Consul 1.2, the path stood behind `#/`.
window.onhashchange = () => location.hash.startsWith('#/') && location.replace(base.href + location.hash.slice(2));
window.onhashchange();

document.querySelector('header').append(menu());
main.replaceChildren();
open();
