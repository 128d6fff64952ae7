//! Checks numbered cases such as `H16` and `F12`: each hard case has an entry in `tests/CASES.md`, and each case has a test with its number.

use std::collections::BTreeSet;

use super::{documents, root, sources};

/// First letters of case numbers.
const FAMILIES: &str = "ABCDEFGHIJKLMNPQRT";
/// Hard cases of event time.
const EVENT_TIME: &str = "ET";
/// Hard cases of a cluster.
const CLUSTER: &str = "CL";
/// Hard cases of machine learning and graphs.
const LEARNING: &str = "ML";
/// Hard cases of results, which are not computed again.
const RESULTS: &str = "NC";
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

/// Whether it is one of the families with two letters.
fn has_long_name(number: &str) -> bool {
    [EVENT_TIME, CLUSTER, LEARNING, RESULTS].iter().any(|family| number.starts_with(family))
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

#[test]
fn hard_cases_have_an_entry_and_cited_cases_have_a_test() {
    let sources = sources();
    let mut tested: BTreeSet<String> = tests(&sources).into_iter().flat_map(cases_of_test).collect();
    // A doc test has no name, so the line that introduces it has the number.
    let before_doc_tests = sources.iter().flat_map(|source| source.rsplit("\n///\n/// ```compile_fail").skip(1));
    tested.extend(before_doc_tests.filter_map(|text| text.lines().last()).flat_map(cited));
    let page = std::fs::read_to_string(root().join("tests/CASES.md")).expect("the page");
    let entries: BTreeSet<&str> =
        page.lines().filter_map(|line| line.strip_prefix("- **")?.split('*').next()).collect();
    assert_eq!(entries, tested.iter().map(String::as_str).filter(|number| is_hard_case(number)).collect());

    let texts = sources.iter().map(|source| comments(source)).chain(documents().into_iter().map(|page| page.text));
    let untested: Vec<String> = texts.flat_map(|text| cited(&text)).filter(|case| !tested.contains(case)).collect();
    assert!(untested.is_empty(), "cited, but no test begins with their number: {untested:?}");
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
