//! A type of state and a value of it, for code that does not know the type.

use std::any::{Any, TypeId};

use millpond_connector::Result;
use millpond_connector::codec::{AnyCodec, Conversion};
use millpond_connector::walk::heap_estimate;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::schema::{Describe, describe};

/// A type that can be stored as state: any type that serde can serialize and deserialize, and that can be cloned.
pub trait StateValue: Serialize + DeserializeOwned + Clone + Send + 'static {}

impl<V: Serialize + DeserializeOwned + Clone + Send + 'static> StateValue for V {}

/// A state of any type.
pub type Untyped = Box<dyn Any>;

/// A type of state.
#[derive(Clone, Copy)]
pub struct ValueType {
    pub(crate) id: TypeId,
    pub(crate) codec: AnyCodec,
    pub(crate) describe: Describe,
    pub(crate) empty: fn() -> Box<dyn Place>,
    /// Estimates the memory of a decoded value.
    pub(crate) estimate: fn(&dyn Any) -> usize,
}

impl ValueType {
    /// Describes `V`.
    pub fn of<V: StateValue>() -> Self {
        ValueType {
            id: TypeId::of::<V>(),
            codec: AnyCodec::of::<V>(),
            describe: describe::<V>,
            empty: || Box::new(None::<V>),
            estimate: |value| size_of::<V>() + value.downcast_ref::<V>().map_or(0, heap_estimate) as usize,
        }
    }

    /// Reads a value that this or another version of the type has written.
    pub fn read(&self, conversion: &Conversion, payload: &[u8]) -> Result<Untyped> {
        (self.empty)().convert(self.codec, conversion, payload)
    }
}

/// The `Option` that has the value of a key.
pub(crate) trait Place: Any + Send {
    fn get(&self) -> Option<&dyn Any>;
    fn set(&mut self, value: Option<Untyped>);
    fn take(&mut self) -> Option<Box<dyn Any + Send>>;
    /// Appends the value, if there is one, and makes sure that it comes back.
    fn encode(&self, codec: AnyCodec, out: &mut Vec<u8>) -> Result<()>;
    fn decode(&mut self, codec: AnyCodec, payload: &[u8]) -> Result<()>;
    fn convert(&self, codec: AnyCodec, conversion: &Conversion, payload: &[u8]) -> Result<Untyped>;
}

#[cold]
pub(crate) fn other_type() -> ! {
    panic!("a state is used as another type than that of its operator")
}

impl<V: StateValue> Place for Option<V> {
    fn get(&self) -> Option<&dyn Any> {
        if let Some(value) = self { Some(value) } else { None }
    }

    fn set(&mut self, value: Option<Untyped>) {
        let Some(value) = value else { return *self = None };
        let Ok(value) = value.downcast() else { other_type() };
        *self = Some(*value);
    }

    fn take(&mut self) -> Option<Box<dyn Any + Send>> {
        Some(Box::new(Option::take(self)?))
    }

    fn encode(&self, codec: AnyCodec, out: &mut Vec<u8>) -> Result<()> {
        if let Some(value) = self { codec.typed().check_and_encode(value, out) } else { Ok(()) }
    }

    fn decode(&mut self, codec: AnyCodec, payload: &[u8]) -> Result<()> {
        *self = Some(codec.typed().decode(payload)?);
        Ok(())
    }

    fn convert(&self, codec: AnyCodec, conversion: &Conversion, payload: &[u8]) -> Result<Untyped> {
        Ok(Box::new(conversion.read::<V>(&codec.typed(), payload)?))
    }
}
