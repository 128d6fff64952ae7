//! Computes the expected output of each operator from the records of each batch, with plain collections.

use std::collections::{BTreeMap, BTreeSet};

use super::pipeline::WINDOW_SLIDES;

/// The state of an operator.
#[derive(Clone, Debug)]
pub(super) enum Model {
    /// Number of occurrences of each word.
    Counts(BTreeMap<String, u64>),
    /// The words of the last batches, by batch.
    Window { slide_ms: u64, panes: BTreeMap<u64, Vec<String>> },
    /// The last batch of each word, and the numbers of occurrences that its state may have. A timeout waits for the input, so it can
    /// come later than its deadline. 0 stands for a state that has timed out.
    Timeout { after_ms: u64, words: BTreeMap<String, (u64, BTreeSet<u64>)> },
}

impl Model {
    /// Creates the model of an operator without any state yet.
    pub(super) fn new(kind: &str, slide_ms: u64, timeout_ms: u64) -> Self {
        match kind {
            "window" => Model::Window { slide_ms, panes: BTreeMap::new() },
            "timeout" => Model::Timeout { after_ms: timeout_ms, words: BTreeMap::new() },
            _ => Model::Counts(BTreeMap::new()),
        }
    }

    /// Returns whether a word must still time out, although its deadline was before `at_ms`.
    pub(super) fn is_overdue(&self, at_ms: u64) -> bool {
        let Model::Timeout { after_ms, words } = self else { return false };
        words.values().any(|(last, counts)| last + after_ms < at_ms && !counts.contains(&0))
    }

    /// Returns the output of a batch, sorted. `found` is what its sink has committed, if that shows which timeouts it had.
    pub(super) fn batch(&mut self, at_ms: u64, words: &[&str], found: Option<&[String]>) -> Vec<String> {
        let mut out: Vec<String> = match self {
            Model::Counts(counts) => {
                words.iter().for_each(|word| *counts.entry((*word).to_owned()).or_default() += 1);
                counts
                    .iter()
                    .filter(|(word, _)| words.contains(&&***word))
                    .map(|(word, n)| format!("{word} {n}"))
                    .collect()
            }
            Model::Window { slide_ms, panes } => {
                panes.insert(at_ms, words.iter().map(|word| (*word).to_owned()).collect());
                panes.retain(|pane, _| pane + WINDOW_SLIDES * *slide_ms > at_ms);
                let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
                panes.values().flatten().for_each(|word| *sums.entry(word).or_default() += 1);
                sums.into_iter().map(|(word, n)| format!("{word} {n}")).collect()
            }
            Model::Timeout { after_ms, words: known } => {
                for word in words {
                    let (last, counts) = known.entry((*word).to_owned()).or_insert((0, [0].into()));
                    (*last, *counts) = (at_ms, counts.iter().map(|n| n + 1).collect());
                }
                let mut out = Vec::new();
                for (word, (_, counts)) in known.iter_mut().filter(|(_, (last, _))| last + *after_ms < at_ms) {
                    let Some(found) = found else {
                        counts.insert(0);
                        continue;
                    };
                    let mut lines = counts.range(1..).map(|n| format!("{word} {n}"));
                    if let Some(line) = lines.find(|line| found.contains(line)) {
                        out.push(line);
                        *counts = [0].into();
                    }
                }
                out
            }
        };
        out.sort_unstable();
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(mut model: Model, batches: &[&[&str]]) -> Vec<String> {
        let batches = batches.iter().enumerate();
        let offered = ["a 1", "b 1", "b 2"].map(String::from);
        batches.map(|(number, words)| model.batch(number as u64 + 1, words, Some(&offered)).join(",")).collect()
    }

    #[test]
    fn the_models_put_out_what_the_guide_says() {
        let letters: [&[&str]; 8] = [&["a", "b"], &["b"], &[], &[], &[], &["a"], &[], &[]];
        assert_eq!(run(Model::new("counts", 1, 3), &letters), ["a 1,b 1", "b 2", "", "", "", "a 2", "", ""]);
        assert_eq!(run(Model::new("timeout", 1, 3), &letters), ["", "", "", "", "a 1", "b 2", "", ""]);
        let window = ["a 1,b 1", "a 1,b 2", "a 1,b 2", "b 1", "", "a 1", "a 1", "a 1"];
        assert_eq!(run(Model::new("window", 1, 3), &letters), window);
    }

    #[test]
    fn a_timeout_may_wait_but_stays_due() {
        let mut model = Model::new("timeout", 1, 3);
        for (at_ms, words) in [(1, &["a"][..]), (9, &[]), (10, &["a"]), (19, &[])] {
            assert_eq!(model.batch(at_ms, words, Some(&[])), [""; 0]);
        }
        assert!(model.is_overdue(14) && !model.is_overdue(13));
        assert_eq!(model.batch(20, &[], Some(&["a 1".into(), "a 2".into()])), ["a 2"]);
        assert!(!model.is_overdue(21));
    }
}
