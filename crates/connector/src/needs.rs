//! What a program needs from its servers, such as topics and rights.

use std::fmt;

/// One thing that a source or sink needs.
///
/// ```
/// use millpond_connector::{Need, Needs};
///
/// let needs = Needs::from_iter([Need::new("the table totals", "psql -f totals.sql", Some(false))]);
/// assert_eq!((needs.all().len(), needs.missing().len()), (1, 1));
/// assert_eq!(needs.to_string(), "# MISSING: the table totals\npsql -f totals.sql\n");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Need {
    /// What is needed, such as `Read on topic orders`.
    pub what: String,
    /// The shell command with which an administrator provides it.
    pub command: String,
    /// `None` if the server does not tell.
    pub is_met: Option<bool>,
}

impl Need {
    /// Creates a need from its fields.
    pub fn new(what: impl Into<String>, command: impl Into<String>, is_met: Option<bool>) -> Self {
        Need { what: what.into(), command: command.into(), is_met }
    }
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let status = self.is_met.map_or("not checked", |is_met| if is_met { "ok" } else { "MISSING" });
        write!(f, "# {status}: {}\n{}", crate::printable::line(&self.what), self.command)
    }
}

/// The needs of a program, each once. `Display` prints them as a shell script.
#[derive(Clone, Debug, Default)]
pub struct Needs(Vec<Need>);

impl Needs {
    /// Returns all needs, in the order of sources and sinks.
    pub fn all(&self) -> &[Need] {
        &self.0
    }

    /// Returns the needs that are known not to be met.
    pub fn missing(&self) -> Vec<&Need> {
        self.0.iter().filter(|need| need.is_met == Some(false)).collect()
    }
}

impl FromIterator<Need> for Needs {
    fn from_iter<I: IntoIterator<Item = Need>>(needs: I) -> Self {
        let mut seen = std::collections::HashSet::new();
        Needs(needs.into_iter().filter(|need| seen.insert((need.command.clone(), need.is_met))).collect())
    }
}

impl fmt::Display for Needs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|need| writeln!(f, "{need}"))
    }
}
