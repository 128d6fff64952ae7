//! Finds out again and again up to which moment plans have all that the sources of versioned tables had.

use std::collections::BTreeMap;

use crate::graph::source::AnySource;

/// Minimum time between two questions to a source.
const PAUSE_MS: u64 = 100;

/// By the number of the source.
#[derive(Default)]
pub(crate) struct TableSurveys(BTreeMap<usize, Survey>);

/// All times are 0 until there is one. The load at the start has none, because it began at an unknown moment.
#[derive(Default)]
struct Survey {
    asked_ms: u64,
    can_reload: bool,
    complete_ms: u64,
}

impl Survey {
    fn is_answered(&mut self, source: &mut AnySource) -> bool {
        let is_answered =
            source.is_loaded() && (self.can_reload || self.asked_ms == 0 || !source.backlog().has_pending);
        if is_answered {
            self.complete_ms = self.asked_ms;
        }
        is_answered
    }
}

impl TableSurveys {
    pub(crate) fn of(sources: impl Iterator<Item = usize>) -> Self {
        TableSurveys(sources.map(|number| (number, Survey::default())).collect())
    }

    /// Asks each source that has answered its last question.
    pub(crate) fn ask(&mut self, sources: &mut [AnySource], now_ms: u64) {
        for (number, survey) in &mut self.0 {
            let source = &mut sources[*number];
            let is_free = survey.is_answered(source) || (survey.asked_ms > 0 && !survey.can_reload);
            if is_free && now_ms >= survey.asked_ms + PAUSE_MS {
                (survey.asked_ms, survey.can_reload) = (now_ms, source.reload());
                // This call fixes the end.
                source.is_loaded();
            }
        }
    }

    /// After a plan, returns up to which moment a source is read.
    pub(crate) fn complete_ms(&mut self, sources: &mut [AnySource], number: usize) -> u64 {
        let survey = self.0.entry(number).or_default();
        survey.is_answered(&mut sources[number]);
        survey.complete_ms
    }
}
