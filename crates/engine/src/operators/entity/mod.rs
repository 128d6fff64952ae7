//! Entities: one keyed operator that holds all that is known of a customer, a device or an account.
//!
//! [`entity!`](crate::entity) declares a value and any number of collections. [`Graph::entities`](crate::Graph::entities) gives them a
//! function for each input, and one for timers. Each gets a [`Call`], through which it sets timers, looks up rows, emits results of
//! several types, and removes the entity.
//!
//! ```
//! use millpond::collections::List;
//! use millpond::entity::Call;
//! use millpond::prelude::*;
//!
//! millpond::entity! {
//!     struct Cart {
//!         cents: u64,
//!         articles: List<String>,
//!     }
//! }
//!
//! /// Returns the reminders and the orders.
//! fn carts<'g>(
//!     added: DStream<'g, (u32, (String, u64))>,
//!     bought: DStream<'g, (u32, ())>,
//! ) -> (DStream<'g, u32>, DStream<'g, (Vec<String>, u64)>) {
//!     let carts = added.graph().entities::<u32, Cart, (u32, (Vec<String>, u64))>("carts");
//!     carts
//!         .on(added, |call, (article, cents), cart| {
//!             cart.cents += cents;
//!             cart.articles.push(article);
//!             call.set_timer(call.time() + minutes(60));
//!             Ok(())
//!         })
//!         .on(bought, |call, (), cart| {
//!             call.emit((cart.articles.iter().collect(), cart.cents));
//!             call.remove();
//!             Ok(())
//!         })
//!         .on_timer(|call, _cart| {
//!             call.emit(*call.key());
//!             Ok(())
//!         })
//!         .results()
//! }
//! ```

// It is the operator of `map_with_state`, whose state is the value. `builder` describes it, `function` makes its calls, and `results`
// divides what they emit. Each collection is stored like that of a `map_with_collection` named `NAME.FIELD`.

pub(crate) mod builder;
mod call;
mod function;
mod results;

pub use builder::Entities;
pub use call::Call;
pub use results::{Emits, Results};

pub use super::collections::Collections;
use super::collections::{Collection, Contents, Kind, Selected};
pub use super::tables::Lookup;
use crate::compute::rdd::Value;

/// A value and any number of collections, which an operator keeps for each key. Implement it with [`entity!`](crate::entity).
pub trait Entity: Sized + 'static {
    /// The part that is read and stored as a whole. A new key begins with the default.
    type Value: Value + Default;

    /// Names the collections.
    fn declare(fields: &mut Fields);

    /// Puts the parts together. The collections come in the order in which they were declared.
    fn assemble(value: Self::Value, collections: &mut Collections) -> Self;

    /// Returns the parts, in the same order.
    fn parts(&mut self) -> (&mut Self::Value, impl IntoIterator<Item = Field<'_>>);
}

impl<E: Entity> Contents for E {
    type Value = E::Value;

    fn of(value: Option<E::Value>, collections: &mut Collections) -> Self {
        E::assemble(value.unwrap_or_default(), collections)
    }
}

/// The names and types of an entity's collections.
#[derive(Default)]
pub struct Fields(Vec<(String, Kind)>);

impl Fields {
    /// Adds a collection. Its name identifies it in checkpoints.
    pub fn add<C: Collection>(&mut self, name: &str) {
        self.0.push((name.to_owned(), Kind::of::<C>()));
    }
}

/// A collection of an entity.
pub struct Field<'a>(&'a mut dyn Selected);

impl<'a, C: Collection> From<&'a mut C> for Field<'a> {
    fn from(collection: &'a mut C) -> Self {
        Field(collection)
    }
}
