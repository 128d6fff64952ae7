//! An upsert in which one row takes a unique value that another gives up. Postgres checks that after each row, so the order matters.

use postgres_protocol::escape::escape_literal;

/// The statements that such an upsert is made of.
pub(crate) struct Rivals {
    /// Upserts all staged rows.
    pub(crate) all: String,
    /// Selects the `ctid` of the last staged row of each key.
    pub(crate) newest: String,
    /// Upserts those in the array `millpond_rows`.
    pub(crate) upsert: String,
    /// Deletes the rows with their keys, if nothing is lost by that.
    pub(crate) delete: Option<String>,
}

impl Rivals {
    /// Tries all rows at once, and then one by one while any succeeds. What is left has swapped its values, or is invalid.
    pub(crate) fn statement(self) -> String {
        let Rivals { all, newest, upsert, delete } = self;
        let delete = delete.as_deref().unwrap_or("NULL");
        let body = format!(
            "#variable_conflict use_column
            DECLARE millpond_open tid[]; millpond_left tid[]; millpond_rows tid[]; millpond_row tid;
            BEGIN {all};
            EXCEPTION WHEN unique_violation OR exclusion_violation THEN
                millpond_left := ARRAY({newest});
                LOOP
                    millpond_open := millpond_left;
                    millpond_left := ARRAY[]::tid[];
                    FOREACH millpond_row IN ARRAY millpond_open LOOP
                        millpond_rows := ARRAY[millpond_row];
                        BEGIN {upsert};
                        EXCEPTION WHEN unique_violation OR exclusion_violation THEN millpond_left := millpond_row || millpond_left;
                        END;
                    END LOOP;
                    EXIT WHEN cardinality(millpond_left) = cardinality(millpond_open);
                END LOOP;
                millpond_rows := millpond_left;
                {delete};
                {upsert};
            END"
        );
        format!("DO {}", escape_literal(&body))
    }
}
