// Creates and updates DOM elements. Strings always become text nodes: nothing here parses HTML.

/**
 * Creates an element. Attributes and children that are false, null or undefined are omitted.
 * @type {(tag: string, attributes: object, ...children: unknown[]) => any}
 */
export function h(tag, attributes, ...children) {
  const element = SVG_TAGS.has(tag) ? document.createElementNS(SVG_NAMESPACE, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') {
      element[name] = value;
      // Handlers are properties, which `update` could neither list nor compare.
      element.dataset.handlers = [...handlersOf(element), name].join(' ');
    } else if (isShown(value)) element.setAttribute(name, value);
  }
  for (const child of children.flat(Infinity).filter(isShown)) element.append(child);
  return element;
}

const SVG_NAMESPACE = 'http://www.w3.org/2000/svg';
const SVG_TAGS = new Set(['svg', 'path']);
const isShown = value => value !== false && value != null;
const handlersOf = element => element.dataset.handlers?.split(' ') ?? [];

/**
 * Makes the content of `parent` equal to `children` with few changes, preserving focus, selection and expanded rows.
 * Elements are matched by `data-key`, or else by tag and order. Apart from that state, the result equals a first
 * rendering.
 */
export function show(parent, ...children) {
  updateChildren(parent, h('div', {}, children));
}

function updateChildren(parent, model) {
  const keyOf = node => `${node.nodeName} ${node.dataset?.key}`;
  const old = Map.groupBy(parent.childNodes, keyOf);
  const wanted = [...model.childNodes].map(node => {
    const match = old.get(keyOf(node))?.shift();
    if (match) update(match, node);
    return match ?? node;
  });
  for (const unused of [...old.values()].flat()) unused.remove();
  let next = parent.firstChild;
  for (const node of wanted) {
    // A node loses focus and selection when it moves, so the others move around it.
    if (node === next || (isInUse(node) && isBefore(next, node))) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

const isBefore = (one, other) => one?.compareDocumentPosition(other) === Node.DOCUMENT_POSITION_FOLLOWING;
const isInUse = node =>
  node.isConnected && (node.matches?.(':focus-within') || getSelection().containsNode(node, true));

/** Changes `node` in place until it equals `model`, which has the same tag and key. */
function update(node, model) {
  if (node instanceof Text) {
    // Assigning even the same text would clear a selection inside it.
    if (node.data !== model.data) node.data = model.data;
    return;
  }
  for (const name of [...handlersOf(node), ...handlersOf(model)]) node[name] = model[name];
  if (node.isEqualNode(model) && !model.querySelector('[data-handlers]')) return;
  // The user decides what is expanded, except when a check starts to fail.
  if (node instanceof HTMLDetailsElement)
    model.open = node.open || (model.open && node.dataset.status !== model.dataset.status);
  for (const name of node.getAttributeNames()) if (!model.hasAttribute(name)) node.removeAttribute(name);
  for (const { name, value } of model.attributes) node.setAttribute(name, value);
  updateChildren(node, model);
}
