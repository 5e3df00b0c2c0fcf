// The address of this document, and links to others. All are relative to <base>, so any prefix of a proxy works.

/** What the agent wrote into the document: `datacenter`, `domain`, `acl` and `dashboard`. */
export const agent = JSON.parse(decodeURIComponent(document.body.dataset.agent));
export const base = new URL(document.baseURI);
export const encode = encodeURIComponent;
export const query = new URLSearchParams(location.search);

const pieces = location.pathname.slice(base.pathname.length).split('/').map(decode);
if (/^settings?$/.test(pieces[0])) pieces.splice(0, 1, '', 'settings');

export const datacenter = pieces[0] || agent.datacenter;
export const isAbroad = datacenter !== agent.datacenter;
export const section = pieces[1] || 'overview';
export const rest = pieces.slice(2);

export const href = (...path) => [datacenter, ...path].map(encode).join('/');

/** Browsers resolve `.` and `..`, and proxies merge slashes, so a key that has such parts is one piece. */
export function keyHref(key, ...end) {
  const isFragile = /(^|\/)\.{0,2}\//.test([key, ...end].join('/'));
  return href('kv', ...(isFragile ? [key] : key.split('/')), ...end);
}

/** Puts a search into the address, where a reload and a colleague find it. */
export function remember(name, value) {
  if (value) query.set(name, value);
  else query.delete(name);
  history.replaceState(null, '', location.pathname + (query.size ? `?${query}` : ''));
}

function decode(piece) {
  try {
    return decodeURIComponent(piece);
  } catch {
    return piece;
  }
}
