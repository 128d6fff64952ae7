//! Checks numbered cases such as `H16` and `ET7`: every case cited in comments, documents and tests has an entry in one of the pages
//! `docs/cases*.md`, and the tests named there exist.

use std::collections::{BTreeMap, BTreeSet};

use super::{Document, code, documents, sources};

/// First letters of case numbers.
const FAMILIES: &str = "ABCDEFGHIJKLMNPQRT";
/// Hard cases of event time.
const EVENT_TIME: &str = "ET";
/// Hard cases of a cluster.
const CLUSTER: &str = "CL";
/// Hard cases of machine learning and graphs.
const LEARNING: &str = "ML";
/// Types that look like case numbers.
const TYPES: [&str; 6] = ["F32", "F64", "I8", "I16", "I32", "I64"];

/// Returns whether a word has the form of a case number: `H16`, `Q7b`.
fn is_case(word: &str) -> bool {
    let letters = if has_long_name(word) { 2 } else { 1 };
    let Some((family, number)) = word.split_at_checked(letters) else { return false };
    let digits = number.strip_suffix(|c: char| c.is_ascii_lowercase()).unwrap_or(number);
    (has_long_name(family) || FAMILIES.contains(family))
        && (1..=2).contains(&digits.len())
        && digits.bytes().all(|digit| digit.is_ascii_digit())
        && !TYPES.contains(&word)
}

fn is_hard_case(number: &str) -> bool {
    number.starts_with('H') || has_long_name(number)
}

/// Whether it is one of the families with two letters, whose entries name all their tests.
fn has_long_name(number: &str) -> bool {
    [EVENT_TIME, CLUSTER, LEARNING].iter().any(|family| number.starts_with(family))
}

/// Returns the cases that a text cites. `H5` and `ET5` count anywhere, other families only as in "case I1", "cases D5, E7" and
/// "(T12)".
fn cited(text: &str) -> BTreeSet<String> {
    let mut cases = BTreeSet::new();
    let mut in_list = false;
    for word in text.split_whitespace() {
        let bare = word.trim_matches(|c: char| c.is_ascii_punctuation() && c != '`');
        let in_parentheses = word.starts_with('(') && word.ends_with(|c: char| c.is_ascii_punctuation());
        if is_case(bare) && (is_hard_case(bare) || in_list || in_parentheses) {
            cases.insert(bare.to_owned());
            in_list = true;
        } else {
            in_list = matches!(bare, "case" | "cases") || (in_list && bare == "and");
        }
    }
    cases
}

/// Returns the comments of a source file without their slashes.
fn comments(source: &str) -> String {
    let comments = source.lines().filter_map(|line| line.split_once("//"));
    comments.map(|(_, comment)| comment.trim_start_matches(['/', '!'])).collect::<Vec<_>>().join("\n")
}

/// Returns the names of all test functions.
fn tests(sources: &[String]) -> BTreeSet<&str> {
    let functions = sources.iter().flat_map(|source| source.split("#[test]\n").skip(1));
    functions.filter_map(|function| function.split_once("fn ")?.1.split('(').next()).collect()
}

/// Returns the cases at the beginning of a test's name: `H20` and `N10` for `h20_n10_...`.
fn cases_of_test(name: &str) -> impl Iterator<Item = String> {
    let parts = name.split('_').map(|part| {
        let (letters, number) = part.split_at(part.find(|c: char| c.is_ascii_digit()).unwrap_or(part.len()));
        letters.to_uppercase() + number
    });
    parts.take_while(|part| is_case(part))
}

fn is_case_page(document: &Document) -> bool {
    ["cases.md", "cases-operators.md", "cases-event-time.md", "cases-cluster.md", "cases-ml.md"]
        .iter()
        .any(|name| document.path.ends_with(name))
}

