//! Renders a Markdown page as plain text for a terminal, with underlined headings, aligned tables
//! and indented code.
//!
//! Only the Markdown that the manual uses is supported: headings, paragraphs, flat lists, tables,
//! fences, indented code, links and `**strong**` text. The output has no escape sequences, so it
//! looks the same in every pager.

use std::iter::repeat_n;

/// Renders a page for a terminal that is `columns` wide.
pub(super) fn render_markdown(page: &str, columns: usize) -> String {
    let columns = columns.clamp(COLUMNS_MIN, COLUMNS_MAX);
    let mut rendered = Vec::new();
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        if line.starts_with("```") {
            rendered.extend(lines.by_ref().take_while(|line| *line != "```").map(indent_code));
        } else if line.starts_with("    ") || line.is_empty() {
            rendered.push(line.to_owned());
        } else if let Some((level, title)) = parse_heading(line) {
            let title = strip_markup(title);
            let underline = if level == 1 { '=' } else { '-' };
            rendered.push(title.clone());
            rendered.push(repeat_n(underline, title.chars().count()).collect());
        } else if line.starts_with('|') {
            let mut rows = vec![parse_cells(line)];
            while let Some(line) = lines.next_if(|line| line.starts_with('|')) {
                rows.push(parse_cells(line));
            }
            // Drop the separator row below the table header.
            rows.remove(1.min(rows.len().saturating_sub(1)));
            rendered.extend(render_table(&rows, columns));
        } else {
            let mut text = line.to_owned();
            while let Some(line) = lines.next_if(|line| is_continuation_line(line)) {
                text.push(' ');
                text.push_str(line.trim_start());
            }
            let indent = list_marker_len(&text);
            for (index, line) in
                wrap_words(&strip_markup(&text), columns.saturating_sub(indent)).iter().enumerate()
            {
                let padding = if index == 0 { 0 } else { indent };
                rendered.push(format!("{:padding$}{line}", ""));
            }
        }
    }
    rendered.join("\n")
}

/// Returns whether a line continues the preceding paragraph or list item.
fn is_continuation_line(line: &str) -> bool {
    let block_prefixes = ["|", "#", "```", "    "];
    !line.is_empty()
        && list_marker_len(line) == 0
        && !block_prefixes.iter().any(|start| line.starts_with(start))
}

/// Returns the length in bytes of a line's list marker (`- ` or `1. `), or 0 if it has none.
fn list_marker_len(line: &str) -> usize {
    let rest = line.trim_start_matches(|c: char| c.is_ascii_digit());
    match (line.len().saturating_sub(rest.len()), rest) {
        (0, rest) if rest.starts_with("- ") => 2,
        (digits, rest) if 0 < digits && rest.starts_with(". ") => digits.saturating_add(2),
        _ => 0,
    }
}

fn indent_code(line: &str) -> String {
    if line.is_empty() { String::new() } else { format!("    {line}") }
}

/// Parses a heading into its level and title.
fn parse_heading(line: &str) -> Option<(usize, &str)> {
    let title = line.trim_start_matches('#');
    let level = line.len().saturating_sub(title.len());
    let title = title.strip_prefix(' ')?;
    (0 < level).then_some((level, title))
}

/// Splits a table row into cells. `\|` is a literal pipe inside a cell.
fn parse_cells(line: &str) -> Vec<String> {
    let line = line.replace("\\|", PIPE_PLACEHOLDER);
    let inner = line.trim().trim_start_matches('|').trim_end_matches('|');
    inner.split('|').map(|cell| strip_markup(&cell.trim().replace(PIPE_PLACEHOLDER, "|"))).collect()
}

