//! What a listing enters, and what it says about the rest.

use super::site::{Site, ZERO_MS};
use super::*;
use millpond_connector::files::MemoryFiles;

const PATHS: [&str; 6] = [".new/a", "_millpond/cursor", "day/_SUCCESS", "day/_temporary/a", "_day=1/a", "day/a"];

#[test]
fn wildcards_skip_hidden_and_staging_names_unless_the_pattern_spells_them() {
    let visible = "_day=1/a day/a";
    for (pattern, read) in
        [("*", visible), ("**/*", visible), ("**", visible), (".n*/*", ".new/a"), ("*/_SUCCESS", "day/_SUCCESS")]
    {
        let mut site = Site::glob(pattern);
        site.sh(&format!("for path in {}; do mkdir -p ${{path%/*}}; echo $path > $path; done", PATHS.join(" ")));
        assert_eq!(site.tick(), read, "{pattern}");
    }
}

#[test]
fn a_store_skips_hidden_and_staging_names_too() {
    let store = MemoryFiles::new();
    for (second, path) in (1..).zip(PATHS.iter().chain(&["day/b._COPYING_"])) {
        store.put(*path, *path, second);
    }
    let mut site = Site::before_first_batch(move |_| FileSource::store(store.clone()));
    assert_eq!(site.tick(), "_day=1/a day/a");
    site.assert_shows(".new/a", "hidden");
}

#[test]
fn a_name_that_an_underscore_hides_is_counted_unless_a_writer_of_tables_has_made_it() {
    let mut site = Site::glob("*");
    site.sh("for name in _1.txt _SUCCESS _committed_71 _metadata .upload; do echo a > $name; done");
    assert_eq!((site.settle(), site.source.passed_over().count), (String::new(), 1));
    site.assert_shows("_1.txt", "begins with `_`");
    site.assert_never_warned();
}

#[test]
fn subdirectories_are_read_if_they_are_named_like_partitions() {
    let paths = "a day=1/a day=1/hour=2/a day=1/_committed_1 day=1/done/a done/day=1/a .day=1/a";
    for mut site in [Site::directory(), Site::glob("day*")] {
        site.sh(&format!("for path in {paths}; do mkdir -p $(dirname $path); echo $path > $path; done"));
        assert_eq!(site.tick().trim_start_matches("a "), "day=1/a day=1/hour=2/a");
    }
}

#[test]
fn a_bad_entry_is_reported_once_and_the_others_are_read() {
    let mut site = Site::glob("**/*");
    site.sh("ln -s loop loop; ln -s . up; ln -s nowhere dangling; mkfifo pipe; echo a > a");
    assert_eq!((site.settle(), site.source.passed_over().count), ("a".into(), 1));
    site.assert_said("loop is not read");
    site.assert_shows("pipe", "not a regular file");
}

#[test]
fn a_directory_that_vanishes_during_a_listing_is_no_error() {
    let mut site = Site::new(|root| {
        let days = [root.join("1"), root.join("2")];
        let tidy = move |path: &Path| {
            days.iter().filter(|day| !path.starts_with(day)).all(|day| fs::remove_dir_all(day).is_ok())
        };
        FileSource::glob(format!("{}/**/*.txt", root.display())).filter(tidy)
    });
    site.sh("mkdir 1 2; echo a > 1/a.txt; echo a > 2/a.txt");
    assert_eq!((site.tick(), site.source.passed_over().count), ("a".into(), 0));
}

#[test]
fn a_source_that_finds_nothing_says_why() {
    let mut misspelt = Site::glob("inn/*.txt");
    misspelt.settle();
    misspelt.assert_said("inn is not read: it does not exist");
    let mut nested = Site::before_first_batch(|root| FileSource::directory(root));
    nested.sh("mkdir day; echo a > day/a");
    nested.settle();
    nested.assert_said("day is not read: it is a subdirectory");
    nested.assert_shows("day", "subdirectory");
}

#[test]
fn a_file_from_the_future_is_named_while_it_waits_or_read_if_asked() {
    let mut site = Site::directory();
    site.sh(&format!("echo a > a; touch -d @{} a", ZERO_MS / 1000 + 7200));
    assert_eq!(site.settle(), "");
    site.assert_said("a is not read: it waits for its mtime");
    site.make = Box::new(|root| FileSource::directory(root).future_files(true));
    site.restart();
    assert_eq!(site.tick(), "a");
}

#[test]
fn a_file_that_a_filter_excludes_for_a_while_is_not_read_again() {
    let mut site = Site::directory();
    for (line, accepts, read) in [("1\n", true, "1"), ("2\n", false, ""), ("3\n", true, "2 3")] {
        site.append("a", line);
        site.make = Box::new(move |root| FileSource::directory(root).filter(move |_| accepts));
        site.restart();
        assert_eq!(site.settle() + &site.after(3600).unwrap(), read);
    }
}
