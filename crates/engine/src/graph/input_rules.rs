//! Tells a language binding which parser its directory has.

use millpond_connector::Result;

use super::Graph;

pub(crate) type OnInputRules = Box<dyn Fn(u8, bool) -> Result<()> + Send + Sync>;

/// Methods of `Graph` for extensions.
#[easy_ext::ext(GraphInputRules)]
impl Graph<'_> {
    /// Returns what the context inherits from earlier releases. It is known once batches are computed.
    pub fn inherited(&self) -> std::sync::Arc<millpond_connector::Inherited> {
        self.with_parts(|parts| parts.shared_by_sinks.get())
    }

    /// Calls `settle` before the first batch of each start, with the number of the parser that has made the keys of the directory.
    pub fn on_input_rules(&self, settle: OnInputRules) {
        self.with_parts(|parts| parts.on_input_rules = Some(settle));
    }
}
