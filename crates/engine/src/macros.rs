//! Macros for programs. They expand to public paths, so they stand above all folders.

/// Declares a struct that [`Graph::entities`](crate::Graph::entities) can keep for each key.
///
/// Its first field is the value: any type of state that has a `Default`, or `()`. Each further field is a
/// [`Map`](crate::stream::collections::Map), a [`SortedMap`](crate::stream::collections::SortedMap) or a
/// [`List`](crate::stream::collections::List), and is stored under its name.
///
/// ```
/// use millpond::collections::{Map, SortedMap};
///
/// millpond::entity! {
///     pub struct Customer {
///         pub balance: i64,
///         /// By their times in ms.
///         payments: SortedMap<u64, i64>,
///         devices: Map<String>,
///     }
/// }
/// ```
#[macro_export]
macro_rules! entity {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $(#[$of_value:meta])* $value_visibility:vis $value:ident: $type:ty
            $(, $(#[$of_field:meta])* $field_visibility:vis $field:ident: $collection:ty)* $(,)?
        }
    ) => {
        $(#[$attribute])*
        $visibility struct $name {
            $(#[$of_value])* $value_visibility $value: $type,
            $($(#[$of_field])* $field_visibility $field: $collection,)*
        }

        impl $crate::stream::entity::Entity for $name {
            type Value = $type;

            fn declare(_fields: &mut $crate::stream::entity::Fields) {
                $(_fields.add::<$collection>(stringify!($field));)*
            }

            fn assemble($value: $type, _collections: &mut $crate::stream::entity::Collections) -> Self {
                $name { $value, $($field: _collections.take(),)* }
            }

            fn parts(&mut self) -> (&mut $type, impl IntoIterator<Item = $crate::stream::entity::Field<'_>>) {
                (&mut self.$value, [$($crate::stream::entity::Field::from(&mut self.$field),)*])
            }
        }
    };
}
