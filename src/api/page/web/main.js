// Routes the URL to a page. Each page is a separate document, and links are plain links.

import { access, settings } from './access.js';
import { agent, base, datacenter, encode, href, loginHref, rest, section } from './address.js';
import { tryFetchJson } from './api.js';
import { cluster } from './cluster.js';
import { dig } from './dig.js';
import { h } from './dom.js';
import { keys } from './keys.js';
import { node, nodes } from './nodes.js';
import { overview } from './overview.js';
import { card, emptyState, heading, main, title } from './parts.js';
import { service } from './service.js';
import { services } from './services.js';
import { sessions } from './sessions.js';
import { token } from './token.js';

function route() {
  switch (section) {
    case 'overview':
      return rest[0] === 'server-status' ? cluster() : overview();
    case 'services':
      return rest[0] ? service(rest[0], rest[1] === 'instances' ? rest.slice(2, 4) : []) : services();
    case 'nodes':
      return rest[0] ? node(rest[0]) : nodes();
    case 'kv':
      return keys(...rest);
    case 'sessions':
      return sessions();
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
      return missingPage('Service mesh is not supported');
    default:
      return missingPage('Page not found');
  }
}

function missingPage(text) {
  title(text);
  const home = h('a', { href: href('overview') }, 'Go to the overview');
  main.append(heading(text), card(null, emptyState('There is no page at this address', home)));
}

function sidebar() {
  const pages = {
    overview: 'Overview',
    services: 'Services',
    nodes: 'Nodes',
    kv: 'Keys',
    sessions: 'Sessions',
    dig: 'DNS',
    cluster: 'Cluster',
  };
  if (agent.acl) Object.assign(pages, { acls: 'Access', settings: token() ? 'Logged in' : 'Log in' });
  const datacenters = h('div', {});
  const ontoggle = async () => {
    const { value: names = [agent.datacenter] } = await tryFetchJson('catalog/datacenters');
    datacenters.replaceChildren(...names.map(name => h('a', { href: `${encode(name)}/overview` }, name)));
  };
  const hrefOf = name => (name === 'settings' ? loginHref() : href(name));
  const links = Object.entries(pages).map(([name, text]) =>
    h('a', { href: hrefOf(name), class: `icon to-${name}`, 'aria-current': name === section && 'page' }, text),
  );
  return [
    h('button', { class: 'skip', onclick: () => main.focus() }, 'Skip to content'),
    h('a', { class: 'brand', href: href('overview') }, 'lictor'),
    h('details', { ontoggle }, h('summary', {}, h('small', {}, 'Datacenter '), datacenter), datacenters),
    h('nav', { 'aria-label': 'Main' }, links),
  ];
}

document.onkeydown = event => {
  const search = document.querySelector('[type=search]');
  if (event.key !== '/' || !search || event.target.matches('input, textarea')) return;
  event.preventDefault();
  search.focus();
};

// Before Consul 1.2, the path followed `#/`.
window.onhashchange = () => location.hash.startsWith('#/') && location.replace(base.href + location.hash.slice(2));
window.onhashchange();

document.querySelector('header').append(...sidebar());
main.replaceChildren();
route();
