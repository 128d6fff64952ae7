//! The verdict of an application whose tasks run in several processes.

use super::{Level, Verdict};

/// What a process knows of its cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterHealth {
    /// Says how many processes run how many tasks, and which tasks are in trouble.
    pub sentence: String,
    /// Whether a task has no process, or keeps failing.
    pub has_trouble: bool,
    /// Whether the sentence names a task's trouble already.
    pub names_trouble: bool,
    /// Whether a task is starting or moving.
    pub is_changing: bool,
    /// The task with the worst verdict, unless all are good.
    pub worst: Option<(u32, Verdict)>,
    /// The number and the lag in records of each running task.
    pub lags: Vec<(u32, u64)>,
    /// The error that has ended this process.
    pub failure: Option<String>,
}

impl ClusterHealth {
    /// Returns a verdict that is good only if every task runs, and its own verdict is good.
    pub fn verdict(&self) -> Verdict {
        if let Some(error) = &self.failure {
            return Verdict::of_failure(error);
        }
        let mut verdict = match (self.has_trouble, self.is_changing) {
            (true, _) => Verdict::new(Level::Bad, "needs attention", &self.sentence),
            (false, true) => Verdict::new(Level::Warning, "needs attention", &self.sentence),
            (false, false) => Verdict::new(Level::Good, "keeping up", &self.sentence),
        };
        if let Some((task, worst)) = &self.worst {
            verdict.level = verdict.level.max(worst.level);
            verdict.title = format!("task {task} needs attention");
            verdict.sentence.extend((!self.names_trouble).then(|| format!(" Task {task}: {}", worst.sentence)));
            verdict.since_ms = worst.since_ms;
        }
        let last = self.lags.iter().filter(|(_, lag)| *lag > 0 && self.lags.len() > 1).max_by_key(|(_, lag)| lag);
        verdict.advice.extend(last.map(|(task, lag)| format!("Task {task} is furthest behind, by {lag} records.")));
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_green_only_if_nothing_is_wrong() {
        for flags in 0..16 {
            let has = |bit: u32| flags >> bit & 1 == 1;
            let health = ClusterHealth {
                has_trouble: has(0),
                is_changing: has(1),
                worst: has(2).then(|| (3, Verdict::new(Level::Warning, "", "Little room."))),
                failure: has(3).then(|| "the disk is gone".into()),
                ..ClusterHealth::default()
            };
            assert_eq!(health.verdict().level == Level::Good, flags == 0, "{health:?}");
            assert_eq!(health.verdict().level == Level::Bad, has(0) || has(3), "{health:?}");
        }
    }

    #[test]
    fn the_worst_task_and_the_one_furthest_behind_are_named() {
        let worst = Some((1, Verdict::new(Level::Bad, "", "`counts` is slow.")));
        let verdict = ClusterHealth { worst, lags: vec![(0, 5), (1, 0), (2, 70)], ..Default::default() }.verdict();
        assert_eq!(verdict.sentence, " Task 1: `counts` is slow.");
        assert_eq!(verdict.advice, "Task 2 is furthest behind, by 70 records.");
    }
}
