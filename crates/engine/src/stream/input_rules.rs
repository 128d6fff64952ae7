//! Tells a language binding by which rules its directory parses input.

use millpond_connector::Result;

use super::Graph;

pub(crate) type OnInputRules = Box<dyn Fn(u8, bool) -> Result<()> + Send + Sync>;

impl Graph<'_> {
    /// Returns what the context inherits from earlier releases. It is known once batches are computed.
    #[doc(hidden)]
    pub fn inherited(&self) -> std::sync::Arc<millpond_connector::Inherited> {
        self.with_parts(|parts| parts.shared_by_sinks.get())
    }

    /// Makes checkpoints record the rules by which the directory's keys were made of its input. Before the first batch of each start,
    /// `settle` gets their number, and whether it is certain that no other rules have made keys.
    #[doc(hidden)]
    pub fn on_input_rules(&self, settle: OnInputRules) {
        self.with_parts(|parts| parts.on_input_rules = Some(settle));
    }
}
