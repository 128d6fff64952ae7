//! How earlier releases have computed operators. Most fields decide in which batch a window closes: an earlier one would lose its
//! result in a replay, and a later one would double it.

use super::{Places, Planner, Release};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Operators {
    /// The `event_time`s whose watermark keeps pace in silence, unless the program has chosen.
    pub paced_watermarks: Places,
    /// The operators that drop all records behind the watermark, although a later window allows lateness.
    pub cancelled_lateness: Places,
    /// `drop_duplicates_within` neither looks up nor remembers the id of a late record.
    pub late_duplicates_pass: bool,
    /// A time that is up to `at_most_ahead` in the future counts before later records have confirmed it.
    pub future_steps_count: bool,

    /// A source without any known partition counts as idle.
    pub idle_without_partitions: bool,
    /// The last time of a backlog counts only after the partition has become idle.
    pub last_time_waits_for_idle: bool,
    /// An operator with waiting keys holds the later ones back only in a cluster, and there always.
    pub waiting_keys_hold_by_tasks: bool,
    /// Taking the keys of a bucket forgets that others are due in it.
    pub taken_buckets_are_forgotten: bool,
    /// After its slides have moved, a tumbling window by arrival is never longer than the others.
    pub moved_windows_keep_length: bool,
    /// The last change to arrive wins in a table, whatever its time is, and no change needs a time.
    pub tables_follow_arrival: bool,
    /// In Python, a row that is a tuple keeps Debezium's placeholders, so it needs no stored row.
    pub tuple_rows_are_whole: bool,

    /// Every time advances the watermark, even one that is far ahead of its neighbours.
    pub neighbours_are_ignored: bool,
    /// A source that a plan has left out of its survey counts as silent.
    pub unsurveyed_is_silent: bool,
    /// A watermark follows the sources alone, and can pass that of an operator on the way.
    pub watermarks_pass_operators: bool,
    /// Within a batch, the decimals 10 and 10.0 are two keys.
    pub decimal_keys_are_exact: bool,
}

impl Operators {
    pub(super) fn of(planner: &Planner) -> Self {
        let (before_second, before_third) = (planner.release < Release::Second, planner.release < Release::Third);
        Operators {
            paced_watermarks: planner.without_default("paced_watermark"),
            cancelled_lateness: planner.without_default("cancelled_lateness"),
            late_duplicates_pass: true,
            future_steps_count: true,
            idle_without_partitions: before_third,
            last_time_waits_for_idle: before_third,
            waiting_keys_hold_by_tasks: before_third,
            taken_buckets_are_forgotten: before_third,
            moved_windows_keep_length: before_third,
            tables_follow_arrival: before_third,
            tuple_rows_are_whole: before_third,
            neighbours_are_ignored: before_second,
            unsurveyed_is_silent: before_second,
            watermarks_pass_operators: before_second,
            decimal_keys_are_exact: before_second,
        }
    }
}
