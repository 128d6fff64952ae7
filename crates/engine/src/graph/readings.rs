//! How a view reads the stored rows of its tables, such as the value of an enum's member. A row must leave a view as it has come.

use millpond_connector::error::Result;
use xxhash_rust::xxh3::xxh3_64;

use super::Graph;
use super::fingerprint::{Fingerprint, READINGS, VIEW_PART};
use super::parts::GraphParts;

pub(crate) struct Reading {
    view: String,
    what: String,
    /// The hashes of that and of its value.
    name: String,
    value: String,
}

fn part_of(view: &str) -> String {
    format!("{view}{VIEW_PART}{READINGS}")
}

/// Methods of `Graph` for extensions.
#[easy_ext::ext(GraphReadings)]
impl Graph<'_> {
    /// Notes that a view reads something in a row as this value.
    pub fn reads_as(&self, view: &str, what: String, value: &str) {
        let [name, value] = [&*what, value].map(|text| format!("{:016x}", xxh3_64(text.as_bytes())));
        self.with_parts(|parts| {
            *parts.fingerprint.0.entry(part_of(view)).or_insert_with(|| READINGS.into()) += &format!(" {name}={value}");
            parts.readings.push(Reading { view: view.into(), what, name, value });
        });
    }
}

impl GraphParts {
    /// Finds what a view reads as another value than before. What is new or gone changes no stored row.
    pub(crate) fn compare_readings(&self, earlier: &Fingerprint) -> Result<()> {
        for Reading { view, what, name, value } in &self.readings {
            let known = earlier.0.get(&part_of(view)).and_then(|all| all.split_once(&format!(" {name}=")));
            if known.is_some_and(|(_, rest)| !rest.starts_with(value)) {
                let problem = format!(
                    "{what} has changed, so a stored row could leave the view `{view}` with another value than it came with"
                );
                self.refuse_change(&problem, "Give the view a new name")?;
            }
        }
        Ok(())
    }
}
