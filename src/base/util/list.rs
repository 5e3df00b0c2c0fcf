//! Formats a list of unknown length for a message.

/// Joins the first `listed_max` items with commas, and counts the others.
pub fn abbreviate_list<T: ToString>(
    items: impl IntoIterator<Item = T>,
    listed_max: usize,
) -> String {
    let mut items = items.into_iter().fuse();
    let listed: Vec<_> = items.by_ref().take(listed_max).map(|it| it.to_string()).collect();
    match items.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}
