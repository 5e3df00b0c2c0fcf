use lictor_base::model::name::ServiceName;
use tempfile::TempDir;

use super::*;

fn change(name: &str, revision: u64) -> KeptChange {
    let excerpt = Excerpt { revision: Revision(revision), ..Excerpt::default() };
    let key = ExcerptKey::Service(ServiceName::new(name).unwrap());
    KeptChange { key, known: Revision(0), excerpt: Some(excerpt) }
}

fn news(revision: u64) -> KeptNews {
    let servers = vec![([10, 0, 0, 1], 8300).into()];
    KeptNews {
        confirmed: Now(revision),
        changes: vec![change("web", revision)],
        servers,
        pages: Vec::new(),
    }
}

fn everything(revision: u64) -> KeptExcerpts {
    let KeptChange { key, excerpt, .. } = change("db", revision);
    let excerpts = vec![(key, excerpt.unwrap())];
    KeptExcerpts { confirmed: Now(revision), excerpts, ..KeptExcerpts::default() }
}

/// A folder with a file of revision 1, and the news of 2 and 3 behind it.
fn written() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("held");
    let (mut file, kept, log) = ExcerptFile::open(path.clone());
    assert_eq!((kept, log), (KeptExcerpts::default(), Vec::new()));
    assert!(file.is_outgrown(), "there is nothing that news could follow on");
    file.write(&Unwritten::Everything(everything(1))).unwrap();
    for revision in [2, 3] {
        assert!(!file.is_outgrown());
        file.write(&Unwritten::News(news(revision))).unwrap();
    }
    (folder, path)
}

#[test]
fn news_stand_behind_the_whole() {
    let (_folder, path) = written();
    let (mut file, kept, log) = ExcerptFile::open(path.clone());
    assert_eq!((kept, log), (everything(1), vec![news(2), news(3)]));
    file.write(&Unwritten::News(news(4))).unwrap();
    assert_eq!(ExcerptFile::open(path).2, [news(2), news(3), news(4)]);
}

#[test]
fn half_a_write_is_as_good_as_none() {
    let (_folder, path) = written();
    let log_path = path.with_extension("log");
    let whole = fs_err::read(&log_path).unwrap();
    let is_read = |bytes: &[u8]| {
        fs_err::write(&log_path, bytes).unwrap();
        ExcerptFile::open(path.clone()).2.len()
    };
    let counts: Vec<usize> = (0..=whole.len()).map(|end| is_read(&whole[..end])).collect();
    assert!(counts.is_sorted() && counts[whole.len() - 1] == 1 && counts[whole.len()] == 2);
    // What comes next stands behind what is whole.
    fs_err::write(&log_path, &whole[..whole.len() - 1]).unwrap();
    let (mut file, _, _) = ExcerptFile::open(path.clone());
    file.write(&Unwritten::News(news(4))).unwrap();
    assert_eq!(ExcerptFile::open(path).2, [news(2), news(4)]);
}

#[test]
fn the_log_of_an_earlier_file_is_not_read() {
    let (_folder, path) = written();
    let (mut file, _, _) = ExcerptFile::open(path.clone());
    file.write(&Unwritten::Everything(everything(5))).unwrap();
    let (_, kept, log) = ExcerptFile::open(path);
    assert_eq!((kept, log), (everything(5), Vec::new()));
}

#[test]
fn what_is_written_grows_with_what_changes() {
    let (_folder, path) = written();
    let (mut file, _, _) = ExcerptFile::open(path);
    let large = KeptNews { changes: vec![change("web", 1); 10_000], ..KeptNews::default() };
    let mut writes = 0;
    while !file.is_outgrown() {
        file.write(&Unwritten::News(large.clone())).unwrap();
        writes += 1;
    }
    assert_eq!(writes, 1, "the log is longer than the file now");
    let excerpts = large.changes.into_iter().map(|change| (change.key, change.excerpt.unwrap()));
    let excerpts = excerpts.collect::<Vec<_>>();
    file.write(&Unwritten::Everything(KeptExcerpts { excerpts, ..KeptExcerpts::default() }))
        .unwrap();
    for revision in 0..100 {
        assert!(!file.is_outgrown());
        file.write(&Unwritten::News(news(revision))).unwrap();
    }
}

#[test]
fn after_a_fault_everything_is_written() {
    let (folder, path) = written();
    let (mut file, _, _) = ExcerptFile::open(path.clone());
    file.write(&Unwritten::Everything(everything(6))).unwrap();
    // Nothing can take the place of a folder.
    fs_err::remove_file(path.with_extension("log")).unwrap();
    fs_err::create_dir(path.with_extension("log")).unwrap();
    file.write(&Unwritten::News(news(7))).unwrap_err();
    assert!(file.is_outgrown());
    fs_err::remove_dir(path.with_extension("log")).unwrap();
    file.write(&Unwritten::Everything(everything(7))).unwrap();
    file.write(&Unwritten::News(news(8))).unwrap();
    assert_eq!(ExcerptFile::open(path).2, [news(8)]);
    drop(folder);
}
