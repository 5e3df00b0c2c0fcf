// Shows the difference between two texts, line by line. Both the work and the output have limits.

import { h } from './dom.js';
import { count } from './parts.js';

/**
 * A run of removed lines, and the added lines that replace them. The ends are exclusive.
 * @typedef {{ oldStart: number, oldEnd: number, newStart: number, newEnd: number }} Hunk
 * @typedef {{ kind: 'same' | 'removed' | 'added' | 'note', text: string, other?: string }} Row
 */

/**
 * Compares two texts. Null stands for a text without any line. A changed row's `other` is its counterpart.
 * @param {string | null} oldText
 * @param {string | null} newText
 * @returns {Row[]}
 */
export function diffRows(oldText, newText) {
  const oldLines = oldText?.split('\n') ?? [];
  const newLines = newText?.split('\n') ?? [];
  // A final newline ends the last line. It appears as an empty line only if one text lacks it.
  if ([oldText, newText].every(text => text?.endsWith('\n') ?? true)) {
    oldLines.pop();
    newLines.pop();
  }
  const whole = trimCommonLines(oldLines, newLines);
  const minimal = findHunks(oldLines, newLines, whole);
  const hunks = minimal ?? [whole];
  const rows = minimal ? [] : [note('The values differ too much to be compared line by line.')];
  let position = 0;
  for (const [index, hunk] of hunks.entries()) {
    if (rows.length > ROWS_MAX) return [...rows, note(`${count(hunks.length - index, 'more change')} not shown`)];
    const removed = oldLines.slice(hunk.oldStart, hunk.oldEnd);
    const added = newLines.slice(hunk.newStart, hunk.newEnd);
    rows.push(
      ...unchangedRows(oldLines.slice(position, hunk.oldStart), index > 0 ? CONTEXT_LINES : 0, CONTEXT_LINES),
      ...changedRows('removed', removed, added),
      ...changedRows('added', added, removed),
    );
    position = hunk.oldEnd;
  }
  return [...rows, ...unchangedRows(oldLines.slice(position), CONTEXT_LINES, 0)];
}

/** @param {Row[]} rows */
export function diffView(rows) {
  const line = (/** @type {Row} */ row) => h(TAGS[row.kind], {}, SIGNS[row.kind], lineContent(row));
  // The element scrolls, so the keyboard must be able to reach it.
  return h('pre', { class: 'diff', tabindex: 0 }, rows.map(line));
}

/**
 * Returns the single hunk that remains without the lines that both texts begin and end with.
 * @param {string[]} oldLines
 * @param {string[]} newLines
 * @returns {Hunk}
 */
function trimCommonLines(oldLines, newLines) {
  const { head, tail } = commonEnds(oldLines, newLines);
  return { oldStart: head, oldEnd: oldLines.length - tail, newStart: head, newEnd: newLines.length - tail };
}

/**
 * Counts the equal items at the start and at the end. The two runs do not overlap.
 * @param {ArrayLike<string>} one
 * @param {ArrayLike<string>} other
 */
function commonEnds(one, other) {
  const length = Math.min(one.length, other.length);
  let head = 0;
  while (head < length && one[head] === other[head]) head++;
  let tail = 0;
  while (head + tail < length && one[one.length - 1 - tail] === other[other.length - 1 - tail]) tail++;
  return { head, tail };
}

/**
 * Splits `whole` into minimal hunks with Myers' algorithm. Returns null if that exceeds `EDITS_MAX` or `STEPS_MAX`.
 * @param {string[]} oldLines
 * @param {string[]} newLines
 * @param {Hunk} whole
 * @returns {Hunk[] | null}
 */
