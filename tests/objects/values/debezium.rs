//! Tables from the records of real Debezium. `tests/recordings/changes.sql` has the statements.

use std::collections::BTreeMap;

use millpond::schemas::{Debezium, DebeziumChange};
use millpond_chaos::{Outgoing, Producer};

use super::*;

const BODY: &str = "A text that is stored outside of its row";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Document {
    views: i32,
    body: String,
}

/// Returns a topic with the first records of a table.
fn recorded(table: &str, count: usize) -> String {
    let lines = include_str!("../../recordings/debezium.jsonl").lines();
    let lines = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
    let (lines, topic) = (Vec::from_iter(lines.filter(|line| line["table"] == table)), topic());
    let records = lines[..count].iter().map(|line| {
        let text = |part: &str| json!({"schema": lines[0]["schemas"][part], "payload": line[part]}).to_string();
        let record = match line["value"] {
            Value::Null => Outgoing::tombstone(text("key")),
            _ => Outgoing::value(text("value")).key(text("key")),
        };
        let headers = line["headers"]["simple"].as_object().unwrap();
        headers.iter().fold(record, |record, (name, value)| record.header(name.as_str(), value.as_str().unwrap()))
    });
    Producer::new(brokers()).unwrap().produce(&topic, records).unwrap();
    topic
}

fn changes<'g, K: Record, R: Record>(graph: &Graph<'g>, topic: &str) -> DStream<'g, DebeziumChange<K, R>> {
    graph.source("in", KafkaSource::subscribe(brokers(), [topic]).with_decoder(Debezium::<K, R>::json()))
}

#[test]
fn an_update_and_a_changed_key_keep_the_large_value_of_each_type() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Kinds {
        views: i32,
        #[serde(rename = "body")]
        text: Option<String>,
        settings: String,
        picture: Vec<u8>,
        words: Vec<String>,
        ints: Vec<i32>,
        longs: Vec<i64>,
        uuids: Vec<uuid::Uuid>,
        pictures: Vec<Vec<u8>>,
        labels: BTreeMap<String, String>,
    }
    let row = |count: usize, views: i32| {
        let topic = recorded("kinds", count);
        let found = first(|graph| {
            let updates = changes::<i32, Kinds>(graph, &topic).to_table("rows").updates();
            updates.flat_map(move |(key, row)| row.filter(|row| row.views == views).map(|row| (key, row)))
        });
        found.unwrap()
    };
    let (_, inserted) = row(1, 1);
    assert_eq!((inserted.text.as_deref(), &*inserted.labels["colour"]), (Some(BODY), "green"));
    assert_eq!(row(2, 2), (1, Kinds { views: 2, ..inserted.clone() }));
    assert_eq!(row(5, 3), (2, Kinds { views: 3, ..inserted }));
}

#[test]
fn a_key_of_two_columns_changes_twice() {
    let topic = recorded("stock", 7);
    let found = first(|graph| {
        let updates = changes::<(String, i64), Document>(graph, &topic).to_table("rows").updates();
        updates.filter(|((_, item), _)| *item > 1)
    });
    let key = (r#"a,"b"=\ {ü}"#.to_owned(), (1_i64 << 53) + 1);
    assert_eq!(found.unwrap(), (key, Some(Document { views: 3, body: BODY.into() })));
}

fn updated(row: Option<Document>) -> Option<String> {
    row.filter(|row| row.views == 2).map(|row| row.body)
}

#[test]
fn a_placeholder_without_a_table_is_refused_only_in_a_field_of_the_row() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Views {
        views: i32,
    }
    let topic = recorded("documents", 2);
    let error =
        first(|graph| changes::<i32, Document>(graph, &topic).flat_map(|change| updated(change.row))).unwrap_err();
    assert!(error.kind() == ErrorKind::Configuration && error.to_string().contains("column `body`"), "{error}");
    let narrow =
        first(|graph| changes::<i32, Views>(graph, &topic).flat_map(|change| change.row).filter(|row| row.views == 2));
    assert_eq!(narrow.unwrap().views, 2);
}

#[test]
fn a_placeholder_is_refused_on_its_way_to_a_table_of_pairs() {
    let topic = recorded("documents", 2);
    let outcome = first(|graph| {
        let pairs = changes::<i32, Document>(graph, &topic).map(|change| (change.key, change.row));
        pairs.to_table("rows").updates().flat_map(|(_, row)| updated(row))
    });
    let error = outcome.unwrap_err().to_string();
    assert!(error.contains("column `body` has Debezium's placeholder"), "{error}");
}

#[test]
fn a_placeholder_is_refused_beside_a_table_and_in_a_function_before_it() {
    let topic = recorded("documents", 2);
    let beside = first(|graph| {
        let changes = changes::<i32, Document>(graph, &topic);
        let rows = changes.clone().to_table("rows").updates().map(|(_, row)| row);
        rows.union(changes.map(|change| change.row)).flat_map(updated)
    });
    let before = first(|graph| {
        let upper = |row: Document| Document { body: row.body.to_uppercase(), ..row };
        let changes = changes::<i32, Document>(graph, &topic)
            .map(move |change| DebeziumChange { row: change.row.map(upper), ..change });
        changes.to_table("rows").updates().flat_map(|(_, row)| updated(row))
    });
    for error in [beside, before].map(|outcome| outcome.unwrap_err().to_string()) {
        assert!(error.contains("column `body` has Debezium's placeholder"), "{error}");
    }
}
