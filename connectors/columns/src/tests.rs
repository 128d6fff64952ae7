//! Records of many types, compared with what Arrow shows of their columns.

use std::collections::{BTreeMap, HashMap};

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::UInt32Type;
use rust_decimal::Decimal;
use serde_json::{Value, json};

use super::*;

fn batch<T: Serialize + DeserializeOwned>(names: &[&str], records: &[T]) -> RecordBatch {
    let columns = Columns::of::<T>(names).unwrap();
    let mut builder = Columns::from_description(&columns.description()).unwrap().builder().unwrap();
    for record in records {
        let mut encoded = Vec::new();
        Encoder::default().encode(record, &mut encoded).unwrap();
        builder.push(&encoded).unwrap();
    }
    let batch = builder.finish().unwrap();
    assert_eq!(batch.schema(), columns.schema());
    assert_eq!(builder.finish().unwrap().num_rows(), 0, "it begins anew");
    batch
}

#[derive(Serialize, Deserialize)]
enum Size {
    Small,
    Large,
}

#[derive(Serialize, Deserialize)]
enum Payment {
    Cash,
    Card { number: String },
}

#[derive(Serialize, Deserialize)]
struct Cents(i64);

#[derive(Serialize, Deserialize)]
struct Nickname(Option<String>);

#[derive(Serialize, Deserialize)]
struct Tree {
    leaves: Vec<Tree>,
}

#[derive(Serialize, Deserialize)]
struct Order {
    id: u32,
    note: Option<String>,
    cents: Cents,
    nickname: Nickname,
    size: Size,
    payment: Payment,
    place: (f64, f64),
    digest: [u8; 4],
    tags: Vec<String>,
    counts: BTreeMap<String, u16>,
    odd: BTreeMap<(u8, u8), u8>,
    large: u128,
    tree: Tree,
    nothing: (),
    deep: Option<Vec<Option<Size>>>,
}

fn order(id: u32) -> Order {
    let is_even = id.is_multiple_of(2);
    Order {
        id,
        note: is_even.then(|| format!("note {id}")),
        cents: Cents(-i64::from(id)),
        nickname: Nickname(is_even.then(|| "x".into())),
        size: if is_even { Size::Small } else { Size::Large },
        payment: if is_even { Payment::Cash } else { Payment::Card { number: id.to_string() } },
        place: (f64::NAN, 0.5),
        digest: [1, 2, 3, 255],
        tags: vec!["a".into(); id as usize],
        counts: [("x".to_owned(), 7)].into(),
        odd: [((1, 2), 3)].into(),
        large: u128::MAX,
        tree: Tree { leaves: vec![Tree { leaves: Vec::new() }] },
        nothing: (),
        deep: is_even.then(|| vec![None, Some(Size::Small)]),
    }
}

