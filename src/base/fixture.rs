//! Selects between the short and the long variant of a test.

/// Returns `long` if the environment variable `LICTOR_LONG_TESTS` is set and non-empty, as in CI,
/// and `short` otherwise.
///
/// The short variant must still be able to fail for the bug that the test guards against.
#[must_use]
pub fn scaled<T>(short: T, long: T) -> T {
    let is_long = std::env::var_os("LICTOR_LONG_TESTS").is_some_and(|value| !value.is_empty());
    if is_long { long } else { short }
}
