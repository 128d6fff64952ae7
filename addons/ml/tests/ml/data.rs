//! Public data sets from the packages of `scripts/python`, and the results that other implementations have for them.

use std::process::Command;

const CRATE: &str = env!("CARGO_MANIFEST_DIR");

/// Runs a Python program in the crate's directory `reference`, and returns what it prints.
pub(crate) fn python(program: &str) -> String {
    python_with(&[], program)
}

/// Like [`python`], with options of `scripts/python`.
pub(crate) fn python_with(options: &[&str], program: &str) -> String {
    let mut command = Command::new(format!("{CRATE}/../../scripts/python"));
    let output = command
        .args(options)
        .args(["-c", program])
        .current_dir(format!("{CRATE}/reference"))
        .output()
        .expect("Python starts");
    assert!(
        output.status.success(),
        "Python failed; run scripts/setup test\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("text")
}

/// Returns the cells of a CSV file in a package, with its header. The file may be compressed.
pub(crate) fn rows(path: &str) -> Vec<Vec<String>> {
    let text = python(&format!("import packaged; print(packaged.text({path:?}))"));
    text.lines().filter(|line| !line.is_empty()).map(|line| line.split(',').map(String::from).collect()).collect()
}

/// Returns what `reference/TOPIC.py` has written.
pub(crate) fn expected(topic: &str) -> serde_json::Value {
    let text = std::fs::read(format!("{CRATE}/tests/expected/{topic}.json")).expect("the expected results");
    serde_json::from_slice(&text).expect("JSON")
}
