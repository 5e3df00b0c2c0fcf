//! Finds the configuration files that the command line names more than once.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// The files and directories on the command line.
pub(crate) struct NamedPaths<R> {
    /// Returns the canonical form of a path, which costs a system call for each component.
    resolve: R,
    count: usize,
    /// The last position of each canonical path. The first position follows no other, and is omitted.
    last_positions: HashMap<PathBuf, usize>,
}

impl<R: Fn(&Path) -> Option<PathBuf>> NamedPaths<R> {
    pub(crate) fn new(paths: &[PathBuf], resolve: R) -> Self {
        let later = paths.iter().enumerate().skip(1);
        let last_positions = later.filter_map(|(at, path)| Some((resolve(path)?, at))).collect();
        Self { resolve, count: paths.len(), last_positions }
    }

    /// Returns whether a path after `position` names `file` or its directory.
    pub(crate) fn is_named_after(&self, file: &Path, position: usize) -> bool {
        let is_later = |name: &Path| {
            let last = (self.resolve)(name).and_then(|name| self.last_positions.get(&name));
            last.is_some_and(|last| *last > position)
        };
        position + 1 < self.count && (is_later(file) || is_later(&file.with_file_name(".")))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn each_path_is_resolved_at_most_three_times() {
        let paths: Vec<PathBuf> = (0..300).map(|it| format!("{}.json", it % 299).into()).collect();
        let calls = Cell::new(0);
        let named = NamedPaths::new(&paths, |path| {
            calls.update(|count| count + 1);
            Some(path.to_owned())
        });
        let repeated: Vec<_> =
            (0..300).filter(|at| named.is_named_after(&paths[*at], *at)).collect();
        assert_eq!(repeated, [0]);
        assert!(calls.get() <= 3 * paths.len(), "{} calls", calls.get());
    }
}
