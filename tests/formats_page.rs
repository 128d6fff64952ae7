//! Compares encoded bytes with the examples in crates/engine/FORMAT.md. The unit tests of several crates include this file by
//! path.

/// Checks `written` against an example with bytes in hex and a comment after `#` on each line. The page must contain
/// the same example.
pub(crate) fn check(what: &str, written: &[u8], example: &str) {
    let page = include_str!("../crates/engine/FORMAT.md");
    assert!(page.contains(example), "crates/engine/FORMAT.md contains a different example of {what}");
    let hex = |line: &str| line.split('#').next().unwrap_or_default().replace(' ', "");
    let expected: String = example.lines().map(hex).collect();
    let written: String = written.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(written, expected, "{what}");
}
