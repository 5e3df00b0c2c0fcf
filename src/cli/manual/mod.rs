//! Embeds the manual, one Markdown page per topic in `src/manual`, and shows it for
//! `lictor help PAGE`.
//!
//! On a terminal, a page is formatted ([`layout`]) and shown in the user's pager ([`pager`]). A
//! pipe gets the Markdown source.

use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::cli::terminal;

mod layout;

mod pager;

/// All pages by topic, with getting-started pages before reference pages. A page's first line is
/// its title.
const PAGES: &[(&str, &str)] = &[
    ("configuration", include_str!("../../manual/configuration.md")),
    ("commands", include_str!("../../manual/commands.md")),
    ("connection", include_str!("../../manual/connection.md")),
    ("page", include_str!("../../manual/page.md")),
    ("checks", include_str!("../../manual/checks.md")),
    ("watches", include_str!("../../manual/watches.md")),
    ("dns-names", include_str!("../../manual/dns-names.md")),
    ("resolvers", include_str!("../../manual/resolvers.md")),
    ("encrypted-dns", include_str!("../../manual/encrypted-dns.md")),
    ("zones", include_str!("../../manual/zones.md")),
    ("http-api", include_str!("../../manual/http-api.md")),
    ("clients", include_str!("../../manual/clients.md")),
    ("log", include_str!("../../manual/log.md")),
    ("operations", include_str!("../../manual/operations.md")),
    ("deploys", include_str!("../../manual/deploys.md")),
    ("monitoring", include_str!("../../manual/monitoring.md")),
    ("clusters", include_str!("../../manual/clusters.md")),
    ("security", include_str!("../../manual/security.md")),
    ("systemd", include_str!("../../manual/systemd.md")),
    ("limits", include_str!("../../manual/limits.md")),
    ("moving", include_str!("../../manual/moving.md")),
    ("differences", include_str!("../../manual/differences.md")),
    ("benchmarks", include_str!("../../manual/benchmarks.md")),
    ("development", include_str!("../../manual/development.md")),
];

pub(super) fn topics<'a>() -> impl Iterator<Item = &'a str> {
    PAGES.iter().map(|(topic, _)| *topic)
}

/// Returns the Markdown source of a page.
pub(super) fn find_page(topic: &str) -> Option<&'static str> {
    PAGES.iter().find(|(name, _)| *name == topic).map(|(_, page)| *page)
}

pub(super) fn show_page(page: &str, output: &mut Output) -> Result<(), CliError> {
    let page = page.trim_end();
    if !output.is_stdout_terminal() {
        return output.print_text(page);
    }
    let rendered = layout::render_markdown(page, terminal::width().unwrap_or(usize::MAX));
    pager::exec_pager(&rendered);
    output.print_text(&rendered)
}

/// Returns the title of a page, or an empty string if the page does not exist.
pub(super) fn page_title(topic: &str) -> String {
    let first = find_page(topic).and_then(|page| page.lines().next()).unwrap_or_default();
    first.trim_start_matches("# ").to_owned()
}

/// Lists every page with its title, for the top-level help.
pub(super) fn table_of_contents() -> String {
    let width = topics().map(str::len).max().unwrap_or_default();
    let lines = topics().map(|topic| format!("  {topic:width$}  {}", page_title(topic)));
    format!(
        "Pages of the manual, with `lictor help PAGE`:\n{}",
        lines.collect::<Vec<_>>().join("\n")
    )
}

#[cfg(test)]
mod tests;
