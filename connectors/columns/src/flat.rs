//! The fast way for records that have only numbers, bools and texts: each value goes straight into its column.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use arrow_array::builder::{BinaryBuilder, BooleanBuilder, PrimitiveBuilder};
use arrow_array::types::{
    Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use arrow_array::{ArrayRef, ArrowPrimitiveType, RecordBatch, StringArray};
use arrow_schema::{DataType, FieldRef, Schema, SchemaRef};
use millpond_values::codec::{Leaf, Type};
use millpond_values::{Error, Result, codec};
use serde::de::DeserializeOwned;

use crate::failed;

pub(crate) struct FlatBuilder {
    schema: SchemaRef,
    /// Each column, and whether its values are `Option`s.
    columns: Vec<(Box<dyn Values>, bool)>,
}

impl FlatBuilder {
    /// Returns `None` if a column needs the general way.
    pub(crate) fn new(types: &[Type], fields: &[FieldRef]) -> Option<Self> {
        if types.is_empty() || types.len() != fields.len() {
            return None;
        }
        let column = |(of, field): (&Type, &FieldRef)| match of {
            Type::Option(of) if field.is_nullable() => Some((values(of, field.data_type())?, true)),
            _ => Some((values(of, field.data_type())?, false)),
        };
        let columns = types.iter().zip(fields).map(column).collect::<Option<_>>()?;
        Some(FlatBuilder { schema: Arc::new(Schema::new(fields.to_vec())), columns })
    }

    pub(crate) fn push(&mut self, mut encoded: &[u8]) -> Result<()> {
        for (number, (values, is_optional)) in self.columns.iter_mut().enumerate() {
            let is_present = if *is_optional { codec::take(&mut encoded) } else { Some(true) };
            match is_present {
                Some(true) if values.push(&mut encoded).is_some() => {}
                Some(false) => values.push_null(),
                _ => return Err(unfit(&self.schema.fields()[number])),
            }
        }
        match encoded.len() {
            0 => Ok(()),
            left => Err(failed(format!("the columns end {left} bytes before the record"))),
        }
    }

    pub(crate) fn finish(&mut self) -> Result<RecordBatch> {
        let columns = self.columns.iter_mut().map(|(values, _)| values.finish()).collect::<Result<_>>()?;
        RecordBatch::try_new(Arc::clone(&self.schema), columns).map_err(failed)
    }
}

impl fmt::Debug for FlatBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FlatBuilder").field(&self.schema).finish()
    }
}

#[cold]
fn unfit(field: &FieldRef) -> Error {
    failed(format!("a value does not fit column `{}` of type {}", field.name(), field.data_type()))
}

fn values(of: &Type, to: &DataType) -> Option<Box<dyn Values>> {
    let Type::Leaf(leaf) = of else { return None };
    Some(match (leaf, to) {
        (Leaf::Bool, DataType::Boolean) => Box::new(BooleanBuilder::new()),
        (Leaf::Text, DataType::Utf8) => Box::new(Texts(BinaryBuilder::new())),
        (Leaf::I8, DataType::Int8) => numbers::<i8, Int8Type>(),
        (Leaf::I16, DataType::Int16) => numbers::<i16, Int16Type>(),
        (Leaf::I32, DataType::Int32) => numbers::<i32, Int32Type>(),
        (Leaf::I64, DataType::Int64) => numbers::<i64, Int64Type>(),
        (Leaf::U8, DataType::UInt8) => numbers::<u8, UInt8Type>(),
        (Leaf::U16, DataType::UInt16) => numbers::<u16, UInt16Type>(),
        (Leaf::U32, DataType::UInt32) => numbers::<u32, UInt32Type>(),
        (Leaf::U64, DataType::UInt64) => numbers::<u64, UInt64Type>(),
        (Leaf::F32, DataType::Float32) => numbers::<f32, Float32Type>(),
        (Leaf::F64, DataType::Float64) => numbers::<f64, Float64Type>(),
        // Delta and Iceberg have no unsigned numbers.
        (Leaf::U8, DataType::Int16) => numbers::<u8, Int16Type>(),
        (Leaf::U8, DataType::Int32) => numbers::<u8, Int32Type>(),
        (Leaf::U16, DataType::Int32) => numbers::<u16, Int32Type>(),
        (Leaf::U32, DataType::Int64) => numbers::<u32, Int64Type>(),
        (Leaf::U64, DataType::Int64) => numbers::<u64, Int64Type>(),
        _ => return None,
    })
}

trait Values: Send + Sync {
    /// Moves the first value of `rest` into the column. Returns `None` if it does not fit.
    fn push(&mut self, rest: &mut &[u8]) -> Option<()>;

    fn push_null(&mut self);

    fn finish(&mut self) -> Result<ArrayRef>;
}

/// Numbers that are encoded as `T`, in a column of `A`.
struct Numbers<T, A: ArrowPrimitiveType>(PrimitiveBuilder<A>, PhantomData<fn(T)>);

fn numbers<T: DeserializeOwned + TryInto<A::Native> + 'static, A: ArrowPrimitiveType>() -> Box<dyn Values> {
    Box::new(Numbers::<T, A>(PrimitiveBuilder::new(), PhantomData))
}

impl<T: DeserializeOwned + TryInto<A::Native>, A: ArrowPrimitiveType> Values for Numbers<T, A> {
    fn push(&mut self, rest: &mut &[u8]) -> Option<()> {
        self.0.append_value(codec::take::<T>(rest)?.try_into().ok()?);
        Some(())
    }

    fn push_null(&mut self) {
        self.0.append_null();
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        Ok(Arc::new(self.0.finish()))
    }
}

impl Values for BooleanBuilder {
    fn push(&mut self, rest: &mut &[u8]) -> Option<()> {
        self.append_value(codec::take(rest)?);
        Some(())
    }

    fn push_null(&mut self) {
        self.append_null();
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        Ok(Arc::new(BooleanBuilder::finish(self)))
    }
}

/// Collects bytes, because checking UTF-8 is much faster for all texts at once.
struct Texts(BinaryBuilder);

impl Values for Texts {
    fn push(&mut self, rest: &mut &[u8]) -> Option<()> {
        let text: &[u8] = codec::take(rest)?;
        // The builder panics if an offset overflows.
        i32::try_from(self.0.values_slice().len() + text.len()).ok()?;
        self.0.append_value(text);
        Some(())
    }

    fn push_null(&mut self) {
        self.0.append_null();
    }

    fn finish(&mut self) -> Result<ArrayRef> {
        Ok(Arc::new(StringArray::try_from_binary(self.0.finish()).map_err(failed)?))
    }
}
