// The user's token. Each tab keeps it in sessionStorage and a new tab asks the open ones, so it goes with the last tab.

import { base } from './address.js';

// One proxy may serve the pages of several clusters.
const name = `lictor ${base.pathname}`;
const tabs = new BroadcastChannel(name);

// Logins and logouts are counted for tabs that show another website meanwhile, and hear nothing.
const changes = () => Number(localStorage.getItem(name));
const kept = JSON.parse(sessionStorage.getItem(name)) ?? { secret: '', change: 0 };

export const token = () => (kept.change >= changes() ? kept.secret : '');

/** Logs all tabs in, or out for an empty secret. This tab then opens `url`, or reloads if there is none. */
export function setToken(secret, url) {
  const login = { secret, change: Math.max(kept.change, changes()) + 1 };
  localStorage.setItem(name, login.change);
  tabs.postMessage(login);
  adopt(login, url);
}

function adopt(login, url) {
  if (login.secret) sessionStorage.setItem(name, JSON.stringify(login));
  else sessionStorage.removeItem(name);
  if (url) location.replace(url);
  else location.reload();
}

// A message without a login asks for one.
tabs.onmessage = ({ data: login }) => {
  if (login?.change > kept.change) adopt(login);
  else if (!login && token()) tabs.postMessage(kept);
};
if (!token()) tabs.postMessage(null);