/// Returns the text of each entry by case number.
fn entries() -> BTreeMap<String, String> {
    let mut entries = BTreeMap::<String, String>::new();
    for document in documents().iter().filter(|document| is_case_page(document)) {
        let mut current: Option<&str> = None;
        for line in document.text.lines() {
            let start = line.strip_prefix("### ").or_else(|| line.strip_prefix("- **"));
            let number = start.and_then(|start| start.split([':', '*']).next()).filter(|number| is_case(number));
            if let Some(number) = number {
                assert!(!entries.contains_key(number), "{number} has two entries");
            }
            current = if line.starts_with("## ") { None } else { number.or(current) };
            if let Some(current) = current {
                entries.entry(current.to_owned()).or_default().push_str(&format!("{line}\n"));
            }
        }
    }
    assert!(entries.len() > 100, "only {} entries were found", entries.len());
    entries
}

/// Returns the tests that an entry names.
fn named(entry: &str) -> Vec<&str> {
    entry.split_once("Tests:").map(|(_, names)| code(names)).unwrap_or_default()
}

/// Returns all cases cited in comments, test names and other documents.
fn all_cited(sources: &[String]) -> BTreeSet<String> {
    let mut all: BTreeSet<String> = sources.iter().flat_map(|source| cited(&comments(source))).collect();
    all.extend(tests(sources).into_iter().flat_map(cases_of_test));
    let documents = documents();
    all.extend(documents.iter().filter(|document| !is_case_page(document)).flat_map(|document| cited(&document.text)));
    all
}

#[test]
fn cited_cases_have_an_entry() {
    let (sources, entries) = (sources(), entries());
    let missing: Vec<String> = all_cited(&sources).into_iter().filter(|number| !entries.contains_key(number)).collect();
    assert!(missing.is_empty(), "cited, but without an entry in docs/cases*.md: {missing:?}");
}

#[test]
fn tests_in_case_entries_exist() {
    let (sources, entries) = (sources(), entries());
    let tests = tests(&sources);
    for (number, entry) in &entries {
        for name in named(entry) {
            assert!(tests.contains(name), "{number}: there is no test `{name}`");
        }
    }
}

/// The failure matrix has the same check for `H1` to `H28`.
#[test]
fn entries_of_event_time_and_clusters_name_all_their_tests() {
    let (sources, entries) = (sources(), entries());
    for test in tests(&sources) {
        for number in cases_of_test(test).filter(|number| has_long_name(number)) {
            assert!(
                entries.get(&number).is_some_and(|entry| named(entry).contains(&test)),
                "{number} does not name `{test}`"
            );
        }
    }
}

#[test]
fn case_entries_are_cited_or_tested() {
    let (sources, entries) = (sources(), entries());
    let cited = all_cited(&sources);
    for (number, entry) in &entries {
        // Entries of hard cases are always kept.
        let is_used = is_hard_case(number) || cited.contains(number) || !named(entry).is_empty();
        assert!(is_used, "{number} has an entry, but nothing cites it and it names no test");
    }
}

#[test]
fn types_and_versions_are_not_taken_for_cases() {
    let numbers = |text| cited(text).into_iter().collect::<Vec<_>>();
    assert_eq!(numbers("as in H5, and so has another (H4)."), ["H4", "H5"]);
    assert_eq!(numbers("what does not fit (cases D5, E7 and T12)"), ["D5", "E7", "T12"]);
    assert_eq!(numbers("schemas (T12), section B"), ["T12"]);
    assert!(numbers("`F64`, V1 of the protocol, U8 (L1 cache), a case of I64, A1 to B1").is_empty());
    assert_eq!(cases_of_test("h20_n10_a_full_disk").collect::<Vec<_>>(), ["H20", "N10"]);
    assert_eq!(numbers("see ET7, RET7 and ETA"), ["ET7"]);
    assert_eq!(cases_of_test("et7_after_any_crash").collect::<Vec<_>>(), ["ET7"]);
    assert_eq!(cases_of_test("q7b_a_range").collect::<Vec<_>>(), ["Q7b"]);
    assert_eq!(cases_of_test("i64_is_a_type").count() + cases_of_test("a_b1").count(), 0);
}
