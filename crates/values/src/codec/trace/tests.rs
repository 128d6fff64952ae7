use super::*;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::net::IpAddr;
use std::num::{NonZeroI8, NonZeroU64};
use std::time::Duration;

/// Defines types for tests of their structure.
macro_rules! types {
    ($($item:item)*) => { $(#[derive(Serialize, Deserialize)] #[allow(dead_code, reason = "only described")] $item)* };
}

types! {
    struct Order { card: String, cents: u64, kind: Kind }
    enum Kind { Plain, Rushed(u8), Split { parts: Vec<u32> } }
    enum Size { Small, Large(f32, f64), Other(Box<Size>) }
    struct Tree { left: Option<Box<Tree>>, n: u8 }
    struct Pair<A, B>(A, B);
    struct Named<T> { of: T }
    struct Nothing;
}

const KIND: &str = "Kind = Plain | Rushed(u8) | Split { parts: Vec<u32> }";
const SIZE: &str = "Size = Small | Large(f32, f64) | Other(Size)";

fn text_of<T: DeserializeOwned>() -> String {
    Shape::of::<T>().text().to_owned()
}

#[test]
fn plain_types_read_as_in_code() {
    assert_eq!(text_of::<u64>(), "u64");
    assert_eq!(text_of::<(i64, Option<String>)>(), "(i64, Option<String>)");
    assert_eq!(text_of::<BTreeMap<String, Vec<u8>>>(), "Map<String, Vec<u8>>");
    assert_eq!(text_of::<([u8; 3], (), char, i8, bool)>(), "([u8; 3], (), char, i8, bool)");
    assert_eq!(text_of::<Nothing>(), "Nothing");
    assert_eq!(text_of::<(NonZeroU64, NonZeroI8)>(), "(u64, i8)");
}

#[test]
fn long_arrays_are_seen() {
    struct Kinds;

    impl<'de> Deserialize<'de> for Kinds {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            struct Each;
            impl<'de> serde::de::Visitor<'de> for Each {
                type Value = Kinds;

                fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str("100 kinds")
                }

                fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut kinds: A) -> Result<Kinds, A::Error> {
                    while kinds.next_element::<Kind>()?.is_some() {}
                    Ok(Kinds)
                }
            }
            deserializer.deserialize_tuple(100, Each)
        }
    }

    assert_eq!(text_of::<(Kinds, u8)>(), format!("([Kind; 100], u8); {KIND}"));
}

#[test]
fn enums_are_seen_whole_wherever_they_are() {
    assert_eq!(text_of::<Order>(), format!("Order {{ card: String, cents: u64, kind: Kind }}; {KIND}"));
    assert_eq!(text_of::<Kind>(), KIND);
    assert_eq!(text_of::<Option<Kind>>(), format!("Option<Kind>; {KIND}"));
    assert_eq!(text_of::<Vec<(u8, Option<Kind>)>>(), format!("Vec<(u8, Option<Kind>)>; {KIND}"));
    assert_eq!(text_of::<HashMap<Size, Kind>>(), format!("Map<Size, Kind>; {SIZE}; {KIND}"));
    assert_eq!(text_of::<(Size, Vec<Kind>, Kind)>(), format!("(Size, Vec<Kind>, Kind); {SIZE}; {KIND}"));
    assert_eq!(text_of::<Result<Kind, Size>>(), format!("Result = Ok(Kind) | Err(Size); {KIND}; {SIZE}"));
}

