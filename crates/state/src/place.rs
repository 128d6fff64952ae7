//! The value of a key, for code that does not know its type.

use std::any::Any;

use millpond_connector::Result;
use millpond_connector::codec::{AnyCodec, Conversion};
use millpond_connector::walk::heap_estimate;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A state of any type.
pub type Untyped = Box<dyn Any>;

/// The `Option` that has the value of a key. Without a value, it appends nothing and takes no memory.
pub(crate) trait Place: Any + Send {
    fn get(&self) -> Option<&dyn Any>;
    fn set(&mut self, value: Option<Untyped>);
    fn swap(&mut self, other: &mut dyn Any);
    fn copy_to(&self, other: &mut dyn Any);
    /// Returns an empty list for such values.
    fn list(&self) -> Box<dyn Places>;
    fn heap_bytes(&self) -> u32;
    fn encode(&self, codec: AnyCodec, out: &mut Vec<u8>) -> Result<()>;
    /// Makes sure that the value comes back. With `is_tried`, it is always decoded.
    fn check(&self, codec: AnyCodec, is_tried: bool) -> Result<()>;
    fn decode(&mut self, codec: AnyCodec, payload: &[u8]) -> Result<()>;
    fn convert(&self, codec: AnyCodec, conversion: &Conversion, payload: &[u8]) -> Result<Untyped>;
}

impl dyn Place {
    pub(crate) fn is_none(&self) -> bool {
        self.get().is_none()
    }
}

#[cold]
pub(crate) fn other_type() -> ! {
    panic!("a state is used as another type than that of its operator")
}

impl<V: Serialize + DeserializeOwned + Clone + Send + 'static> Place for Option<V> {
    fn get(&self) -> Option<&dyn Any> {
        if let Some(value) = self { Some(value) } else { None }
    }

    fn set(&mut self, value: Option<Untyped>) {
        let Some(value) = value else { return *self = None };
        let Ok(value) = value.downcast() else { other_type() };
        *self = Some(*value);
    }

    fn swap(&mut self, other: &mut dyn Any) {
        let Some(other) = other.downcast_mut() else { other_type() };
        std::mem::swap(self, other);
    }

    fn copy_to(&self, other: &mut dyn Any) {
        self.clone().swap(other);
    }

    fn list(&self) -> Box<dyn Places> {
        Box::new(Vec::<Self>::new())
    }

    fn heap_bytes(&self) -> u32 {
        if let Some(value) = self { heap_estimate(value) } else { 0 }
    }

    fn encode(&self, codec: AnyCodec, out: &mut Vec<u8>) -> Result<()> {
        if let Some(value) = self { codec.typed().encode(value, out) } else { Ok(()) }
    }

    fn check(&self, codec: AnyCodec, is_tried: bool) -> Result<()> {
        let Some(value) = self else { return Ok(()) };
        if is_tried { codec.typed().encode_checked(value, &mut Vec::new()) } else { codec.typed().check(value) }
    }

    fn decode(&mut self, codec: AnyCodec, payload: &[u8]) -> Result<()> {
        *self = Some(codec.typed().decode(payload)?);
        Ok(())
    }

    fn convert(&self, codec: AnyCodec, conversion: &Conversion, payload: &[u8]) -> Result<Untyped> {
        Ok(Box::new(conversion.read::<V>(&codec.typed(), payload)?))
    }
}

/// Values that need no allocation each.
pub(crate) trait Places: Send {
    /// Adds empty places if the position is beyond the end.
    fn at(&mut self, position: usize) -> &mut dyn Place;
    fn bytes(&self) -> usize;
}

impl<P: Place + Default> Places for Vec<P> {
    fn at(&mut self, position: usize) -> &mut dyn Place {
        if position >= self.capacity() {
            self.reserve_exact(position + position / 4 + 4 - self.len());
        }
        while self.len() <= position {
            self.push(P::default());
        }
        &mut self[position]
    }

    fn bytes(&self) -> usize {
        self.capacity() * size_of::<P>()
    }
}
