//! Tests the alignment of table columns.

use expect_test::{Expect, expect};

use crate::output::table::{render_rows, row};

#[test]
fn columns_fit_widest_cell_without_trailing_spaces() {
    check(
        &[&["Node", "ID", "DC"], &["a-long-name", "1", "dc1"], &["b", "22", ""]],
        &expect![[r"
            Node         ID  DC
            a-long-name  1   dc1
            b            22"]],
    );
}

#[test]
fn rows_may_differ_in_length() {
    check(&[&["a"], &["bb", "c"], &[]], &expect!["a\nbb  c\n"]);
}

#[test]
fn width_counts_chars_not_bytes() {
    check(&[&["ééé", "x"], &["abcd", "y"]], &expect!["ééé   x\nabcd  y"]);
}

#[test]
fn empty_table_renders_empty_string() {
    check(&[], &expect![""]);
}

fn check(rows: &[&[&str]], expected: &Expect) {
    expected.assert_eq(&render_rows(&rows.iter().map(|cells| row(cells)).collect::<Vec<_>>()));
}