impl PartialEq for Size {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Size {}

impl std::hash::Hash for Size {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

#[test]
fn types_of_one_name_are_told_apart() {
    assert_eq!(
        text_of::<Pair<Named<u8>, Named<Named<String>>>>(),
        "Pair(Named, Named#2); Named { of: u8 }; Named#2 { of: Named#3 }; Named#3 { of: String }"
    );
}

#[test]
fn recursive_types_have_an_end() {
    types! {
        enum Expr { Negated(Box<Expr>), Sum(Vec<Expr>), Call { name: Name, arguments: BTreeMap<String, Expr> }, Zero }
        enum Name { Short(char), Long(Option<String>) }
        // A variant that leads to another enum follows one that ends, and the path there goes through types that are
        // being read.
        struct Loop { next: Left }
        enum Left { End, Right(Box<Right>) }
        enum Right { Left(Left, Option<Box<Loop>>), Kind(Kind), Size(Size) }
    }
    assert_eq!(text_of::<Tree>(), "Tree { left: Option<Tree>, n: u8 }");
    assert_eq!(
        text_of::<Expr>(),
        "Expr = Negated(Expr) | Sum(Vec<Expr>) | Call { name: Name, arguments: Map<String, Expr> } | Zero; \
         Name = Short(char) | Long(Option<String>)"
    );
    assert_eq!(
        text_of::<Loop>(),
        format!(
            "Loop {{ next: Left }}; Left = End | Right(Right); Right = Left(Left, Option<Loop>) | Kind(Kind) | Size(Size); {KIND}; {SIZE}"
        )
    );
}

#[test]
fn a_type_inside_itself_that_serde_does_not_name_has_an_end() {
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Nested(Vec<(Nested, Nested)>);

    let text = text_of::<(Nested, u8)>();
    assert!(text.starts_with("(Vec<[Vec<[Vec<") && text.contains("..") && text.ends_with(", u8)"), "{text}");
}

#[test]
fn types_far_inside_others_are_seen() {
    type Deep<T> = Vec<Option<Named<T>>>;
    let text = text_of::<Deep<Deep<Deep<Deep<Deep<Deep<Deep<Deep<Deep<Deep<Kind>>>>>>>>>>>();
    assert!(text.ends_with(&format!("Named#10 {{ of: Kind }}; {KIND}")), "{text}");
}

#[test]
fn a_type_that_occurs_everywhere_costs_no_more_than_one_that_occurs_once() {
    // Each type contains the previous one twice. Reading all occurrences in full would take 2^40 steps.
    macro_rules! doubled {
        ($first:ident $($name:ident)*) => { doubled!(@ $first; $($name)*); };
        (@ $before:ident; $name:ident $($rest:ident)*) => {
            types! { struct $name { a: Option<Box<$before>>, b: Vec<$before> } }
            doubled!(@ $name; $($rest)*);
        };
        (@ $last:ident;) => { type Last = $last; };
    }
    doubled!(Kind A B C D E F G H I J K L M N O P Q R S T U V W X Y Z A1 B1 C1 D1 E1 F1 G1 H1 I1 J1 K1 L1 M1 N1);
    assert!(text_of::<Last>().ends_with(KIND));
}

#[test]
fn types_that_check_their_values_are_seen() {
    /// A non-empty range with a start above 0.
    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "(u32, u32)")]
    struct Range;

    impl TryFrom<(u32, u32)> for Range {
        type Error = &'static str;

        fn try_from((from, to): (u32, u32)) -> Result<Self, &'static str> {
            if 0 < from && from < to { Ok(Range) } else { Err("empty") }
        }
    }

    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "Vec<u8>")]
    struct NotEmpty;

    impl TryFrom<Vec<u8>> for NotEmpty {
        type Error = &'static str;

        fn try_from(values: Vec<u8>) -> Result<Self, &'static str> {
            if values.is_empty() { Err("empty") } else { Ok(NotEmpty) }
        }
    }

    /// Year, day of the year, and time with offset, as read by the `time` crate.
    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "(i32, u16, u8, u8, u8, u32, i8, i8, i8)")]
    struct DateTime;

    impl TryFrom<(i32, u16, u8, u8, u8, u32, i8, i8, i8)> for DateTime {
        type Error = &'static str;

        fn try_from(parts: (i32, u16, u8, u8, u8, u32, i8, i8, i8)) -> Result<Self, &'static str> {
            if (1..=366).contains(&parts.1) && parts.2 < 24 { Ok(DateTime) } else { Err("no date") }
        }
    }

    assert_eq!(text_of::<(Range, NotEmpty, NotEmpty, Kind)>(), format!("([u32; 2], Vec<u8>, Vec<u8>, Kind); {KIND}"));
    assert_eq!(
        text_of::<(Vec<DateTime>, Range, Kind)>(),
        format!("(Vec<(i32, u16, u8, u8, u8, u32, i8, i8, i8)>, [u32; 2], Kind); {KIND}")
    );
    assert!(
        text_of::<(IpAddr, Duration, OsString, i8)>().starts_with("(IpAddr, Duration, OsString, i8); IpAddr = V4(")
    );
}

