//! Functions and operators for JSON text.

use millpond::StateBackend;
use millpond_sql::{Format, StateTables};

use crate::assert_contains;
use crate::state::{counted, text};

#[test]
fn parts_of_json_are_found_by_name_position_and_path() {
    let pond = counted(StateBackend::Memory, "apple");
    let tables = StateTables::new(pond.directory()).unwrap();
    let json = r#"{"a": "x", "n": 12345678901234567890.10, "z": null, "l": [1, {"b.c": "é,]"}, 3], "e": {}}"#;
    let ask = |what: &str| {
        text(&tables, Format::Csv, &format!(r#"select {what} as r from "last-visits", (select '{json}' as j)"#))
    };
    for truth in [
        "cast(outcome ->> 'Ok' as int) = 7",
        r#"j -> 'a' = '"x"' and 'x' = j ->> 'a' and not j ->> 'a' <> j ->> '$.a'"#,
        "j ->> 'n' = '12345678901234567890.10'",
        "j ->> 'z' is null and j -> 'z' = 'null' and j -> 'e' -> 'a' is null and j -> 'l' -> 3 is null and j -> 0 is null",
        "j -> 'l' -> 1 ->> 'b.c' like 'é,%' and j -> 'l' ->> -1 in ('3')",
        "'xy' = j ->> 'a' || 'y' and 'y' || j ->> 'a' = 'yx' and j ->> 'a' between 'w' and j ->> 'a'",
        r#"json_extract_string(j, '$.l[1]."b.c"') = 'é,]' and json_extract(null, 'a') is null"#,
    ] {
        assert_eq!(ask(truth).expect(truth), "r\ntrue\n", "{truth}");
    }
    assert_contains(ask("key_1 -> 'a'").unwrap_err(), "not JSON");
    assert_contains(ask("j -> '$.l[*]'").unwrap_err(), "is no path");
    assert_contains(ask("last ->> 'card'").unwrap_err(), "column['name']");
}
