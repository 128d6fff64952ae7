//! Chooses the parser of a directory when it is opened, and carries out `millpond parse-like`.

use millpond_connector::error::Result;

use super::Driver;
use crate::operators::program::Program;
use crate::protocol::manifest::PARSER;
use crate::protocol::role::Goal;

impl Driver {
    /// Tells the language binding which parser to use. An order changes it, unless records have to be parsed again.
    pub(super) fn choose_parser(&mut self, goal: Goal, parts: &Program) -> Result<()> {
        if goal != Goal::Follow && !self.has_records_to_replay() {
            for given in self.all_orders()? {
                if let Some(parser) = given.order.parser()?
                    && given.outcome.is_none()
                    && !self.has_expired(&given)
                {
                    self.journal.manifest.parser = Some(parser);
                    (self.journal.was_renamed, self.admin.has_chosen_parser) = (true, true);
                }
            }
        }
        let Some(settle) = &parts.graph.on_input_rules else { return Ok(()) };
        settle(self.journal.manifest.parser.unwrap_or(PARSER), true)
    }
}
