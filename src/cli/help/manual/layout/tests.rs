//! Tests the rendering of Markdown for a terminal.

use expect_test::{Expect, expect};

use crate::help::manual::layout::render_markdown;
use crate::help::manual::{all_pages, topics};

fn check(page: &str, expected: &Expect) {
    expected.assert_eq(&render_markdown(page, 60));
}

#[test]
fn renders_headings_paragraphs_lists_and_code() {
    check(
        "# A page\n\nWords that are in\ntwo lines, with **strong** ones, a [list](log.md) and [a file](../x.rs).\n\n\
         ## Part\n\n- one\n- two, which is longer than the sixty columns\n  of this terminal\n\n1. first\n2. second\n\n```sh\necho  a\n\necho b\n```\n\n    as is\n",
        &expect![[r#"
            A page
            ======

            Words that are in two lines, with strong ones, a list
            (`lictor help log`) and a file.

            Part
            ----

            - one
            - two, which is longer than the sixty columns of this
              terminal

            1. first
            2. second

                echo  a

                echo b

                as is"#]],
    );
}

#[test]
fn tables_are_aligned_and_fit() {
    check(
        "| what | at most | why |\n|---|---|---|\n| a `x\\|y` | 5 | words that need more than one line of their column here |\n\
         | bb | 10 | short |\n",
        &expect![[r#"
            what     at most  why
            -------  -------  ------------------------------------------
            a `x|y`  5        words that need more than one line of
                              their column here
            bb       10       short"#]],
    );
}

#[test]
fn brackets_outside_links_are_preserved() {
    check(
        "`[tag.]NAME.service[.DC]` and [one](log.md)\n",
        &expect!["`[tag.]NAME.service[.DC]` and one (`lictor help log`)"],
    );
}

#[test]
fn every_page_fits_terminal_width() {
    assert!(2 < topics().count());
    for (topic, page) in all_pages() {
        let mut is_code = false;
        let code = page.lines().filter(|line| {
            let is_fence = line.starts_with("```");
            is_code ^= is_fence;
            is_code || line.starts_with("    ")
        });
        let code: Vec<&str> = code.map(str::trim).collect();
        for line in render_markdown(page, 100).lines() {
            let fits = line.chars().count() <= 100 || code.contains(&line.trim());
            assert!(fits, "{topic}: {line}");
        }
    }
}