/// Renders a table with two spaces between columns, wrapping cells that are too long.
fn render_table(rows: &[Vec<String>], columns: usize) -> Vec<String> {
    let widths = compute_column_widths(rows, columns);
    let mut lines = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let cells: Vec<Vec<String>> =
            row.iter().zip(&widths).map(|(cell, width)| wrap_words(cell, *width)).collect();
        let height = cells.iter().map(Vec::len).max().unwrap_or_default();
        for number in 0..height {
            let parts = cells.iter().map(|cell| cell.get(number).map_or("", String::as_str));
            lines.push(render_row(parts, &widths));
        }
        if index == 0 {
            let rules: Vec<String> =
                widths.iter().map(|width| repeat_n('-', *width).collect()).collect();
            lines.push(render_row(rules.iter().map(String::as_str), &widths));
        }
    }
    lines
}

fn render_row<'a>(cells: impl Iterator<Item = &'a str>, widths: &[usize]) -> String {
    let padded = cells.zip(widths).map(|(cell, &width)| format!("{cell:width$}"));
    padded.collect::<Vec<_>>().join("  ").trim_end().to_owned()
}

/// Computes the width of each column.
///
/// If the table does not fit, narrow columns keep their width and the others share the rest. No
/// column is narrower than its longest word.
fn compute_column_widths(rows: &[Vec<String>], columns: usize) -> Vec<usize> {
    let count = rows.iter().map(Vec::len).max().unwrap_or_default();
    let longest = |column: usize, length: &dyn Fn(&str) -> usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| length(cell)).max().unwrap_or_default()
    };
    let full_widths: Vec<usize> = (0..count).map(|column| longest(column, &char_count)).collect();
    let word = |cell: &str| cell.split(' ').map(char_count).max().unwrap_or_default();
    let min_widths: Vec<usize> = (0..count).map(|column| longest(column, &word)).collect();
    let mut rest = columns.saturating_sub(COLUMN_GAP.saturating_mul(count.saturating_sub(1)));
    // Width to set aside for the columns that the loop below has not sized yet: the sum of their
    // longest words.
    let mut reserved: usize = min_widths.iter().sum();
    let mut order: Vec<(usize, usize, usize)> = full_widths
        .into_iter()
        .zip(min_widths)
        .enumerate()
        .map(|(at, (full_width, word))| (full_width, word, at))
        .collect();
    order.sort_unstable();
    let mut widths = vec![0; count];
    for (done, (full_width, word, at)) in order.into_iter().enumerate() {
        reserved = reserved.saturating_sub(word);
        let share = rest / count.saturating_sub(done).max(1);
        let width = full_width.min(share.min(rest.saturating_sub(reserved)).max(word));
        rest = rest.saturating_sub(width);
        if let Some(slot) = widths.get_mut(at) {
            *slot = width;
        }
    }
    widths
}

/// Wraps text at word boundaries.
fn wrap_words(text: &str, columns: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.is_empty() => line.push_str(word),
            Some(line) if char_count(line).saturating_add(char_count(word)) < columns => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Removes `**` markers and link syntax. A link to a manual page is followed by the `lictor help`
/// command that shows it.
fn strip_markup(text: &str) -> String {
    let mut rendered = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, link)) = rest.split_once('[') {
        let parts =
            link.split_once("](").and_then(|(text, link)| Some((text, link.split_once(')')?)));
        let Some((text, (target, after))) = parts.filter(|(text, _)| !text.contains('[')) else {
            rendered.push_str(before);
            rendered.push('[');
            rest = link;
            continue;
        };
        rendered.push_str(before);
        match target.strip_suffix(".md").filter(|page| !page.contains('/')) {
            Some(page) => rendered.extend([text, " (`lictor help ", page, "`)"]),
            None => rendered.push_str(text),
        }
        rest = after;
    }
    rendered.push_str(rest);
    rendered.replace("**", "")
}

fn char_count(text: &str) -> usize {
    text.chars().count()
}

/// Number of spaces between table columns.
const COLUMN_GAP: usize = 2;

/// Replaces an escaped pipe while a table row is split into cells.
const PIPE_PLACEHOLDER: &str = "\u{1}";

/// Minimum page width; below it, table columns would be only one word wide.
const COLUMNS_MIN: usize = 60;

/// Maximum page width, because longer lines are hard to read.
const COLUMNS_MAX: usize = 120;

#[cfg(test)]
mod tests;
