//! The types of columns, and a key of several columns with a collation.

use millpond::postgres::{Change, ChangeKind};
use millpond::prelude::*;
use millpond::source::{TableChange, TableEdit};
use serde::Deserialize;

use crate::support::{Order, Shop, assert_says, until};

#[derive(Debug, PartialEq, Deserialize)]
enum Mood {
    Glad,
}

#[test]
fn values_are_converted_by_the_type_of_their_field() {
    let shop = Shop::with(
        r#"CREATE TYPE mood AS ENUM ('Glad');
        ALTER TABLE orders ADD flag bool DEFAULT true, ADD price numeric DEFAULT 1.50, ADD ratio float8 DEFAULT '-Infinity',
            ADD at timestamptz DEFAULT '2024-02-03 04:05:06.5+01', ADD bytes bytea DEFAULT '\x00ff', ADD mood mood DEFAULT 'Glad',
            ADD tags text[] DEFAULT ARRAY['a,"b\', NULL, 'NULL', '', '}'], ADD grid text[] DEFAULT ARRAY[['"'], ['{']],
            ADD empty int[] DEFAULT '{}', ADD inner_order jsonb DEFAULT '{"id": 1, "version": 2}', ADD nothing int,
            ADD deepest int[] DEFAULT '{{{{{{1}}}}}}', ADD twice bigint GENERATED ALWAYS AS (id * 2) STORED;
        DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET datestyle = German', current_database()); END $$;
        INSERT INTO orders VALUES (1, 0, repeat('x', 5000))"#,
    );
    let running = shop.copied(shop.source());
    shop.sql("UPDATE orders SET version = 1");
    shop.await_change(&running, "partial update 1");
    let changes = shop.batches::<Change<Order>>("changes").concat();
    let ChangeKind::PartialUpdate(row) = &changes[3].kind else { panic!("{changes:?}") };
    let text = |text: &str| Some(text.to_owned());
    assert_eq!(row.get("flag").unwrap(), Some(true));
    assert_eq!((row.get("price").unwrap(), row.get("price").unwrap()), (Some(1.5), text("1.50")));
    assert_eq!(row.get("ratio").unwrap(), Some(f64::NEG_INFINITY));
    assert_eq!(row.get("at").unwrap(), text("2024-02-03T03:05:06.5Z"));
    assert_eq!(row.get("bytes").unwrap(), Some(vec![0_u8, 255]));
    assert_eq!(row.get("mood").unwrap(), Some(Mood::Glad));
    assert_eq!(row.get("tags").unwrap(), Some(vec![text("a,\"b\\"), None, text("NULL"), text(""), text("}")]));
    assert_eq!(row.get("grid").unwrap(), Some(vec![vec![text("\"")], vec![text("{")]]));
    assert_eq!(row.get("deepest").unwrap(), Some([[[[[[1]]]]]]));
    assert_eq!(row.get("empty").unwrap(), Some(Vec::<u8>::new()));
    assert_eq!(row.get("inner_order").unwrap(), Some(Order { id: 1, version: 2, note: None }));
    assert_eq!(["nothing", "note"].map(|name| row.get::<Option<String>>(name).unwrap()), [Some(None), None]);
    assert!(row.get::<i64>("nothing").is_err());
}

#[test]
fn a_key_of_several_columns_is_a_tuple_and_is_compared_in_its_collation() {
    let shop = Shop::with(crate::copy::SCRIPTED_MARKS);
    // By bytes, `B'\` and `D` would come before `a`.
    shop.sql(
        r#"CREATE TABLE "Lines" (id bigint, version bigint DEFAULT 0, "The shop" varchar(9) COLLATE "en-x-icu", PRIMARY KEY ("The shop", id));
        INSERT INTO "Lines" VALUES (1, 0, 'a'), (2, 0, 'B''\'), (10, 0, 'B''\'), (4, 0, 'c'), (5, 0, 'D');
        INSERT INTO script VALUES (3, 'UPDATE "Lines" SET version = 1')"#,
    );
    let builder =
        StreamingContext::builder("lines").directory(shop.place.path().join("lines")).batch_interval(milliseconds(100));
    let context = builder.open(|graph| {
        let source = PostgresSource::table(shop.connection(), "public.\"Lines\"").copy_range_rows(2);
        graph
            .source("lines", source.changes::<Order>())
            .sink("changes", FileSink::json(shop.place.path().join("changes")));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    until("the copy", || {
        !running.await_termination_for(Duration::ZERO).unwrap() && shop.changes().contains(&"finished".into())
    });
    assert_eq!(
        shop.changes()[1..8],
        ["copied 1", "copied 2", "update 1", "update 2", "copied 4", "copied 10", "copied 5"]
    );
    let first = shop.batches::<Change<Order>>("changes").concat().remove(1);
    let Some(TableEdit::Row { key, .. }) = first.into_edit::<(String, i64)>().unwrap() else { panic!("no row") };
    assert_eq!(key, ("a".to_owned(), 1));
}

#[test]
fn bits_and_money_are_no_numbers() {
    for (column, advice) in
        [("bit(4) DEFAULT '0101'", "from_str_radix"), ("money DEFAULT 5", "make the column a numeric")]
    {
        let shop = Shop::with(&format!(
            "ALTER TABLE orders DROP version, ADD version {column}; INSERT INTO orders VALUES (1)"
        ));
        assert_says(&shop.refusal(shop.source()), advice);
    }
}

#[test]
fn nan_in_an_omitted_array_does_not_become_null() {
    // The omitted column `a` of type 1022, float8[].
    let patch = b"\x01\0\0\0a\xfe\x03\0\0\x01";
    let row = |element: Option<f64>| std::collections::BTreeMap::from([("a".to_owned(), vec![element])]);
    assert_eq!(Change::patch(&row(None), patch).unwrap(), row(None));
    assert!(Change::patch(&row(Some(f64::NAN)), patch).is_err());
}

#[test]
fn numbers_in_json_keep_their_digits_or_are_refused() {
    use rust_decimal::Decimal;
    use serde_json::{Value, json};

    use crate::round_trip::Event;

    fn read<T: serde::de::DeserializeOwned>(type_id: u32, text: &str) -> Result<T, String> {
        let field =
            [b"\x01\0\0\0a", &type_id.to_le_bytes()[..], &[2], &(text.len() as u32).to_le_bytes(), text.as_bytes()];
        let columns: millpond::postgres::Columns = serde_json::from_value(json!(field.concat())).unwrap();
        columns.get("a").map(Option::unwrap).map_err(|error| error.to_string())
    }
    let (jsonb, jsonb_array, interval) = (3802, 3807, 1186);
    let amount = Decimal::from_i128_with_scale(12_345_678_901_234_567_891, 2);
    let paid = format!(r#"{{"type": "Paid", "amount": {amount}}}"#);
    assert_eq!(read(jsonb, &paid), Ok(Event::Paid { amount }));
    let amounts = [Decimal::MAX, amount, amount + Decimal::ONE];
    assert_eq!(read(jsonb_array, &format!("{{{}}}", amounts.map(|amount| amount.to_string()).join(","))), Ok(amounts));
    assert!(read::<Value>(jsonb, &paid).unwrap_err().contains("would lose digits"));
    assert_eq!(read(jsonb, "1500000000000000000000000"), Ok(json!(1.5e24)));
    assert_eq!(read(interval, "P1DT-0.5S"), Ok(milliseconds(86_399_500)));
    assert!(read::<Duration>(interval, "P1M").unwrap_err().contains("months"));
}