function findHunks(oldLines, newLines, whole) {
  /** @typedef {{ x: number, y: number, hunk?: Hunk, previous?: Path }} Path `x` is an old line, and `y` a new one. */
  const { oldStart, oldEnd, newStart, newEnd } = whole;
  if (oldStart === oldEnd || newStart === newEnd) return oldStart === oldEnd && newStart === newEnd ? [] : [whole];
  /** @type {(Path | undefined)[]} The furthest path on each diagonal, by its number of removed lines. */
  let paths = [{ x: oldStart, y: newStart }];
  let steps = 0;
  for (let edits = 1; edits <= EDITS_MAX; edits++) {
    const next = [];
    for (let removals = 0; removals <= edits; removals++) {
      const left = paths[removals - 1];
      const above = paths[removals];
      const canRemove = left !== undefined && left.x < oldEnd;
      const canAdd = above !== undefined && above.y < newEnd;
      const isRemoval = canRemove && (!canAdd || left.x >= above.x);
      const previous = isRemoval ? left : canAdd ? above : undefined;
      if (!previous) continue;
      let x = previous.x + (isRemoval ? 1 : 0);
      let y = previous.y + (isRemoval ? 0 : 1);
      const hunk = { oldStart: previous.x, oldEnd: x, newStart: previous.y, newEnd: y };
      for (; x < oldEnd && y < newEnd && oldLines[x] === newLines[y]; x++, y++) steps++;
      if (steps > STEPS_MAX) return null;
      next[removals] = { x, y, hunk, previous };
      if (x < oldEnd || y < newEnd) continue;
      const hunks = [];
      for (let /** @type {Path | undefined} */ path = next[removals]; path?.hunk; path = path.previous)
        hunks.push(path.hunk);
      return mergeAdjacent(hunks.reverse());
    }
    paths = next;
  }
  return null;
}

/** @param {Hunk[]} hunks */
function mergeAdjacent(hunks) {
  /** @type {Hunk[]} */
  const merged = [];
  for (const hunk of hunks) {
    const last = merged.at(-1);
    if (last?.oldEnd === hunk.oldStart) Object.assign(last, { oldEnd: hunk.oldEnd, newEnd: hunk.newEnd });
    else merged.push(hunk);
  }
  return merged;
}

/**
 * Returns the first `head` and the last `tail` lines, and a note in place of the others.
 * @param {string[]} lines
 * @param {number} head
 * @param {number} tail
 * @returns {Row[]}
 */
function unchangedRows(lines, head, tail) {
  /** @type {(text: string) => Row} */
  const row = text => ({ kind: 'same', text });
  const omitted = lines.length - head - tail;
  if (omitted <= 1) return lines.map(row);
  const gap = note(count(omitted, 'unchanged line'));
  return [...lines.slice(0, head).map(row), gap, ...lines.slice(head + omitted).map(row)];
}

/**
 * @param {'removed' | 'added'} kind
 * @param {string[]} lines
 * @param {string[]} others The lines on the other side of the hunk.
 * @returns {Row[]}
 */
function changedRows(kind, lines, others) {
  const isPaired = lines.length === others.length;
  const rows = lines.slice(0, ROWS_MAX).map((text, at) => ({ kind, text, other: isPaired ? others[at] : undefined }));
  if (lines.length === rows.length) return rows;
  return [...rows, note(`${count(lines.length - rows.length, `more ${kind} line`)} not shown`)];
}

/** @type {(text: string) => Row} */
const note = text => ({ kind: 'note', text });

/**
 * Marks the part of a line that differs from its counterpart. A long line is cut so that this part remains visible.
 * @param {Row} row
 */
function lineContent({ text, other }) {
  if (other === undefined) return showInvisible(cutEnd(text, LINE_CHARS_MAX));
  let { head, tail } = commonEnds(text, other);
  // A mark must not split a surrogate pair.
  if (/[\ud800-\udbff]/.test(text.charAt(head - 1))) head--;
  if (/[\udc00-\udfff]/.test(text.charAt(text.length - tail))) tail--;
  const end = text.length - tail;
  const before = head > CONTEXT_CHARS ? `…${text.slice(head - CONTEXT_CHARS, head)}` : text.slice(0, head);
  const changed = showInvisible(cutEnd(text.slice(head, end), LINE_CHARS_MAX));
  const after = cutEnd(text.slice(end), CONTEXT_CHARS);
  return [showInvisible(before), head + tail > 0 ? h('mark', {}, changed) : changed, showInvisible(after)];
}

/** @type {(text: string, limit: number) => string} */
const cutEnd = (text, limit) => (text.length > limit ? `${text.slice(0, limit)}…` : text);

/** @type {(text: string) => string} */
const showInvisible = text => text.replaceAll('\r', '␍').replaceAll('\ufeff', '<BOM>');

const TAGS = { same: 'span', removed: 'del', added: 'ins', note: 'small' };
const SIGNS = { same: '  ', removed: '- ', added: '+ ', note: '  ' };
const CONTEXT_LINES = 3;
const CONTEXT_CHARS = 120;
const LINE_CHARS_MAX = 1000;
const ROWS_MAX = 200;
/** The search visits about half the square of this many paths. */
const EDITS_MAX = 1000;
/** The limit for comparisons of equal lines, which a text with many repeated lines would multiply by the edits. */
const STEPS_MAX = 5_000_000;
