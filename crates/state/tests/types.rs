//! What a checkpoint records about the types of keys and values, and which changes it finds.
#![allow(dead_code, reason = "the types are described, not used")]

mod common;

use common::*;
use millpond_state::{OperatorSpec, StateBackend, StateValue, StoreOptions};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::num::NonZeroU32;

/// Sixteen bytes, as `uuid` reads an id.
#[derive(Clone, Debug, PartialEq)]
struct Id([u8; 16]);

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = Id;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("16 bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Id, E> {
                bytes.try_into().map(Id).map_err(|_| E::invalid_length(bytes.len(), &self))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

/// A date as text, as `chrono` reads one.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(try_from = "String", into = "String")]
struct Day(String);

impl TryFrom<String> for Day {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let parts: Vec<Option<u32>> = text.split('-').map(|part| part.parse().ok()).collect();
        match parts[..] {
            [Some(_), Some(1..=12), Some(1..=31)] => Ok(Day(text)),
            _ => Err(format!("{text:?} is no date")),
        }
    }
}

impl From<Day> for String {
    fn from(day: Day) -> String {
        day.0
    }
}

/// Writes a checkpoint of an operator with this type, without any keys.
fn store<V: StateValue>(pond: &Pond) {
    let (store, _operator) = pond.open_with::<V>("state");
    pond.checkpoint(&store, 1);
}

