//! The table of doubts, its page in the book, and its tests agree. `MILLPOND_WRITE_PAGES=1` writes the page.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use millpond::Doubt;
use millpond_connector::doubt::{Row, Treatment};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const HEAD: &str = "| doubt | without the edition | edition 2 | remedy |\n|---|---|---|---|\n";

fn line(doubt: &Doubt) -> String {
    let Row { name, meaning, treatment, rust, python } = doubt.row();
    let treatment = match treatment {
        Treatment::SafeDefault(default) => default,
        Treatment::RefusesStart | Treatment::NeedsOutlet => "refuses",
        Treatment::FailsRecord => "fails",
        Treatment::Stops => "stops",
        Treatment::Shown => "shows",
    };
    let remedy = match (*rust, *python) {
        ("", only) | (only, "") => only.to_owned(),
        _ if rust == python => (*rust).to_owned(),
        _ => format!("{rust} Python: {python}"),
    };
    format!("| `{name}` | {} |\n", [meaning, treatment, &remedy].map(|cell| cell.replace('|', "\\|")).join(" | "))
}

#[test]
fn the_book_ends_with_the_table() {
    let path = Path::new(ROOT).join("docs/doubts.md");
    let page = fs::read_to_string(&path).unwrap();
    let mut wanted = page.split(HEAD).next().unwrap().to_owned() + HEAD;
    for (subject, doubts) in Doubt::by_subject() {
        wanted += &format!("| **{subject}** | | | |\n");
        wanted.extend(doubts.iter().map(line));
    }
    if std::env::var_os("MILLPOND_WRITE_PAGES").is_some() {
        fs::write(path, &wanted).unwrap();
    }
    assert!(page == wanted, "docs/doubts.md was out of date. With MILLPOND_WRITE_PAGES=1, this test writes it");
}

#[test]
fn each_doubt_has_its_own_name_a_constant_of_that_name_and_a_test() {
    let found = |pattern: &str, paths: &[&str]| {
        let options = ["-rhoP", "--include=*.rs", "--include=*.py", "--exclude-dir=target", pattern];
        let lines = Command::new("grep").args(options).args(paths).current_dir(ROOT).output().unwrap().stdout;
        BTreeSet::from_iter(String::from_utf8(lines).unwrap().lines().map(str::to_lowercase))
    };
    let names = BTreeSet::from_iter(Doubt::all().map(|doubt| doubt.name().to_owned()));
    assert_eq!(names.len(), Doubt::all().count());
    assert_eq!(found(r#"(?i)^ +\K(\w+)(?= "\1":)"#, &["crates/values/src/doubt/table"]), names);
    // Some tests are in the programs that have their servers or fixtures.
    let tests =
        &found(r"^fn \K\w+(?=\(\))", &["tests/doubts"]) | &found(r"(fn doubt_|def test_)\K\w+", &["crates", "tests"]);
    assert_eq!(&names - &tests, BTreeSet::new());
}
