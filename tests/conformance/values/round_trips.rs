//! Every value comes back after SIGKILL, or is refused before it is acknowledged or committed.

use millpond::inspect::read_state;
use serde_json::Value;

use super::assert_says;
use super::places::{KEYS, LOGS, Migrations, STATES};
use super::process::Pond;
use super::tables::Table::{self, *};

const TABLES: [Table; 10] = [Ordinary, Decimal, Json, Wallet, Visitors, Tagged, Adjacent, Untagged, Flat, Bill];

#[test]
fn ordinary_values_come_back_from_every_place() {
    for table in TABLES {
        Pond::with(&[LOGS, KEYS, STATES].concat(), table).assert_has(table, Migrations::None);
    }
}

#[test]
fn tools_read_keyed_state_without_the_types() {
    let pond = Pond::with(&[KEYS, STATES].concat(), Ordinary);
    let state = read_state(&pond.path().join("pond")).unwrap();
    for place in [KEYS, STATES].concat() {
        let mut shown = String::new();
        for operator in state
            .operators()
            .iter()
            .chain(state.panes())
            .filter(|known| known.name.split(['/', '.']).next() == Some(place))
        {
            let scanned = state.scan(&operator.name, |entry| {
                shown += &serde_json::to_string(&entry).expect(place);
                Ok(true)
            });
            scanned.expect(place);
        }
        assert_says(
            &format!("{place}: {shown}"),
            &[r#""amount":"19.9"#, r#""rate":0.30000000000000004"#, r#""currency 8":8"#],
        );
    }
}

#[test]
fn tools_show_values_and_find_keys_as_json() {
    for table in [Decimal, Json, Wallet, Flat, Bill, Event, Untagged] {
        let pond = Pond::with(&["state", "key"], table);
        let state = read_state(&pond.path().join("pond")).unwrap();
        let get = |operator, key: &str| {
            let mut shown = None;
            let found = state.get(operator, key, |entry| {
                shown = Some(serde_json::to_value(entry.value).unwrap());
                Ok(())
            });
            found.map(|_| shown).map_err(|error| error.to_string())
        };
        for (number, value) in table.values().iter().enumerate() {
            let key = serde_json::to_string(value).unwrap();
            assert_eq!(get("state", &number.to_string()), Ok(serde_json::to_value(value).ok()), "{table:?}");
            assert_eq!(get("key", &key), Ok(Some(Value::from(number))), "{table:?}: {key}");
        }
    }
}

#[test]
fn a_rare_value_that_cannot_come_back_is_never_acknowledged_or_committed() {
    let (all, some) = ([LOGS, KEYS, STATES].concat(), vec!["pushed", "key", "state", "window", "tumbling"]);
    for (table, cause, places) in [(Basket, "articles", all), (Alike, "fee", some.clone()), (Stock, "negative", some)] {
        for place in places {
            let when = if LOGS.contains(&place) { "not acknowledged" } else { "batch 1 not committed" };
            assert_says(&format!("{place}: {:?}", Pond::new(&[place]).write(table)), &[when, cause]);
        }
    }
}