/// Stores the first type `State` and opens the second one, which has the same path.
macro_rules! refusal_after_change {
    ({ $($stored:item)* } to { $($wanted:item)* }) => {{
        let pond = Pond::small();
        {
            $(#[derive(Serialize, Deserialize, Clone)] $stored)*
            store::<State>(&pond);
        }
        $(#[derive(Serialize, Deserialize, Clone)] $wanted)*
        refusal::<State>(&pond, OperatorSpec::new("state", "test"))
    }};
}

#[test]
fn a_change_in_a_later_variant_of_an_optional_enum_is_refused() {
    let error = refusal_after_change!({
        struct State { kind: Option<Kind> }
        enum Kind { Plain, Rushed(u8) }
    } to {
        struct State { kind: Option<Kind> }
        enum Kind { Plain, Rushed(i16) }
    });
    assert!(error.contains("stores State { kind: Option<Kind> }; Kind = Plain | Rushed(u8) in"), "{error}");
    assert!(error.contains("wants State { kind: Option<Kind> }; Kind = Plain | Rushed(i16)."), "{error}");
}

#[test]
fn a_change_in_a_type_with_two_enums_is_refused() {
    let error = refusal_after_change!({
        struct State { kind: Kind, size: Size, count: u8 }
        enum Kind { Plain, Rushed(u8), Split }
        enum Size { Small, Large { grams: u32 } }
    } to {
        struct State { kind: Kind, size: Size, count: i8 }
        enum Kind { Plain, Rushed(u8), Split }
        enum Size { Small, Large { grams: u32 } }
    });
    assert!(
        error.contains("count: u8 }; Kind = Plain | Rushed(u8) | Split; Size = Small | Large { grams: u32 }"),
        "{error}"
    );
}

#[test]
fn a_change_beside_an_id_a_date_and_a_number_that_is_not_zero_is_refused() {
    let error = refusal_after_change!({
        struct State { id: Id, days: Vec<Day>, number: NonZeroU32, cents: u64 }
    } to {
        struct State { id: Id, days: Vec<Day>, number: NonZeroU32, cents: i64 }
    });
    assert!(error.contains("stores State { id: bytes, days: Vec<String>, number: u32, cents: u64 }"), "{error}");
}

#[test]
fn a_changed_type_of_keys_is_refused_unless_there_are_no_keys() {
    let spec = || OperatorSpec::<u64>::new("state", "test");
    let (pond, empty) = (Pond::small(), Pond::small());
    for (pond, keys) in [(&pond, &[("a", Some(1))][..]), (&empty, &[])] {
        let store = pond.open();
        let operator = store.operator(spec().keys::<String>()).unwrap();
        put(&store, &operator, keys);
        pond.checkpoint(&store, 1);
    }
    let error = refusal(&pond, spec().keys::<u32>());
    assert!(error.contains("keys of the type String in this checkpoint, the code now has u32."), "{error}");
    pond.open().operator(spec().keys::<String>()).unwrap();
    empty.open().operator(spec().keys::<u32>()).unwrap();
}

#[test]
fn a_field_of_a_key_that_is_skipped_from_now_on_is_refused() {
    use millpond_connector::codec::KeyCodec;

    #[derive(Serialize, Deserialize)]
    struct Shop {
        name: String,
    }
    #[derive(Serialize, Deserialize)]
    #[serde(rename = "Shop")]
    struct Skipping {
        #[serde(default, skip_serializing_if = "String::is_empty")]
        name: String,
    }
    let (pond, spec) = (Pond::small(), || OperatorSpec::<u64>::new("state", "test"));
    {
        let store = pond.open();
        let operator = store.operator(spec().keys::<Shop>()).unwrap();
        put(&store, &operator, &[("a", Some(1)), ("", Some(2))]);
        pond.checkpoint(&store, 1);
    }
    pond.open().operator(spec().keys::<Shop>().key_codec(KeyCodec::of::<Shop>())).unwrap();
    let error = refusal(&pond, spec().keys::<Skipping>().key_codec(KeyCodec::of::<Skipping>()));
    assert!(error.contains("the type of the keys has changed"), "{error}");
}

#[test]
fn the_type_of_keys_stays_recorded_when_a_program_does_not_name_it() {
    let pond = Pond::small();
    for batch in 1..=2 {
        let store = pond.open();
        let spec = OperatorSpec::<u64>::new("state", "test");
        let operator = store.operator(if batch == 1 { spec.keys::<String>() } else { spec }).unwrap();
        put(&store, &operator, &[("a", Some(1))]);
        pond.checkpoint(&store, batch);
    }
    refusal(&pond, OperatorSpec::<u64>::new("state", "test").keys::<u32>());
}

/// The types of the checkpoints in `data/manifest-version-1`, which say of them:
///
/// - `orders`: `Order { card: String, kind: Option<Kind> }; Kind = 4294967294:Plain`
/// - `visits`: `types::version_1::Visit (not traced)`
mod version_1 {
    use super::*;

    #[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
    pub(super) struct Order {
        pub(super) card: String,
        pub(super) kind: Option<Kind>,
    }

    #[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
    pub(super) enum Kind {
        Plain,
        Rushed(u8),
    }

    #[derive(Serialize, Deserialize, Clone, Debug, PartialEq)]
    pub(super) struct Visit {
        pub(super) id: Id,
        pub(super) day: Day,
    }
}

/// A pond with a checkpoint of the first version of the format, which has three operators with the key `a` each.
fn pond_of_version_1() -> Pond {
    let pond = Pond::new(StoreOptions { backend: StateBackend::Memory, ..Pond::small().options });
    copy_version_1(&pond, "memory");
    pond
}

#[test]
fn an_older_checkpoint_opens_though_its_texts_left_parts_of_the_types_out() {
    use version_1::{Kind, Order, Visit};
    let pond = pond_of_version_1();
    let store = pond.open();
    let orders = store.operator(OperatorSpec::<Order>::new("orders", "test").keys::<String>()).unwrap();
    let visits = store.operator(OperatorSpec::<Visit>::new("visits", "test").keys::<String>()).unwrap();
    assert_eq!(get(&store, &orders, "a"), Some(Order { card: "c".into(), kind: Some(Kind::Rushed(7)) }));
    assert_eq!(get(&store, &visits, "a"), Some(Visit { id: Id([7; 16]), day: Day("2026-12-17".into()) }));
    // The next checkpoint has the whole types, of the operators that were opened.
    pond.checkpoint(&store, 2);
    let operators = pond.newest().snapshot.unwrap().manifest().operators.clone();
    let recorded = operators.iter().map(|operator| (operator.key_shape.as_deref(), operator.schema.shape.as_str()));
    let expected = [
        (None, "u64"),
        (Some("String"), "Order { card: String, kind: Option<Kind> }; Kind = Plain | Rushed(u8)"),
        (Some("String"), "Visit { id: bytes, day: String }"),
    ];
    assert!(recorded.eq(expected), "{operators:?}");
}

#[test]
fn an_older_checkpoint_refuses_the_changes_that_its_texts_show() {
    let pond = pond_of_version_1();
    let error = refusal(&pond, OperatorSpec::<version_1::Order>::new("visits", "test"));
    assert!(error.contains("stores types::version_1::Visit (not traced) in this checkpoint"), "{error}");
    refusal(&pond, OperatorSpec::<version_1::Kind>::new("orders", "test"));
    refusal(&pond, OperatorSpec::<i64>::new("counts", "test"));
}

#[test]
fn an_older_checkpoint_is_migrated_from_types_that_its_texts_left_parts_out_of() {
    let pond = pond_of_version_1();
    let store = pond.open();
    let spec = OperatorSpec::<String>::new("orders", "test").schema(2, |order: version_1::Order| order.card);
    let cards = store.operator(spec).unwrap();
    assert_eq!(get(&store, &cards, "a").as_deref(), Some("c"));
    // Only its name is recorded, which the present type may have by now.
    type VisitBefore = (Id, Day);
    let spec = OperatorSpec::<String>::new("visits", "test").schema(2, |(_, day): VisitBefore| day.0);
    let days = store.operator(spec).unwrap();
    assert_eq!(get(&store, &days, "a").as_deref(), Some("2026-12-17"));
}
