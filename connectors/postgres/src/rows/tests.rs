//! The text of rows, and the layout in their notes.

use std::collections::HashMap;

use serde::Serialize;

use super::*;

#[derive(Clone, Default, Serialize)]
struct Visits {
    count: u64,
    last: Option<String>,
    pages: Vec<&'static str>,
}

/// The names, separated by commas, and the row.
fn row(record: &impl Serialize) -> (String, String) {
    let mut out = Records::new();
    Rows.encode(record, &mut out).unwrap();
    let view = out.iter().next().unwrap();
    let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap_or_default().to_vec()).unwrap();
    (text(view.key()).replace('\0', ","), text(view.value()))
}

fn is(record: impl Serialize, names: &str, values: &str) {
    assert_eq!(row(&record), (names.to_owned(), values.to_owned()));
}

#[test]
fn fields_are_columns_and_tuples_are_columns_without_names() {
    let visits = Visits { count: 2, last: Some("a\tb\\c\nd\re".into()), pages: vec!["x", "y"] };
    is(&visits, "count,last,pages,", r#"2	a\tb\\c\nd\re	["x","y"]"#);
    is(("ada", &visits), ",count,last,pages,", r#"ada	2	a\tb\\c\nd\re	["x","y"]"#);
    is((("ada", 3), 4.5), "", "ada\t3\t4.5");
    is("one line", "", "one line");
    is((Visits::default().last, ()), "", "\\N\t\\N");
    is(HashMap::from([("b", 2), ("a", 1), ("c", 3)]), "a,b,c,", "1\t2\t3");
    is(HashMap::from([(7, true)]), "7,", "true");
}

#[test]
fn of_two_entries_with_one_name_the_last_counts() {
    #[derive(Serialize)]
    struct Extended {
        b: u8,
        #[serde(flatten)]
        more: HashMap<char, u8>,
    }
    is(Extended { b: 1, more: [('c', 2), ('b', 3), ('a', 4)].into() }, "a,b,c,", "4\t3\t2");
    is(HashMap::from([(-7, 1), (10, 2)]), "-7,10,", "1\t2");
}

#[test]
fn each_type_has_a_form_that_postgres_reads() {
    #[derive(Serialize)]
    enum Kind {
        Plain,
        Tagged(u8),
        Full { of: u8 },
        Pair(u8, u8),
    }
    #[derive(Serialize)]
    struct Id(u128);
    #[derive(Serialize)]
    struct Unit;
    is(
        (Kind::Plain, Kind::Tagged(1), Kind::Full { of: 2 }, Kind::Pair(3, 4)),
        "",
        concat!("Plain\t", r#"{"Tagged":1}"#, "\t", r#"{"Full":{"of":2}}"#, "\t", r#"{"Pair":[3,4]}"#),
    );
    is((f64::NAN, f64::NEG_INFINITY, 1e300, 0.1_f32), "", "NaN\t-inf\t1e300\t0.1");
    is(
        (Id(u128::MAX), i128::MIN, 'ö', Unit, false),
        "",
        "340282366920938463463374607431768211455\t-170141183460469231731687303715884105728\tö\t\\N\tfalse",
    );
    assert_eq!(hex(&[0, 255, 16]), "\\x00ff10");
}

#[test]
fn what_has_no_row_is_an_error() {
    let failure = |record: &dyn Fn(&mut Records) -> Result<()>| record(&mut Records::new()).unwrap_err().to_string();
    let zero = failure(&|out| Rows.encode(&("a\0b", 1), out));
    assert!(zero.contains("cannot store text that contains a zero byte"), "{zero}");
    let empty = failure(&|out| Rows.encode(&HashMap::<String, u8>::new(), out));
    assert!(empty.contains("it has no fields"), "{empty}");
    let keys = failure(&|out| Rows.encode(&HashMap::from([((1, 2), 3)]), out));
    assert!(keys.contains("must be names of columns"), "{keys}");
}

#[test]
fn the_name_of_a_type_shows_what_is_missing() {
    fn layout<T: Serialize>() -> String {
        let mut out = Records::new();
        Rows.encode(&None::<T>, &mut out).unwrap();
        String::from_utf8(note::split(out.iter().next().unwrap().note()).0.to_vec()).unwrap()
    }
    assert_eq!([layout::<&str>(), layout::<std::borrow::Cow<str>>(), layout::<Vec<(u8, Visits)>>()], ["v"; 3]);
    assert_eq!(layout::<Box<(u8, Option<[String; 2]>, HashMap<u8, u8>, (Visits,), ())>>(), "-(0(00)?(?)0)");
}

#[test]
fn a_row_has_nothing_of_the_one_before() {
    let mut out = Records::new();
    Rows.encode(&("a", f64::NAN), &mut out).unwrap();
    Rows::encode_with(&Visits::default(), true, &mut out).unwrap();
    Rows.encode(&("a", f64::NAN), &mut out).unwrap();
    let rows: Vec<_> = out.iter().map(|row| (row.key(), row.value(), row.note())).collect();
    assert_eq!(rows[0], rows[2]);
}
