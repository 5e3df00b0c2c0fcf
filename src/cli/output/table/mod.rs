//! Formats tables as aligned columns separated by two spaces, as Consul does.

use crate::output::color::Palette;

/// Renders rows as aligned columns, without trailing whitespace. A header is passed as the first
/// row.
pub(crate) fn render_rows(rows: &[Vec<String>]) -> String {
    render_with_state_column(rows, 0, Palette::Plain)
}

/// Renders rows like [`render_rows`], and colors the state words in `state_column`.
pub(crate) fn render_with_state_column(
    rows: &[Vec<String>],
    state_column: usize,
    palette: Palette,
) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns)
        .map(|column| {
            rows.iter().filter_map(|row| row.get(column)).map(|cell| char_count(cell)).max()
        })
        .map(Option::unwrap_or_default)
        .collect();
    let lines: Vec<String> =
        rows.iter().map(|row| render_row(row, &widths, state_column, palette)).collect();
    lines.join("\n")
}

#[must_use]
pub fn render_with_header(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    render_rows(&std::iter::once(row(header)).chain(rows).collect::<Vec<_>>())
}

/// Builds a table row from string slices.
#[must_use]
pub fn row(cells: &[&str]) -> Vec<String> {
    cells.iter().map(|&cell| cell.to_owned()).collect()
}

fn render_row(row: &[String], widths: &[usize], state_column: usize, palette: Palette) -> String {
    let mut text = String::new();
    for (column, (cell, &width)) in row.iter().zip(widths).enumerate() {
        if column == state_column {
            text.push_str(&palette.paint(cell));
        } else {
            text.push_str(cell);
        }
        let padding = width.saturating_sub(char_count(cell)).saturating_add(2);
        text.extend(std::iter::repeat_n(' ', padding));
    }
    text.trim_end().to_owned()
}

fn char_count(cell: &str) -> usize {
    cell.chars().count()
}

/// The value of the `-format` flag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OutputFormat {
    #[default]
    Pretty,
    /// JSON in the format of the HTTP API.
    Json,
}

impl std::fmt::Display for OutputFormat {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(match self {
            Self::Pretty => "pretty",
            Self::Json => "json",
        })
    }
}

#[cfg(test)]
mod tests;
