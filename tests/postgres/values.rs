//! Values keep their meaning in every type of column, and missing parts of a record move no other value.

use std::collections::HashMap;
use std::num::NonZeroU8;
use std::time::Duration;

use chrono::TimeDelta;
use millpond::datum::{self, Token};
use millpond::postgres::{PostgresSink, Rows};
use millpond::sink::{Cursor, Encode, Records, Sink, SinkStart};
use millpond::{BatchTime, Datum};
use millpond_connector::codec::Codec;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Database;

pub(crate) fn encoded<T: Serialize>(rows: &[T]) -> Records {
    let mut records = Records::new();
    rows.iter().for_each(|row| Rows.encode(row, &mut records).unwrap());
    records
}

impl Database {
    pub(crate) fn create(&self, columns: &str) -> PostgresSink {
        self.query(&format!("DROP TABLE IF EXISTS t, millpond_cursors; CREATE TABLE t ({columns})"));
        self.sink("t")
    }

    /// Commits a batch with a sink that has seen no other. Returns the rows of the table, or the error.
    pub(crate) fn after(&self, sink: PostgresSink, records: Records) -> String {
        self.after_start(&start("shop"), sink, records)
    }

    pub(crate) fn after_start(&self, start: &SinkStart, mut sink: PostgresSink, records: Records) -> String {
        let SinkStart { deployment, run, .. } = *start;
        sink.read_cursor(start).unwrap();
        let batch = BatchTime::from_ms(sink.fence(start).unwrap().map_or(0, |cursor| cursor.batch.as_ms()) + 1000);
        sink.begin(batch, &[]).unwrap();
        sink.write(batch, records).unwrap();
        let outcome = sink
            .prepare(&Cursor { deployment, run, batch, plans: 0, digest: 0, records: 0 })
            .and_then(|()| sink.commit());
        sink.close();
        let rows =
            |()| self.query("SELECT * FROM t ORDER BY 1").trim_end_matches('\n').replace('\t', "|").replace('\n', " ");
        outcome.map_or_else(|error| error.to_string(), rows)
    }
}

pub(crate) fn start(application: &str) -> SinkStart {
    SinkStart {
        name: "out".into(),
        application: application.into(),
        deployment: [1; 16],
        run: [2; 16],
        epoch: 0,
        remembered: Vec::new(),
        directory: Default::default(),
        shared: Default::default(),
        buffer_bytes: 1 << 20,
    }
}

