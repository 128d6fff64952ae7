//! Names of earlier releases, which forward to the current ones.

use std::any::TypeId;
use std::cell::Cell;
use std::path::Path;

use crate::error::{Error, Result};
use crate::sink::{Cursor, Sink, SinkStart};
use crate::source::{RecordRef, Source};

impl<'a> RecordRef<'a> {
    #[deprecated(note = "use `value`")]
    #[doc(hidden)]
    pub fn bytes(&self) -> &'a [u8] {
        self.value().unwrap_or_default()
    }

    #[deprecated(note = "use `topic`")]
    #[doc(hidden)]
    pub fn path(&self) -> &'a Path {
        Path::new(self.topic())
    }
}

pub(crate) fn peek<S: Sink + ?Sized>(sink: &mut S, start: &SinkStart) -> Result<Option<Cursor>> {
    match Forwarding::begin(sink) {
        Some(_forwarding) => sink.read_cursor(start),
        None => Err(Error::configuration(format!(
            "sink `{}` cannot read its cursor: implement `Sink::read_cursor` for `{}`",
            start.name,
            std::any::type_name::<S>()
        ))),
    }
}

pub(crate) fn has_waiting<S: Source + ?Sized>(source: &S) -> bool {
    Forwarding::begin(source).is_some_and(|_forwarding| source.has_pending())
}

/// The type and address of a connector. A wrapper can have the address of what it wraps.
type Connector = (TypeId, usize);

thread_local! {
    static FORWARDING: Cell<Option<Connector>> = const { Cell::new(None) };
}

/// Marks a call from the old name of a trait method to its new one.
///
/// The two defaults call each other, so that either can be implemented and either can be called. The mark ends that
/// recursion for a connector that implements neither.
struct Forwarding {
    outer: Option<Connector>,
}

impl Forwarding {
    /// Returns `None` if this connector is forwarding already.
    fn begin<C: ?Sized + 'static>(connector: &C) -> Option<Self> {
        let this = Some((TypeId::of::<C>(), std::ptr::from_ref(connector).addr()));
        (FORWARDING.get() != this).then(|| Forwarding { outer: FORWARDING.replace(this) })
    }
}

impl Drop for Forwarding {
    fn drop(&mut self) {
        FORWARDING.set(self.outer);
    }
}