#[test]
fn every_kind_of_field_has_a_column() {
    let batch = batch(&[], &[order(0), order(1), order(2)]);
    assert_eq!(batch.num_rows(), 3);
    let text = |name: &str, row: usize| {
        let column = batch.column_by_name(name).unwrap();
        (!column.is_null(row)).then(|| column.as_string::<i32>().value(row).to_owned())
    };
    assert_eq!(batch.column_by_name("id").unwrap().as_primitive::<UInt32Type>().values(), &[0, 1, 2]);
    assert_eq!([text("note", 0), text("note", 1)], [Some("note 0".into()), None]);
    assert_eq!([text("nickname", 0), text("nickname", 1)], [Some("x".into()), None]);
    assert_eq!(text("size", 1).as_deref(), Some("Large"));
    assert_eq!(text("payment", 0).as_deref(), Some("\"Cash\""));
    assert_eq!(text("payment", 1).as_deref(), Some(r#"{"Card":{"number":"1"}}"#));
    assert_eq!(text("odd", 0).as_deref(), Some("[[[1,2],3]]"));
    assert_eq!(text("large", 0), Some(u128::MAX.to_string()));
    assert_eq!(text("tree", 0).as_deref(), Some(r#"{"leaves":[{"leaves":[]}]}"#));
    let types: BTreeMap<String, String> =
        batch.schema().fields().iter().map(|field| (field.name().clone(), field.data_type().to_string())).collect();
    for (name, expected) in [("cents", "Int64"), ("nothing", "Null")] {
        assert_eq!(types[name], expected);
    }
    for (name, expected) in
        [("place", "Struct"), ("digest", "List"), ("tags", "List"), ("counts", "Map"), ("deep", "List")]
    {
        assert!(types[name].starts_with(expected), "{name}: {}", types[name]);
    }
    assert_eq!(batch.column_by_name("tags").unwrap().as_list::<i32>().value_length(2), 2);
}

#[test]
fn tuples_are_columns_and_structs_in_them_add_theirs() {
    #[derive(Serialize, Deserialize)]
    struct Statistics {
        count: u64,
        sum: f64,
    }
    let names = |batch: RecordBatch| -> Vec<String> {
        batch.schema().fields().iter().map(|field| field.name().clone()).collect()
    };
    let pair = || ("a".to_owned(), Statistics { count: 1, sum: 0.5 });
    assert_eq!(names(batch(&["word"], &[pair()])), ["word", "count", "sum"]);
    assert_eq!(names(batch(&[], &[pair()])), ["_1", "count", "sum"]);
    assert_eq!(names(batch(&[], &[7_u8])), ["value"]);
    let refused = |columns: Result<Columns>| columns.unwrap_err().to_string();
    assert!(refused(Columns::of::<(String, u8)>(&["a", "b", "c"])).contains("no column to be named `c`"));
    assert!(refused(Columns::of::<(String, Statistics)>(&["sum"])).contains("two of them are named `sum`"));
    assert!(
        refused(Columns::find(Described { structure: "Vec<..>".into(), names: Vec::new() }))
            .contains("a part of the type is unknown")
    );
}

#[test]
fn a_record_of_another_type_is_an_error() {
    let mut builder = Columns::of::<(String, u64)>(&[""; 0]).unwrap().builder().unwrap();
    assert_eq!(builder.push(&[200, 1]).unwrap_err().kind(), ErrorKind::Program);
}

#[test]
fn flat_records_get_the_same_columns_both_ways() {
    type Flat =
        (bool, i8, i16, i32, i64, u8, u16, u32, u64, f32, f64, String, Option<bool>, Option<i64>, Option<String>);
    let record = |n: i64| -> Flat {
        let (is_even, text) = (n % 2 == 0, "ß".repeat(n as u8 as usize));
        let (bool, number, note) = (is_even.then_some(n > 0), is_even.then_some(n), is_even.then(|| text.clone()));
        (is_even, n as _, n as _, n as _, n, n as _, n as _, n as _, n as _, n as _, n as _, text, bool, number, note)
    };
    let columns = Columns::of::<Flat>(&[""; 0]).unwrap();
    let mut builders = [columns.builder().unwrap(), ColumnsBuilder { flat: None, ..columns.builder().unwrap() }];
    assert!(builders[0].flat.is_some());
    for n in [0, 1, -1, 250, 251, -126, 65_536, 1 << 32, i64::MAX, i64::MIN] {
        let mut encoded = Vec::new();
        codec::encode(&record(n), &mut encoded).unwrap();
        builders.iter_mut().for_each(|builder| builder.push(&encoded).unwrap());
        for length in 0..encoded.len() {
            assert!(columns.builder().unwrap().push(&encoded[..length]).is_err(), "{n}, cut at {length}");
        }
        encoded.push(0);
        assert!(columns.builder().unwrap().push(&encoded).is_err(), "{n}, with a byte too many");
    }
    let [flat, general] = builders.map(|mut builder| builder.finish().unwrap());
    assert_eq!(flat, general);
}

fn shown(batch: &RecordBatch) -> Value {
    serde_arrow::from_record_batch(batch).unwrap()
}

#[test]
fn both_codecs_give_the_same_columns() {
    let named = batch(&[], &[0, 1, 2].map(|id| (order(id), json!([id]))));
    let (extra, columns) = named.columns().split_last().unwrap();
    assert_eq!(columns, batch(&[], &[0, 1, 2].map(order)).columns());
    assert_eq!(extra.as_string::<i32>().value(2), "[2]");
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Refund {
    #[serde(skip_serializing_if = "is_default")]
    refunded: bool,
    #[serde(skip_serializing_if = "Clone::clone")]
    open: bool,
    #[serde(skip_serializing_if = "is_usual")]
    days: u8,
}

fn is_usual(days: &u8) -> bool {
    *days == 14
}

impl Default for Refund {
    fn default() -> Self {
        Refund { refunded: false, open: true, days: 14 }
    }
}

#[test]
fn a_skipped_field_has_its_value_or_is_refused() {
    let full = Refund { refunded: true, open: false, days: 1 };
    let rows = shown(&batch(&[], &[full.clone(), Refund { days: 2, ..Refund::default() }, full.clone()]));
    assert_eq!(rows, json!([full, {"refunded": false, "open": true, "days": 2}, full]));

    // Sinks stage these bytes.
    let mut encoded = Vec::new();
    Encoder::default().encode(&Refund { days: 2, ..Refund::default() }, &mut encoded).unwrap();
    assert_eq!(encoded, b"\xFF\xC1mpond\x02\xBF\xC8\x68refunded\xF4\xC8\x64open\xF5\x64days\x02\xFF");
    assert!(refusal(Refund::default()).contains("skips field `days`"));
    assert!(refusal((1, vec![Some(Refund::default())])).contains("skips field `days`"));
}

fn refusal<T: Serialize + DeserializeOwned>(record: T) -> String {
    Encoder::default().encode(&record, &mut Vec::new()).unwrap_err().to_string()
}

#[test]
fn skipped_fields_need_no_default_and_a_skipped_some_is_not_null() {
    #[derive(Default, Serialize, Deserialize)]
    struct Report {
        #[serde(skip_serializing_if = "is_default")]
        tags: Vec<String>,
        #[serde(skip_serializing_if = "is_default")]
        errors: u8,
        #[serde(skip_serializing_if = "is_default")]
        note: Option<String>,
        #[serde(skip_serializing_if = "is_euro")]
        currency: Option<String>,
    }
    fn is_euro(currency: &Option<String>) -> bool {
        currency.as_deref() == Some("EUR")
    }
    let rows = shown(&batch(&[], &[Report::default()]));
    assert_eq!(rows, json!([{"tags": [], "errors": 0, "note": null, "currency": null}]));
    assert!(refusal(Report { currency: Some("EUR".into()), ..Report::default() }).contains("skips field `currency`"));
}

#[test]
fn a_state_shows_its_skipped_fields_and_a_key_does_not() {
    let (value, mut state, mut key) = ((7_u8, Refund::default()), Vec::new(), Vec::new());
    codec::Codec::new().encode(&value, &mut state).unwrap();
    codec::KeyCodec::of::<(u8, Refund)>().encode(&value, &mut key).unwrap();
    let builder = ColumnBuilder::new("value", Structure::of::<(u8, Refund)>()).unwrap();
    assert_eq!(Vec::from_iter(builder.unknown_fields(&state, false)), [(1, "days")]);
    assert_eq!(Vec::from_iter(builder.unknown_fields(&key, true)), [(1, "refunded"), (1, "open"), (1, "days")]);
}

#[test]
fn a_skipped_some_in_a_key_is_not_null() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Market {
        #[serde(skip_serializing_if = "is_default")]
        region: Option<String>,
        #[serde(default = "euro", skip_serializing_if = "is_euro")]
        currency: Option<String>,
    }
    fn euro() -> Option<String> {
        Some("EUR".into())
    }
    fn is_euro(currency: &Option<String>) -> bool {
        *currency == euro()
    }
    let (keys, builder) =
        (codec::KeyCodec::of::<Market>(), ColumnBuilder::new("key", Structure::of::<Market>()).unwrap());
    for (currency, unknown) in [(None, vec![]), (euro(), vec![(1, "currency")])] {
        let (market, mut key) = (Market { region: None, currency }, Vec::new());
        keys.encode(&market, &mut key).unwrap();
        assert_eq!(Vec::from_iter(builder.unknown_fields(&key, true)), unknown);
        assert_eq!(codec::decode::<Market>(&key).unwrap(), market);
        assert!(keys.finds(&key));
    }
}

#[test]
fn a_field_that_skips_two_numbers_shows_neither() {
    #[derive(Serialize, Deserialize)]
    #[serde(bound = "T: Default + PartialEq + From<u32> + Serialize + DeserializeOwned")]
    struct Terms<T, const N: u32> {
        #[serde(default = "usual::<_, N>", skip_serializing_if = "is_blank::<_, N>")]
        limit: T,
    }
    fn usual<T: From<u32>, const N: u32>() -> T {
        N.into()
    }
    fn is_blank<T: Default + PartialEq + From<u32>, const N: u32>(limit: &T) -> bool {
        is_default(limit) || *limit == N.into()
    }
    assert!(refusal(Terms::<u32, 14> { limit: 14 }).contains("skips field `limit`"));
    assert!(refusal(Terms::<f64, 3600> { limit: 3600.0 }).contains("skips field `limit`"));
    assert!(refusal(Terms::<Decimal, 5000> { limit: 5000.into() }).contains("skips field `limit`"));
    assert!(refusal(Terms::<_, 65_535> { limit: Some(65_535_u32) }).contains("skips field `limit`"));
}

#[test]
fn decimals_hash_maps_and_json_values_come_back_from_columns() {
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Account {
        #[serde(skip_serializing_if = "is_default")]
        balance: Decimal,
        #[serde(skip_serializing_if = "is_default")]
        refunds: HashMap<i8, Vec<Refund>>,
        #[serde(skip_serializing_if = "is_default")]
        details: Value,
        limits: Option<(Decimal, u128, f32, char)>,
    }
    let refunds = (-2..2).map(|key| (key, vec![Refund { days: 3, ..Refund::default() }])).collect();
    let (details, limits) =
        (json!({"id": u64::MAX, "ratio": 0.9372848283829921}), Some((Decimal::MAX, u128::MAX, 0.1, 'é')));
    let records =
        [(1_u8, Account::default()), (2, Account { balance: Decimal::new(-1250, 2), refunds, details, limits })];
    let (columns, mut read) = (Columns::of::<(u8, Account)>(&[""; 0]).unwrap(), Vec::<(u8, Account)>::new());
    columns
        .read(batch(&[], &records).columns(), 2, &mut |bytes| codec::decode(bytes).map(|record| read.push(record)))
        .unwrap();
    assert_eq!(read, records);
}

#[test]
fn a_state_with_an_unknown_part_is_json_text() {
    let mut builder = ColumnBuilder::new("value", Structure::parse_partly("Vec<..>")).unwrap();
    [&b"\xFF\xC1mpond\x02\x9F\x07\xFF"[..], &[0], &[1, 7]].iter().for_each(|value| builder.push(value).unwrap());
    assert_eq!(
        Vec::from_iter(builder.finish().unwrap().as_string::<i32>().iter().flatten()),
        ["[7]", "[]", "\"0107\""]
    );
}
