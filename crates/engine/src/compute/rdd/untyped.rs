//! Operators whose type of records is erased, so that all that only passes chunks on is compiled once.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;

use super::{Compute, Out};
use crate::compute::exec::{Stage, Task};

/// Stands for any type of records.
pub(crate) enum Untyped {}

/// Takes the number of records in a chunk, and its `Vec`, which it may empty.
pub(crate) type AnyOut<'a> = dyn FnMut(usize, &mut dyn Any) -> Result<()> + 'a;

/// A [`Compute`] of any type, whose methods are described there.
pub(crate) trait AnyCompute: Send + Sync {
    fn partitions(&self) -> usize;
    fn dependencies(&self) -> Vec<Arc<dyn Stage>>;
    fn compute_any(&self, partition: usize, task: &Task, out: &mut AnyOut<'_>) -> Result<()>;
    fn retryable(&self) -> bool;
    fn repeatable(&self) -> bool;

    fn is_idle(&self, _partition: usize) -> bool {
        false
    }

    fn is_kept(&self) -> bool {
        false
    }

    fn unpersist(&self) {}

    fn shuffled(&self, _label: &Arc<str>, _codec: KeyCodec) -> Option<Box<dyn Any>> {
        None
    }
}

/// An operator with records of type `T`. That is checked for each chunk.
pub(crate) struct Op<T>(pub(super) Arc<dyn AnyCompute>, pub(super) PhantomData<fn(T) -> T>);

impl<T: 'static> Op<T> {
    pub(crate) fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        self.0.compute_any(partition, task, &mut |_, chunk| out(take(chunk)))
    }
}

impl<T> std::ops::Deref for Op<T> {
    type Target = dyn AnyCompute;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

/// Returns a value whose type was erased.
pub(crate) fn as_type<T: 'static>(value: &mut dyn Any) -> &mut T {
    if let Some(value) = value.downcast_mut() { value } else { other_type() }
}

pub(crate) fn take<T: 'static>(chunk: &mut dyn Any) -> Vec<T> {
    let Some(chunk) = chunk.downcast_mut() else { other_type() };
    std::mem::take(chunk)
}

/// [`box_chunk`] for some type of records.
pub(crate) type BoxChunk = fn(&mut dyn Any) -> Box<dyn Any + Send>;

pub(crate) fn box_chunk<T: Send + 'static>(chunk: &mut dyn Any) -> Box<dyn Any + Send> {
    Box::new(take::<T>(chunk))
}

pub(super) fn typed<'a, T: 'static>(out: &'a mut AnyOut<'_>) -> impl FnMut(Vec<T>) -> Result<()> + 'a {
    |mut chunk| out(chunk.len(), &mut chunk)
}

#[cold]
pub(crate) fn other_type() -> ! {
    panic!("a value is used as another type than that of its operator")
}

/// Returns the content of a box whose type was erased.
pub(crate) fn unboxed<T: 'static>(value: Box<dyn Any>) -> T {
    if let Ok(value) = value.downcast() { *value } else { other_type() }
}

pub(crate) struct Erased<C, T>(pub(super) C, pub(super) PhantomData<fn() -> T>);

macro_rules! forward {
    ($($method:ident($($name:ident)?) $(-> $result:ty)?;)*) => {
        $(fn $method(&self $(, $name: usize)?) $(-> $result)? { self.0.$method($($name)?) })*
    };
}

impl<T: 'static, C: Compute<T>> AnyCompute for Erased<C, T> {
    forward! {
        partitions() -> usize; dependencies() -> Vec<Arc<dyn Stage>>; is_idle(partition) -> bool;
        retryable() -> bool; repeatable() -> bool; is_kept() -> bool; unpersist();
    }

    fn compute_any(&self, partition: usize, task: &Task, out: &mut AnyOut<'_>) -> Result<()> {
        self.0.compute(partition, task, &mut typed(out))
    }

    fn shuffled(&self, label: &Arc<str>, codec: KeyCodec) -> Option<Box<dyn Any>> {
        self.0.shuffled(label, codec)
    }
}
