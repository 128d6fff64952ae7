//! Several tables from one slot.

use std::collections::BTreeMap;
use std::path::Path;

use millpond::postgres::Change;
use millpond::prelude::*;
use millpond::source::DataLoss;
use millpond::{Difference, Result};
use millpond_chaos::LIMIT;
use millpond_testkit::TestPond;

use crate::support::{Errors, Order, Shop, assert_says, table, until};

/// A partitioned table that a trigger keeps equal to `orders`.
pub(crate) const TWINS: &str = "CREATE TABLE twins (LIKE orders INCLUDING ALL) PARTITION BY HASH (id);
    CREATE TABLE even PARTITION OF twins FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE odd PARTITION OF twins FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    CREATE FUNCTION mirror() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        DELETE FROM twins WHERE id = OLD.id;
        INSERT INTO twins SELECT NEW.* WHERE TG_OP <> 'DELETE';
        RETURN NULL;
    END $$;
    CREATE TRIGGER mirror AFTER INSERT OR UPDATE OR DELETE ON orders FOR EACH ROW EXECUTE FUNCTION mirror()";

/// The usual pipeline for `orders`, and its join with `twins` if `is_joined`.
pub(crate) fn open(place: &Path, source: PostgresSource, errors: Errors, is_joined: bool) -> StreamingContext {
    let builder = StreamingContext::builder("shop").directory(place.join("pond")).listener(errors).partitions(2);
    let context = builder.batch_interval(milliseconds(200)).checkpoint_interval(seconds(1)).open(|graph| {
        let shop = graph.source("shop", source.all_changes().restart_delay(milliseconds(200)));
        let changes = shop.of_table("orders", "orders");
        changes.clone().sink("changes", FileSink::json(place.join("changes")));
        let orders = table(changes);
        orders.differences().sink("differences", FileSink::json(place.join("differences")));
        if is_joined {
            let pairs = orders.left_join("pairs", &table(shop.of_table("twins", "twins")));
            pairs.differences().sink("joined", FileSink::json(place.join("joined")));
        }
        Ok(())
    });
    context.unwrap()
}

impl Shop {
    /// Returns each version of each order, with its twin at the end of the same batch.
    pub(crate) fn pairs(&self) -> Vec<(Order, Option<Order>)> {
        let differences = self.batches::<(i64, Difference<_>)>("joined").into_iter().flatten();
        differences.filter_map(|(_, pair)| pair.after).collect()
    }

    fn list(&self, tables: &[&str]) -> PostgresSource {
        PostgresSource::tables(self.connection(), tables.iter().copied()).publication("p").slot(&self.database)
    }

    fn start_list(&self, source: PostgresSource, is_joined: bool) -> Running {
        open(self.place.path(), source, self.errors.clone(), is_joined).start().unwrap()
    }

    fn refusal_of_list(&self, source: PostgresSource, is_joined: bool) -> String {
        let running = open(self.place.path(), source, Errors::default(), is_joined).start();
        running.and_then(|running| running.await_termination_for(LIMIT)).unwrap_err().to_string()
    }
}

#[test]
fn a_table_can_be_added_or_have_a_gap_without_a_new_copy_of_the_others() {
    let shop = Shop::with(&format!("{TWINS}; INSERT INTO orders VALUES (1, 0, 'secret')"));
    let running = shop.start_list(shop.list(&["orders"]), false);
    shop.await_change(&running, "finished");
    shop.stop(running);
    let both = || shop.list(&["twins", "orders"]).skip_columns(["twins.note"]);
    let await_twins = |running, count| {
        let twins = || BTreeMap::from_iter(shop.pairs().into_iter().map(|(order, twin)| (order.id, twin)));
        until("the twins", || twins().values().flatten().filter(|twin| twin.note.is_none()).count() == count);
        shop.stop(running);
    };
    shop.sql("INSERT INTO orders VALUES (2)");
    await_twins(shop.start_list(both(), true), 2);

    shop.sql("ALTER TABLE odd REPLICA IDENTITY NOTHING");
    assert_says(&shop.refusal_of_list(both(), true), "has taken the table out of it");
    shop.sql("INSERT INTO orders VALUES (3); ALTER TABLE odd REPLICA IDENTITY DEFAULT");
    assert_says(&shop.refusal_of_list(both(), true), "The changes of table twins from log position");
    await_twins(shop.start_list(both().on_data_loss(DataLoss::Skip), true), 3);
    shop.sql("TRUNCATE twins");
    await_twins(shop.start_list(both(), true), 0);
    assert_eq!(shop.changes(), ["started", "copied 1", "finished", "insert 2", "insert 3"]);
    assert_eq!(shop.state(), shop.select());
}

#[test]
fn a_list_that_cannot_work_is_refused_before_anything_is_published() {
    let shop = Shop::with(TWINS);
    for (source, expected) in [
        (shop.list(&[]), "the list of tables is empty"),
        (shop.list(&["orders", "missing"]), "table missing does not exist"),
        (shop.list(&["orders", "public.orders"]), "Name only one of them"),
        (shop.list(&["twins", "odd"]), "table odd is part of table twins"),
        (shop.list(&["orders"]).skip_columns(["note"]), "write TABLE.COLUMN"),
    ] {
        assert_says(&shop.refusal_of_list(source, false), expected);
    }
    let shop = Shop { place: tempfile::tempdir().unwrap(), ..shop };
    assert_says(&shop.refusal(shop.list(&["orders"])), "needs all_changes()");
    assert_eq!(shop.sql("SELECT count(*) FROM pg_publication"), "0");
}

#[test]
fn fed_changes_name_their_table_and_a_misspelt_table_is_an_error() {
    let fed = |wanted: &'static str| {
        let mut pond = TestPond::new(move |graph: &Graph<'_>| -> Result<()> {
            let shop = graph.source("shop", PostgresSource::tables("", ["a", "s.\"B\""]).all_changes());
            let ids = shop.of_table("rows", wanted).try_map(|change: Change<Order>| change.key.get::<String>("id"));
            ids.flat_map(|id| id).sink("out", KafkaSink::to("", "out"));
            Ok(())
        });
        pond.feed("shop", [("a:id=1", "{}"), ("s.\"B\":id=2", r#"{"id":2,"version":0}"#)]);
        pond
    };
    assert_eq!(fed("s.\"B\"").tick().output("out"), ["2"]);
    let misfit = fed("a").try_tick().unwrap_err().to_string();
    assert!(misfit.starts_with("with records fed to `shop`: operator `rows`, batch "), "{misfit}");
    assert_says(&misfit, "a row of table a does not fit");
    assert_says(&fed("b").try_tick().unwrap_err().to_string(), "the source has no table b");
}

#[test]
fn a_pipeline_that_mirrors_all_tables_is_tested_without_a_database() {
    let mut pond = TestPond::new(|graph: &Graph<'_>| -> Result<()> {
        let shop = graph.source("shop", PostgresSource::schema("", "public").all_changes());
        let tables = shop.as_tables("rows");
        tables.mirror("copy", PostgresSink::to("", "copy"));
        tables.mirror("lake", DeltaSink::to("s3://lake/shop"));
        let orders = table(shop.of_table("orders", "orders")).updates().flat_map(|(_, order)| order);
        orders.map(|order| order.version.to_string()).sink("out", KafkaSink::to("", "out"));
        Ok(())
    });
    pond.feed("shop", [("orders:id=2", r#"{"id":2,"version":7}"#)]);
    assert_eq!(pond.tick().output("out"), ["7"]);
}