#[test]
fn what_no_value_leads_to_is_left_out_and_all_else_is_seen() {
    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct Refuses;

    impl TryFrom<String> for Refuses {
        type Error = &'static str;

        fn try_from(_: String) -> Result<Self, &'static str> {
            Err("never")
        }
    }

    types! {
        enum Contact { Phone(u8, Refuses, u64), Letter { to: String } }
        struct Person { kind: Kind, contact: Contact, again: Contact, name: Refuses, size: Size }
    }
    assert!(text_of::<Person>().contains("name: String, size: Size }") && text_of::<Person>().ends_with(SIZE));
    assert_eq!(
        Shape::of::<Person>().text_of_tracer_2(),
        format!(
            "Person {{ kind: Kind, contact: Contact, again: Contact, name: String, size: .. }}; {KIND}; \
             Contact = Phone(u8, String, ..) | Letter {{ to: String }}"
        )
    );
}

#[test]
fn a_type_of_which_nothing_is_seen_is_known_by_its_name() {
    #[derive(Debug)]
    struct Anything;

    impl<'de> Deserialize<'de> for Anything {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            deserializer.deserialize_any(serde::de::IgnoredAny).map(|_| Anything)
        }
    }

    assert_eq!(text_of::<Anything>(), "any");
    let text = Shape::of::<Anything>().text_of_tracer_2();
    assert!(text.contains("Anything") && text.ends_with("(not traced)"), "{text}");
    assert!(!Shape::of::<Anything>().is_flat());
}

#[test]
fn a_long_text_is_cut_and_still_differs_after_a_change_behind_the_cut() {
    type Long<T> = (Pair<u8, [Named<T>; 2]>, T);
    fn long<T: DeserializeOwned>() -> String {
        Shape::shortened(format!("{}{}", "ä".repeat(TEXT_LIMIT_BYTES), text_of::<Long<T>>()))
    }
    assert!(long::<u8>().len() < TEXT_LIMIT_BYTES + 40);
    assert_ne!(long::<u8>(), long::<i8>());
}

#[test]
fn flat_types_keep_nothing_on_the_heap() {
    assert!(Shape::of::<(u64, Option<f32>, NonZeroU64, [Pair<u8, Nothing>; 20])>().is_flat());
    for flat in [
        Shape::of::<String>().is_flat(),
        Shape::of::<Order>().is_flat(),
        Shape::of::<Tree>().is_flat(),
        Shape::of::<Size>().is_flat(),
    ] {
        assert!(!flat);
    }
}

#[test]
fn the_neighbours_of_parts_that_describe_themselves_are_seen() {
    types! {
        #[serde(tag = "type")] enum Tagged { Card { cents: u64 } }
        struct Flat { #[serde(flatten)] order: Order }
        struct Event { how: Tagged, flat: Option<Flat>, price: rust_decimal::Decimal, kind: Kind }
        enum Row { Events(Vec<Event>, u8), Size(Size) }
    }
    let event = "Event { how: any, flat: Option<any>, price: decimal, kind: Kind }";
    assert_eq!(text_of::<Event>(), format!("{event}; {KIND}"));
    assert_eq!(text_of::<Row>(), format!("Row = Events(Vec<Event>, u8) | Size(Size); {event}; {SIZE}; {KIND}"));
}

#[test]
fn a_map_with_decimal_keys_has_a_fixed_form_like_one_with_texts() {
    let structure = Structure::of::<BTreeMap<rust_decimal::Decimal, u8>>().unwrap();
    assert!(!structure.is_free_form(structure.root()));
}

#[test]
fn fields_have_their_real_names() {
    types! {
        struct Aliased { #[serde(alias = "a", alias = "z")] cents: u64, #[serde(rename = "x.y")] kind: Kind }
    }
    assert_eq!(text_of::<Aliased>(), format!("Aliased {{ cents: u64, \"x.y\": Kind }}; {KIND}"));
    assert!(Structure::of::<Aliased>().unwrap().field("x.y").is_some());
}

#[test]
fn only_types_without_code_of_their_own_are_trusted() {
    types! {
        #[serde(from = "u8")] struct Converted;
        struct Wrapped(Option<Box<Converted>>);
    }
    impl From<u8> for Converted {
        fn from(_: u8) -> Self {
            Converted
        }
    }
    assert!(Shape::of::<(String, Vec<usize>, Option<crate::Datum>)>().is_simple);
    assert!(Shape::of::<(Order, Tree, rust_decimal::Decimal, uuid::Uuid, chrono::DateTime<chrono::Utc>)>().is_plain);
    assert!(!Shape::of::<Wrapped>().is_plain);
}
