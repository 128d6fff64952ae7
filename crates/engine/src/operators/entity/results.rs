//! The types of results that an operator emits, and a stream for each.

use crate::graph::stream::DStream;

/// A tuple of up to six types of results, such as `(Invoice, Alert)`, `(Invoice,)` or `()`.
pub trait Results: 'static {
    /// A result of any of them.
    type Any: Send + 'static;
    /// A tuple with a stream for each type, or the only stream.
    type Streams<'g>;

    /// Divides the results by their types.
    fn divide(all: DStream<'_, Self::Any>) -> Self::Streams<'_>;
}

/// Says that [`Results`] have the type `T` at a place. The compiler finds that place unless the type is there twice.
#[diagnostic::on_unimplemented(message = "`{T}` is not among the types of results, which are `{Self}`")]
pub trait Emits<T, const PLACE: usize>: Results {
    /// Wraps a result.
    fn wrap(result: T) -> Self::Any;
}

impl Results for () {
    type Any = ();
    type Streams<'g> = ();

    fn divide(all: DStream<'_, ()>) {
        all.discard();
    }
}

impl<A: Send + 'static> Results for (A,) {
    type Any = A;
    type Streams<'g> = DStream<'g, A>;

    fn divide(all: DStream<'_, A>) -> DStream<'_, A> {
        all
    }
}

impl<A: Send + 'static> Emits<A, 0> for (A,) {
    fn wrap(result: A) -> A {
        result
    }
}

macro_rules! results {
    ($($type:ident $place:tt)*) => {
        impl<$($type: Clone + Send + 'static),*> Results for ($($type,)*) {
            type Any = ($(Option<$type>,)*);
            type Streams<'g> = ($(DStream<'g, $type>,)*);

            fn divide(all: DStream<'_, Self::Any>) -> Self::Streams<'_> {
                ($(all.clone().filter_map(|result| result.$place),)*)
            }
        }
        results!(@each [$($type)*] $($type $place)*);
    };
    (@each [$($all:ident)*] $type:ident $place:tt $($rest:tt)*) => {
        impl<$($all: Clone + Send + 'static),*> Emits<$type, $place> for ($($all,)*) {
            fn wrap(result: $type) -> Self::Any {
                let mut any = Self::Any::default();
                any.$place = Some(result);
                any
            }
        }
        results!(@each [$($all)*] $($rest)*);
    };
    (@each [$($all:ident)*]) => {};
}

results!(A 0 B 1);
results!(A 0 B 1 C 2);
results!(A 0 B 1 C 2 D 3);
results!(A 0 B 1 C 2 D 3 E 4);
results!(A 0 B 1 C 2 D 3 E 4 F 5);
