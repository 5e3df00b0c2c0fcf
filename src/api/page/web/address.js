// Parses this document's URL and builds links. All links are relative to <base>, so any proxy prefix works.

/** The settings that the agent wrote into the document: `datacenter`, `domain`, `acl` and `dashboard`. */
export const agent = JSON.parse(decodeURIComponent(document.body.dataset.agent));
export const base = new URL(document.baseURI);
export const encode = encodeURIComponent;
export const query = new URLSearchParams(location.search);

/** Browsers resolve the path segments `.` and `..` even if they are percent-encoded. */
export const isDotSegment = name => name === '.' || name === '..';

// Dot segments get the prefix `~`. So do `~.`, `~~.` and so on, which keeps the encoding reversible.
const encodeSegment = name => encode(name).replace(/^~*\.\.?$/, '~$&');

const segments = location.pathname.slice(base.pathname.length).split('/').map(decodeSegment);
if (/^settings?$/.test(segments[0])) segments.splice(0, 1, '', 'settings');

export const datacenter = segments[0] || agent.datacenter;
/** Whether the page shows another datacenter than the agent's. */
export const isRemote = datacenter !== agent.datacenter;
export const section = segments[1] || 'overview';
export const rest = segments.slice(2);

export const href = (...path) => [datacenter, ...path].map(encodeSegment).join('/');

/** Proxies merge slashes and resolve dots, so a key with empty or dot segments is encoded as a single segment. */
export function keyHref(key, ...end) {
  const isFragile = /(^|\/)\.{0,2}\//.test([key, ...end].join('/'));
  return href('kv', ...(isFragile ? [key] : key.split('/')), ...end);
}

/** Returns the link to the login form, which returns to this page afterwards. */
export function loginHref() {
  const page = location.pathname.slice(base.pathname.length) + location.search;
  const next = section === 'settings' ? query.get('next') : page || './';
  return href('settings') + (next ? `?next=${encode(next)}` : '');
}

/** Returns the URL to open after a login, or null. Anyone can write a link, so it must lead to a page of this UI. */
export function urlAfterLogin() {
  const next = query.get('next');
  const url = next && URL.canParse(next, base) ? new URL(next, base).href : '';
  return url.startsWith(base.href) ? url : null;
}

/** Stores a filter in the URL, so that it survives a reload and can be shared. */
export function setQueryParam(name, value) {
  if (value) query.set(name, value);
  else query.delete(name);
  history.replaceState(null, '', location.pathname + (query.size ? `?${query}` : ''));
}

function decodeSegment(segment) {
  try {
    return decodeURIComponent(segment).replace(/^~(~*\.\.?)$/, '$1');
  } catch {
    return segment;
  }
}
