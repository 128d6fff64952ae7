//! The doubts of operators, clusters, replays and models.

doubts! {
    STRAY_ANSWER "stray_answer": Stops,
        "A record for `answer` is dropped, because its batch has no such request or an earlier answer to it.",
        both: "Give each request at most one answer, with its id and in its batch. Publish later results to a feed.";
    UNMATCHED_RECORDS "unmatched_records": NeedsOutlet,
        "`join_table` drops records whose keys have no row.",
        both: "Keep them with `left_join_table`.";
    INCOMPLETE_TABLE "incomplete_table": RefusesStart,
        "A new table lacks the rows that its source has read already.",
        both: "Give the table a source with a new name.";
    UNFILLED_READER "unfilled_reader": RefusesStart,
        "A new reader of a table lacks its rows, because it shares its stream with an older one, has read other tables before, or may be a renamed sink.",
        both: "Call `updates()` or `differences()` once more for it, or give it a new name. Remove a sink and add another in two steps.";
    REPLACED_TABLE "replaced_table": RefusesStart,
        "A mirror or another reader follows another table than before, and keeps the rows of the earlier one.",
        both: "Give the reader a new name, and empty the copy that it has written.";
    TABLE_WITHOUT_TIME "table_without_time": RefusesStart,
        "Records with event time are joined with the newest rows, so downtime changes the results.",
        both: "Call `versioned` on the table.";
    LATE_VERSION "late_version": Stops,
        "A version of a row arrives after records of its time may have been joined without it.",
        both: "Give `versioned` a longer delay for the next ones.";
    REPLACED_RESULTS "replaced_results": RefusesStart,
        "An operator accumulates results that replace each other, as if each were a new fact.",
        both: "Make them a table, and use its `group_by`.";
    OVERLAPPING_WINDOWS "overlapping_windows": RefusesStart,
        "An operator or a view accumulates the records or the results of a window by arrival that is longer than its slide, so each record counts several times.",
        both: "Give it the stream before the window. For a result of each window, use a reduction or a query of batches. If repeats do no harm, as for a maximum, allow the doubt.";
    FILTERED_RESULTS "filtered_results": RefusesStart,
        "Results that replace each other pass a `filter` or a `flat_map` before a table, which keeps the last row that has passed.",
        both: "Make the table first, and use its `filter`. If each result always gives the same keys, allow the doubt.";
    DEPARTED_KEYS "departed_keys": RefusesStart,
        "A table behind a window by arrival keeps the keys that have left the window.",
        rust: "Use `reduce_by_key_and_window_incremental`, whose keys stay, and then the `filter` of the table.",
        python: "Pass an `inverse` to `reduce_by_key_and_window`, so that its keys stay, and use the `filter` of the table.";
    UNORDERED_CHANGES "unordered_changes": RefusesStart,
        "The changes of a table feed another one by hand, so a key that changes hands can lose its row.",
        both: "Use `key_by`, `filter` or `map` of the table.";
    DUPLICATE_KEY "duplicate_key": Stops,
        "Several rows of a table have the same new key, and only the first is shown.",
        both: "Choose a unique key, or use `group_by`.";
    CONTESTED_KEY "contested_key": Shown,
        "In a cluster, a row takes a new key that another has not given up yet. The first is shown until it does.",
        both: "Check that the key is unique.";
    CANCELLED_LATENESS "cancelled_lateness": SafeDefault("keeps such records"),
        "An operator drops records as late that a window after it allows.",
        both: "Choose the edition, or a watermark that waits longer.";
    DISTINCT_NONE "distinct_none": SafeDefault("leaves it out"),
        "A distinct count takes None for a value, unlike SQL.",
        python: "Filter such records.";
    ALIGNED_TABLE "aligned_table": Stops,
        "With `align_sources`, a join misses rows that are newer than its record.",
        both: "Choose `loaded_first()` or `without_waiting()` on the table.";
    UNHELD_SOURCE "unheld_source": Stops,
        "A source of your own hands out records before their table is loaded.",
        rust: "Obey `max_records`, or call `without_waiting()` on the table.";
    MISSING_TOMBSTONE "missing_tombstone": Stops,
        "An update removes a state, but its Kafka topic or its table keeps the last value.",
        rust: "Use `update_active_by_key_with_removals`.",
        python: "Pass `with_removals=True` to `update_active_by_key`.";
    LATE_RECORDS "late_records": NeedsOutlet,
        "An operator over event time drops records that the watermark has passed.",
        both: "Keep them with `split_late`, and give its stream an output. A watermark that waits longer has fewer.";
    PACED_WATERMARK "paced_watermark": SafeDefault("stands still"),
        "Silence advances the watermark, so records after a pause can be late.",
        rust: "Choose `stand_still()` or `keep_pace()`.",
        python: "Choose `in_silence=\"stand_still\"` or `\"keep_pace\"`.";
    TIME_UNIT "time_unit": Stops,
        "All event times so far would be recent only in another unit.",
        rust: "Return milliseconds since 1970.",
        python: "Return a `datetime`, or milliseconds since 1970.";
    WRONG_CLOCK "wrong_clock": Shown,
        "Records that are far ahead do not advance the watermark.",
        both: "Check the clock of their producer, or raise `at_most_ahead`.";
    STRAY_ADDITION "stray_addition": Stops,
        "An accumulator ignores what is added outside a batch.",
        rust: "Add in a function of the pipeline.";
    PARTIAL_RESULTS "partial_results": RefusesStart,
        "A function between a reduction and its shuffle gets the partial results of each task.",
        both: "Add `.shuffle(\"by-key\")` or `.per_task()` before the reduction.";
    REPEATED_RECORDS "repeated_records": RefusesStart,
        "A shuffle of `source_for_every_task` gets each record from every task.",
        both: "Use `source`, or add `.per_task()` before the shuffle.";
    CHANGED_SHUFFLES "changed_shuffles": RefusesStart,
        "The shuffles before a state of the second release have changed, so keys may miss it.",
        both: "If it had `per_task()` before it, go back to that program.";
    CHANGED_STEPS "changed_steps": RefusesStart,
        "The steps before or after a shuffle have changed, so a record in it can get a step twice, or not at all.",
        both: "Deploy the former program with `draining`, stop all its processes gracefully, and then start this one.";
    UNORDERED_PUSHES "unordered_pushes": SafeDefault("sends all to one partition"),
        "With several tasks, pushes through different processes can overtake each other.",
        rust: "Call `order_by` on the channel, or choose the edition.",
        python: "Pass `order_by_key=True` to the channel, or choose the edition.";
    PARTIAL_FEED "partial_feed": RefusesStart,
        "In a cluster, a feed has only the results of the tasks in its process.",
        both: "Add `.per_task()` before `publish`, or write the results to a topic.";
    UNEVEN_ARRIVAL "uneven_arrival": SafeDefault("holds them until all tasks can have them"),
        "Cluster tasks get the records of one batch at different times, so a window by arrival over all tasks can have only some of them.",
        both: "Choose the edition, use event time, or `gather` before the window.";
    LAGGING_SHUFFLE "lagging_shuffle": Shown,
        "A cluster task gets shuffled records several batches late, so a window by arrival over all tasks may have them later than those of other keys.",
        both: "Use event time, or `gather` before the window.";
    SPLIT_TRANSACTIONS "split_transactions": RefusesStart,
        "The changes of a database go through a topic, so readers can see the results of a part of a transaction.",
        both: "Run one process with a store, which needs no topic.";
    MIXED_READ "mixed_read": Shown,
        "`get_many` reads keys of several tasks, so its values can be from different batches.",
        both: "Keep what must agree under one key, or after `gather`.";
    CHANGED_KEY_FUNCTION "changed_key_function": Shown,
        "Another version continues `per_task` state, and may compute other keys for its shuffle.",
        both: "If it does, go back to the former keys.";
    SHORTENED_KEY "shortened_key": Stops,
        "A shuffle turns the decimal 1.50 in a key into 1.5. A sink that has the key as a text would get a second row after a rescale.",
        both: "Remove the trailing zeros before the shuffle, or make the key a text or an integer.";
    OLD_DECIMAL_KEYS "old_decimal_keys": Shown,
        "State of the second release keeps the decimals 10 and 10.0 as two keys.",
        both: "Give all keys the same scale, or begin again under a new name.";
    UNFINISHED_STOP "unfinished_stop": Shown,
        "A graceful stop has no time for all that was received. The next start processes the rest.",
        both: "Start again, or raise `graceful_stop_timeout`.";
    OVERTAKEN_INPUT "overtaken_input": SafeDefault("lets batch time wait for them"),
        "Timers, timeouts and windows by arrival go on while `max_open` holds back records that have arrived in time.",
        both: "Choose the edition, or raise `max_open`. If timers must fire while the service is away, allow the doubt.";
    TIMER_BEHIND_BATCHES "timer_behind_batches": Shown,
        "While batch time is ahead of the clock, a timer is set for a time between the two. It waits for the clock.",
        both: "Count timers from the time of the batch, or use event time.";
    TIMER_AHEAD_OF_CLOCK "timer_ahead_of_clock": Shown,
        "While batch time is ahead of the clock, a timer is set for a time after both. It follows the batches, so it fires early if it means a real time.",
        both: "Count timers from the time of the batch, or use event time.";
    REPLAY_BY_OTHER_RULES "replay_by_other_rules": Shown,
        "A replay differs from what an older release has committed, which stays.",
        both: "Stop gracefully before an upgrade.";
    REPLAY_ON_OTHER_CPU "replay_on_other_cpu": Shown,
        "The replay of an ONNX model differs from the committed output, which stays.",
        rust: "Run on one kind of CPU.";
    TRUNCATED_LOG "truncated_log": Shown,
        "The newest file of the log was cut short, so acknowledged records are lost.",
        both: "Send them again, or restore a backup.";
    UNNOTED_LOG_END "unnoted_log_end": Shown,
        "The disk fails to note where the log ends, so damage to its last write could pass for a torn one.",
        both: "Check the disk.";
    SHORT_ROW "short_row": FailsRecord,
        "`Trees` scores a row that has fewer values than the model has features, as if the last ones were missing.",
        rust: "Make the row with `row`, or pass NaN for each missing value.";
    UNREADABLE_MODEL "unreadable_model": FailsRecord,
        "A record in a topic of models announces no model, and is skipped.",
        both: "Deploy with `replace`, and let nothing else write to that topic.";
    SKIPPED_MODEL "skipped_model": Shown,
        "A model is skipped, because one that was deployed after it has arrived first.",
        both: "Check which version is in use.";
    KEPT_OUTLIER "kept_outlier": SafeDefault("skips outliers"),
        "An extreme value spoils the scale of a `Regression`.",
        rust: "Call `skip_outliers()`.";
    MISSED_CLUSTER "missed_cluster": SafeDefault("chooses the centers again"),
        "`KMeans` has no center for a cluster that its first points lacked.",
        rust: "Call `reseed()`.";
    RESET_MODEL "reset_model": Shown,
        "A `Regression` that skips outliers finds its scale spoiled, and begins again.",
        rust: "Filter extreme values.";
    UNLEARNED_RECORDS "unlearned_records": FailsRecord,
        "A learner ignores a record of the wrong length, or with an invalid number.",
        rust: "Filter such records.";
    UNLEARNED_BATCH "unlearned_batch": Stops,
        "A learner ignores a batch that would make its model infinite or NaN.",
        rust: "Scale the features, or lower the step size.";
}