fn datum(tokens: &[Token<'_>]) -> Datum {
    let mut writer = datum::Writer::default();
    tokens.iter().for_each(|token| writer.token(*token));
    writer.finish()
}

fn field<V: Serialize>(value: V) -> Records {
    encoded(&[HashMap::from([("v", value)])])
}

#[test]
fn a_value_is_written_for_the_type_of_its_column() {
    #[derive(Serialize)]
    enum Payment {
        Cash,
        Card(u128),
    }
    let database = Database::with("CREATE DOMAIN span AS interval; CREATE DOMAIN spans AS span[]");
    let timedelta = [Token::Record("timedelta"), Token::Int(90_000_000)];
    let timedeltas = datum(&[Token::List(2), Token::Null, timedelta[0], Token::Int(-1)]);
    let floats = vec![vec![Some(f64::NAN), None], vec![Some(f64::NEG_INFINITY), Some(0.9372848283829921)]];
    let cases = [
        ("interval", field(datum(&timedelta)), "00:01:30"),
        ("spans", field(timedeltas), r#"{NULL,"-1 days +23:59:59.999999"}"#),
        ("interval", field(90), "00:01:30"),
        ("span", field(TimeDelta::milliseconds(-1500)), "-00:00:01.5"),
        ("interval[]", field([Duration::from_secs(90_000)]), "{25:00:00}"),
        ("interval[]", field(vec![Some(TimeDelta::seconds(3)), None]), "{00:00:03,NULL}"),
        ("interval[]", field([[1, 2]]), "{{00:00:01,00:00:02}}"),
        ("float8[]", field(floats), "{{NaN,NULL},{-Infinity,0.9372848283829921}}"),
        ("float4[]", field([f32::INFINITY, 0.1]), "{Infinity,0.1}"),
        ("numeric[]", field(vec![i128::MIN]), "{-170141183460469231731687303715884105728}"),
        ("bytea[]", field(vec![vec![0_u8, 255], vec![]]), r#"{"\\x00ff","\\x"}"#),
        ("timestamp", field("2026-05-06T13:00:00+00:00[UTC]"), "2026-05-06 13:00:00"),
        ("jsonb", field(json!("123")), r#""123""#),
        ("jsonb", field(Some(json!("[\\n\n"))), r#""[\\n\n""#),
        ("jsonb NOT NULL", field(Value::Null), "null"),
        ("jsonb", field(json!(["a", null])), r#"["a", null]"#),
        ("jsonb", field("123"), "123"),
        ("text", field(json!("123")), "123"),
        ("jsonb[]", field(vec![json!("1"), json!([2]), json!(3)]), r#"{"\"1\"",[2],3}"#),
        ("jsonb", field(Payment::Cash), r#""Cash""#),
        (
            "jsonb[]",
            field([Payment::Cash, Payment::Card(1 << 70)]),
            r#"{"\"Cash\"","{\"Card\": 1180591620717411303424}"}"#,
        ),
    ];
    for (column, records, stored) in cases {
        assert_eq!(database.after(database.create(&format!("v {column}")), records), stored, "{column}");
    }
    let spans = || encoded(&[(1, Some(TimeDelta::seconds(90)), 7), (2, None, 8)]);
    assert_eq!(database.after(database.create("id int, v interval, n int"), spans()), "1|00:01:30|7 2||8");
    assert_eq!(database.after(database.create("id int, s int, ns int, n int"), spans()), "1|90|0|7 2|||8");
}

#[test]
fn values_with_the_same_text_keep_their_own_meanings() {
    let database = Database::with("SELECT");
    let stored = |column: &str, records| database.after(database.create(&format!("v {column}")), records);
    let mut own_row = Records::new();
    own_row.push(None, Some(b"[1,2]"));
    let found = [
        stored("bytea", field("[1,2]")),
        stored("bytea", field(Datum::from("[]"))),
        stored("bytea[]", field(["[1]"])),
        stored("bytea", field(json!([1, 2]))),
        stored("bytea", own_row),
        stored("jsonb", field(Some(Value::Null))),
        stored("jsonb", field(None::<Value>)),
        stored("text", field(Some(Value::Null))),
    ];
    assert_eq!(found, [r"\x5b312c325d", r"\x5b5d", r#"{"\\x5b315d"}"#, r"\x0102", r"\x0102", "null", "", ""]);
}

#[test]
fn wrapped_durations_numeric_dates_and_json_as_bytes_keep_their_meanings() {
    #[derive(Clone, Copy, Serialize)]
    #[serde(transparent)]
    struct Wait(TimeDelta);
    let (database, wait) = (Database::with("SELECT"), Wait(TimeDelta::milliseconds(1500)));
    let cases = [
        ("v interval", field(wait), "00:00:01.5"),
        ("v interval[]", field([[wait], [wait]]), "{{00:00:01.5},{00:00:01.5}}"),
        ("v interval, n int", encoded(&[(wait,)]), "00:00:01.5|"),
        ("v interval[]", field([HoursMinutes(1, 30)]), "{{00:00:01,00:00:30}}"),
        ("v date", field(20_260_102), "2026-01-02"),
        ("v date", field((2026, 1, 2)), "2026-01-02"),
        ("v date", field("2026-01-02T00:30:00+01:00[Europe/Berlin]"), "2026-01-02"),
        ("v bytea", field(json!({"\\": 1})), r"\x7b225c5c223a317d"),
        ("v bytea[]", field([json!({"\n": 1})]), r#"{"\\x7b225c6e223a317d"}"#),
        ("v bytea", field(r"\x41"), r"\x41"),
    ];
    let outcomes = cases.map(|(columns, records, right)| (database.after(database.create(columns), records), right));
    assert!(outcomes.iter().all(|(found, right)| found == right), "{outcomes:#?}");
}

#[test]
fn a_column_rounds_and_converts_as_for_other_clients() {
    #[derive(Serialize)]
    #[serde(untagged)]
    enum Setting {
        Text(&'static str),
    }
    let database = Database::with(
        "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET timezone = %L', current_database(), 'Asia/Tokyo'); END $$",
    );
    let cases = [
        ("timestamptz", field("2026-03-01T10:00:00.123456789Z"), "2026-03-01 19:00:00.123457+09"),
        ("timestamptz", field("2026-03-01T10:00:00"), "2026-03-01 10:00:00+09"),
        ("timestamp", field("2026-03-01T00:30:00.5+01:00[Europe/Berlin]"), "2026-02-28 23:30:00.5"),
        (
            "timestamp[]",
            field(["2026-03-01 11:00 -0330", "2026-03-01T11:00:00Z"]),
            r#"{"2026-03-01 14:30:00","2026-03-01 11:00:00"}"#,
        ),
        ("time", field("00:30:00+01"), "23:30:00"),
        ("date", field("2026-03-01T23:00:00-05:00"), "2026-03-01"),
        ("interval minute", field(Duration::from_millis(90_500)), "00:01:00"),
        ("numeric(9, 2)", field(rust_decimal::Decimal::new(59_381, 4)), "5.94"),
        ("real", field((1 << 24) + 1), "1.6777216e+07"),
        ("\"char\"", field("ab"), "a"),
        ("bytea", field(r"\\a"), r"\x5c61"),
        ("jsonb[]", field(vec![vec![1, 2]]), "{{1,2}}"),
        ("jsonb", field(vec![f64::NAN]), "[null]"),
        ("jsonb", field(Setting::Text("[1]")), r#""[1]""#),
    ];
    for (column, records, stored) in cases {
        assert_eq!(database.after(database.create(&format!("v {column}")), records), stored, "{column}");
    }
}

#[derive(Serialize)]
struct HoursMinutes(i64, i32);

#[test]
fn a_value_that_would_change_its_meaning_is_refused() {
    let database = Database::with("SELECT");
    let timedelta = [Token::Record("timedelta"), Token::Int(120_000)];
    let mixed = datum(&[Token::List(2), Token::Int(90), Token::Record("timedelta"), Token::Int(1)]);
    let cases = [
        ("bytea", field([1, 256]), "numbers from 0 to 255"),
        ("bytea", field(vec![-1_i8]), "numbers from 0 to 255"),
        ("bytea[]", field([[1, 256]]), "numbers from 0 to 255"),
        ("bytea", field([Some(1), None]), "numbers from 0 to 255"),
        ("bytea", field([1.5]), "numbers from 0 to 255"),
        ("bytea[]", field([[Some(1), None]]), "numbers from 0 to 255"),
        ("interval[]", field(mixed), "Make each a duration"),
        ("interval", field("[1,2]"), "is no interval"),
        ("interval", field(vec![1, 2]), "is no interval"),
        ("interval", field((1, 2)), "is no interval"),
        ("interval", field(json!([1, 2])), "is no interval"),
        ("interval", field([5]), "is no interval"),
        ("interval", field([TimeDelta::seconds(5)]), "is no interval"),
        ("interval", field(datum(&[Token::List(1), Token::Record("timedelta"), Token::Int(1)])), "is no interval"),
        ("interval", field(json!({"days": 5})), "is no interval"),
        ("interval[]", field([json!({"days": 5})]), "is no interval"),
        ("interval[]", field(["[1,2]"]), "is no interval"),
        ("interval", field(HoursMinutes(1, 30)), "is no interval"),
        ("interval", field(Box::new((1_i64, 30_i32))), "is no interval"),
        ("interval", field([NonZeroU8::MIN; 2]), "is no interval"),
        ("interval[]", field((TimeDelta::seconds(5), (1, 2))), "Make each a duration"),
        ("interval[]", field(TimeDelta::seconds(5)), "Put it into a list"),
        ("bytea[]", field(vec![1_u8, 2]), "Put the bytes into a list"),
        ("bytea[]", field([-0.5]), "Put the bytes into a list"),
        ("timestamptz", field(1_700_000_101), "counts from an epoch"),
        ("timestamp[]", field([1_700_000_101]), "counts from an epoch"),
        ("date", field(" 1700000101 "), "counts from an epoch"),
        ("date", field((2, 1, 26)), "begin with the year"),
        ("timestamp", field((12, 30, 15)), "begin with the year"),
        ("time", field(datum(&timedelta)), "a duration is no date"),
        ("timetz[]", field(datum(&[Token::List(1), timedelta[0], timedelta[1]])), "a duration is no date"),
        ("date", field(TimeDelta::new(2026, 145)), "a duration is no date"),
        ("date", field("03/04/2026"), "begin with the year"),
        ("date", field([3, 4, 2026]), "begin with the year"),
        ("time", field(1230), "a number has no unit"),
        ("time", field("12:00 EST"), "cannot be converted to UTC"),
        ("bigint", field(datum(&timedelta)), "a duration has no unit"),
        ("float8", field(datum(&timedelta)), "a duration has no unit"),
        ("int4range", field([1, 5]), "includes its ends"),
        ("text", field(std::ffi::CString::from(c"a")), "make the column a bytea"),
        ("bytea", field(["a"]), "are no bytes"),
    ];
    let mut unexplained = Vec::new();
    for (number, (column, records, advice)) in cases.into_iter().enumerate() {
        let outcome = database.after(database.create(&format!("v {column}")), records);
        let is_empty = database.query("SELECT count(*) FROM t").trim() == "0";
        if !(is_empty && outcome.contains("column `v` of table t") && outcome.contains(advice)) {
            unexplained.push((number, outcome));
        }
    }
    assert_eq!(unexplained, []);
}

#[test]
fn a_row_ignores_the_order_of_hash_maps() {
    let row = || field(HashMap::<_, _>::from_iter((0..20).zip(0..))).encode();
    assert_eq!(row(), row());
}

#[derive(Serialize)]
struct Customer {
    name: &'static str,
    #[serde(skip_serializing_if = "str::is_empty")]
    city: &'static str,
}

const ADA: Option<Customer> = Some(Customer { name: "ada", city: "rome" });
const MISSING: Option<Customer> = None;
const JOINED: &str = "id int PRIMARY KEY, item text, name text, city text";

#[test]
fn a_missing_part_is_null_in_each_of_its_columns() {
    let database = Database::with("SELECT");
    let numbers = || database.create("id int, low int, high int DEFAULT 5, total int");
    assert_eq!(database.after(numbers(), encoded(&[(2, None::<(i64, i64)>, 99)])), "2|||99");
    assert_eq!(database.after(numbers(), encoded(&[(2, None::<i64>, 99)])), "2||99|");

    let (joined, unmatched) = (|| database.create(JOINED), || encoded(&[(1, (MISSING, "tea"))]));
    assert_eq!(
        database.after(joined(), encoded(&[(1, (MISSING, "tea")), (2, (ADA, "jam"))])),
        "1|tea|| 2|jam|ada|rome"
    );
    assert_eq!(database.after(joined().columns(["id", "item"]), unmatched()), "1|tea||");
    assert_eq!(database.after(joined().optional_columns(["name", "city"]), unmatched()), "1|tea||");
    let refusal = database.after(joined(), unmatched());
    assert!(refusal.contains("may stand for one column of table t or for several"), "{refusal}");

    // With one field, the record would fill the table.
    let narrow = || database.create("id int, item text, name text");
    assert_eq!(database.after(narrow().columns(["id", "item"]), unmatched()), "1|tea|");
    assert_eq!(database.after(database.create("id int, age int, item text"), unmatched()), "1||tea");

    // Python's `None` has no type. It is one column if the record then fills the table.
    let none = Datum::default;
    assert_eq!(database.after(database.create("id int, a int, b int"), encoded(&[(1, (none(), 2))])), "1||2");
    assert_eq!(database.after(joined(), encoded(&[(1, (json!({"item": "tea"}), none()))])), "1|tea||");
    assert_eq!(
        database.after(numbers().columns(["id", "low", "high", "total"]), encoded(&[(2, none(), 99)])),
        "2|||99"
    );
}

#[test]
fn a_first_none_has_the_fields_of_a_struct_that_the_pipeline_stores() {
    #[derive(Serialize, Deserialize)]
    struct Buyer {
        name: String,
    }
    #[derive(Serialize, Deserialize)]
    struct Coupon(String);
    // `open` does this for the types of pushed records, state, windows and tables.
    Codec::<(Vec<Buyer>, Coupon)>::new();
    let database = Database::with("SELECT");
    let table = || database.create("id int PRIMARY KEY, item text, name text DEFAULT 'nobody'");
    let row = |buyer: Option<Buyer>| encoded(&[(1, (buyer, "tea"))]);
    assert_eq!(database.after(table(), row(None)), "1|tea|");
    assert_eq!(database.after(table(), row(Some(Buyer { name: "ada".into() }))), "1|tea|ada");
    assert_eq!(database.after(database.sink("t").upsert(["id"]), row(None)), "1|tea|");
    assert_eq!(database.after(table(), encoded(&[(1, (None::<Coupon>, "bo"))])), "1||bo");
}

#[test]
fn a_first_none_erases_only_the_fields_that_its_struct_writes() {
    #[derive(Serialize, Deserialize)]
    struct Account {
        #[serde(alias = "owner")]
        name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        credit: Option<rust_decimal::Decimal>,
        since: chrono::NaiveDate,
        more: Value,
        #[serde(skip_serializing, rename = "note")]
        _note: Option<String>,
    }
    #[derive(Serialize, Deserialize)]
    struct Checked(Box<Account>);
    Codec::<HashMap<u8, Checked>>::new();
    let database = Database::with("SELECT");
    let columns = "id int PRIMARY KEY, item text, name text, credit numeric, since date, more jsonb, note text";
    for missing in [encoded(&[(1, (None::<Account>, "tea"))]), encoded(&[(1, (None::<Checked>, "tea"))])] {
        let full = encoded(&[(1, "jam", "ada", 5, "2026-05-06", "{}", "kept")]);
        assert_eq!(database.after(database.create(columns), full), "1|jam|ada|5|2026-05-06|{}|kept");
        assert_eq!(database.after(database.sink("t").upsert(["id"]), missing), "1|tea|||||kept");
    }
}

#[test]
fn a_none_without_a_type_is_refused_if_it_can_move_later_values() {
    let database = Database::with("SELECT");
    let refused = "a None that may stand for one column";
    for (columns, last) in [
        ("low int, total int, number serial, at timestamptz DEFAULT now()", json!(99)),
        ("age int, item text, paid bool", json!("tea")),
        ("low int, high int DEFAULT 0, total int DEFAULT 0", json!(99)),
    ] {
        let found =
            database.after(database.create(&format!("id int, {columns}")), encoded(&[(2, Datum::default(), &last)]));
        assert!(found.contains(refused), "{columns}: {found}");
    }
}

#[test]
fn each_none_that_was_taken_for_one_column_is_checked_against_later_records() {
    let database = Database::with("SELECT");
    // A row of this size is sent before the next one arrives.
    let (none, long) = (Datum::default, "x".repeat(1 << 20));
    for (first, outcome) in [(json!({"name": "ada"}), "in the wrong columns"), (json!("ada"), "3|ada|jam|")] {
        let mut records = encoded(&[(2, none(), "tea", none(), &long)]);
        Rows.encode(&(3, first, "jam", none(), "short"), &mut records).unwrap();
        let found = database.after(database.create("id int, item text, coupon text, note text, name text"), records);
        assert!(found.contains(outcome), "{found:.200}");
    }
}

#[test]
fn an_upsert_keeps_nothing_of_a_part_that_is_missing_now() {
    let database =
        Database::with(&format!("CREATE TABLE t ({JOINED}, note text); INSERT INTO t (id, note) VALUES (1, 'kept')"));
    let sink = || database.sink("t").upsert(["id"]);
    let optional = || sink().optional_columns(["name", "city"]);
    let row = |id: u8, customer| (id, (json!({"item": "tea"}), customer));
    assert_eq!(database.after(sink(), encoded(&[row(1, ADA), row(1, MISSING)])), "1|tea|||kept");
    assert_eq!(database.after(sink(), encoded(&[row(1, ADA)])), "1|tea|ada|rome|kept");
    assert_eq!(database.after(sink(), encoded(&[row(1, MISSING)])), "1|tea|||kept");

    // An upsert that has stored no columns leaves it open what the `None` stands for.
    database.query("TRUNCATE millpond_cursors; UPDATE t SET name = 'ada'");
    database.after(database.sink("t"), Records::new());
    let refusal = database.after(sink(), encoded(&[row(1, MISSING)]));
    assert!(refusal.contains("list them in `optional_columns`"), "{refusal}");
    assert_eq!(database.after(optional(), encoded(&[row(1, MISSING)])), "1|tea|||kept");
    assert_eq!(database.after(sink(), encoded(&[row(2, MISSING)])), "1|tea|||kept 2|tea|||");
}
