//! Embeds the manual, one Markdown page per topic in `src/manual`, and shows it for
//! `lictor help PAGE`.
//!
//! On a terminal, a page is formatted ([`layout`]) and shown in the user's pager ([`pager`]). A
//! pipe gets the Markdown source.

use crate::error::CliError;
use crate::output::{Output, terminal};

mod layout;

mod pager;

/// Lists page names, each with the text of its file in `src/manual`.
macro_rules! pages {
    ($($name:literal)+) => { &[$(($name, include_str!(concat!("../../../manual/", $name, ".md")))),+] };
}

/// A page's name and its Markdown text, whose first line is its title.
type Page = (&'static str, &'static str);

/// The pages by group, in reading order. The first group is the path for a new operator.
const GROUPS: &[(&str, &[Page])] = &[
    (
        "Start",
        pages!["tutorial" "services" "resolvers" "production" "deploys" "kv" "monitoring" "recovery"],
    ),
    (
        "Guides",
        pages!["concepts" "checks" "applications" "integrations" "selection" "containers" "external-services" "kubernetes" "locks" "watches" "queries" "zones" "dnssec" "encrypted-dns" "page" "moving"],
    ),
    (
        "Operations",
        pages!["sizing" "clusters" "operations" "upgrades" "security" "acls" "audit" "encryption" "enrolment" "metrics" "log" "systemd" "troubleshooting"],
    ),
    (
        "Reference",
        pages!["configuration" "ignored-keys" "commands" "connection" "dns-names" "http-api" "limits" "differences" "clients"],
    ),
    ("Internals", pages!["architecture" "development" "benchmarks"]),
];

/// Other names that `lictor help` accepts, each with the name of its page. An alias must not be the
/// name of a page or a command, because it would hide that help.
const ALIASES: &[(&str, &str)] = &[
    ("api", "http-api"),
    ("backup", "operations"),
    ("config", "configuration"),
    ("dns", "dns-names"),
    ("docker", "containers"),
    ("drain", "deploys"),
    ("k8s", "kubernetes"),
    ("libraries", "clients"),
    ("maintenance", "deploys"),
    ("migration", "moving"),
    ("quorum", "recovery"),
    ("sessions", "locks"),
    ("ui", "page"),
    ("upgrade", "upgrades"),
];

fn all_pages() -> impl Iterator<Item = Page> {
    GROUPS.iter().flat_map(|(_, pages)| pages.iter().copied())
}

pub(crate) fn topics<'a>() -> impl Iterator<Item = &'a str> {
    all_pages().map(|(topic, _)| topic)
}

/// Returns the Markdown source of a page, given its name or an alias.
pub(crate) fn find_page(topic: &str) -> Option<&'static str> {
    let topic = ALIASES
        .iter()
        .find(|(alias, _)| alias.eq_ignore_ascii_case(topic))
        .map_or(topic, |(_, name)| *name);
    all_pages().find(|(name, _)| name.eq_ignore_ascii_case(topic)).map(|(_, page)| page)
}

/// Lists the pages with a heading in which each of `words` begins a word, if there are any.
pub(crate) fn suggest_pages(words: &str) -> Option<String> {
    let split = |text: &str| -> Vec<String> {
        text.split(|it: char| !it.is_alphanumeric())
            .filter(|it| !it.is_empty())
            .map(str::to_lowercase)
            .collect()
    };
    let wanted = Some(split(words)).filter(|it| !it.is_empty())?;
    let is_match = |heading: &&str| {
        wanted.iter().all(|word| split(heading).iter().any(|it| it.starts_with(word)))
    };
    let found = all_pages().filter_map(|(topic, page)| {
        let prose = page.split("```").step_by(2).flat_map(str::lines);
        let heading = prose.filter(|line| line.starts_with('#')).find(is_match)?;
        Some(format!("  lictor help {topic:17} {}\n", heading.trim_start_matches('#')))
    });
    let lines: String = found.collect();
    (!lines.is_empty()).then(|| format!("Manual pages with a matching heading:\n{lines}\n"))
}

pub(crate) fn show_page(page: &str, output: &mut Output) -> Result<(), CliError> {
    let page = page.trim_end();
    if !output.is_stdout_terminal() {
        return output.print_text(page);
    }
    let rendered = layout::render_markdown(page, terminal::width().unwrap_or(usize::MAX));
    pager::exec_pager(&rendered);
    output.print_text(&rendered)
}

/// Returns the title of a page, or an empty string if the page does not exist.
pub(crate) fn page_title(topic: &str) -> String {
    let first = find_page(topic).and_then(|page| page.lines().next()).unwrap_or_default();
    first.trim_start_matches("# ").to_owned()
}

/// Lists every page with its title, for the top-level help.
pub(crate) fn table_of_contents() -> String {
    let width = topics().map(str::len).max().unwrap_or_default();
    let groups = GROUPS.iter().map(|(group, pages)| {
        let lines =
            pages.iter().map(|(topic, _)| format!("\n    {topic:width$}  {}", page_title(topic)));
        format!("\n  {group}{}", lines.collect::<String>())
    });
    format!("Manual pages, shown by `lictor help PAGE`:{}", groups.collect::<String>())
}

#[cfg(test)]
mod tests;
