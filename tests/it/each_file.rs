//! Generates one test per data file, so that each file fails independently, is named in the
//! failure, and can be run on its own.

/// Defines a test for each listed file in `$dir`, which calls `$check` with the file's path. A
/// further test checks that the list matches the directory. The tests of the files after `; slow:`
/// run only with `--include-ignored`.
macro_rules! each_file {
    ($dir:literal, $extension:literal, $check:expr, $($name:ident)+ $(; slow: $($slow:ident)+)?) => {
        fn dir() -> std::path::PathBuf {
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join($dir)
        }

        $(
            #[test]
            fn $name() {
                $check(&dir().join(concat!(stringify!($name), ".", $extension)));
            }
        )+

        $($(
            #[test]
            #[ignore = "slow"]
            fn $slow() {
                $check(&dir().join(concat!(stringify!($slow), ".", $extension)));
            }
        )+)?

        #[test]
        fn every_file_has_a_test() {
            let paths = fs_err::read_dir(dir()).unwrap().map(|entry| entry.unwrap().path());
            let files = paths.filter(|path| path.extension().is_some_and(|end| end == $extension));
            let mut found: Vec<_> =
                files.map(|path| path.file_stem().unwrap().to_string_lossy().into_owned()).collect();
            found.sort();
            let mut listed = [$(stringify!($name),)+ $($(stringify!($slow),)+)?];
            listed.sort_unstable();
            assert_eq!(found, listed, "the files differ from the list in {}", file!());
        }
    };
}
