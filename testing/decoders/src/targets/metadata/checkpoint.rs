//! The rows of Delta's checkpoints, in the types that other programs may have chosen.

#[path = "../../../../../connectors/objects/src/delta/rows.rs"]
mod rows;

use std::sync::Arc;

use arrow_array::types::Int32Type;
use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Int32Array, Int64Array, ListArray, MapArray, StringArray, StructArray,
    UInt64Array, new_null_array,
};
use arrow_schema::{DataType, Field};
use serde_json::{Value, json};

use crate::check::watched;
use crate::fields::Fields;

pub(super) fn run(bytes: &[u8]) {
    let mut maker = Maker { input: Fields(bytes), is_regular: true };
    let kinds = rows::fields();
    let kind = &kinds[usize::from(maker.input.u8()) % kinds.len()];
    let (column, expected) = maker.row(kind.data_type());
    match watched(bytes, |_| rows::value_at(kind, &column, 0)) {
        Some(action) => assert_eq!(action, expected),
        None => assert!(!maker.is_regular, "{expected} is refused"),
    }
}

struct Maker<'a> {
    input: Fields<'a>,
    /// Whether all values so far have the types of the protocol.
    is_regular: bool,
}

impl Maker<'_> {
    /// Returns a column with one row, and what it means.
    fn row(&mut self, regular: &DataType) -> (ArrayRef, Value) {
        use DataType::{Binary, Boolean, Int32, Int64, List, Map, Null, Struct, UInt64, Utf8};
        let others = [Binary, Boolean, Int32, Int64, Null, UInt64, Utf8];
        let choice = self.input.u8();
        let data = others.get(usize::from(u8::MAX - choice)).unwrap_or(regular);
        self.is_regular &= data == regular || *data == Null;
        let field = |name: &str, column: &ArrayRef| Arc::new(Field::new(name, column.data_type().clone(), true));
        let offsets = ListArray::from_iter_primitive::<Int32Type, _, _>([Some([Some(0)])]).offsets().clone();
        let (number, text) = (self.input.u64(), String::from_utf8_lossy(self.input.take(2)));
        match data {
            _ if choice == 1 => (new_null_array(data, 1), Value::Null),
            Boolean => (Arc::new(BooleanArray::from(vec![number > 0])), json!(number > 0)),
            Int32 => (Arc::new(Int32Array::from(vec![number as i32])), json!(number as i32)),
            Int64 => (Arc::new(Int64Array::from(vec![number as i64])), json!(number as i64)),
            UInt64 => (Arc::new(UInt64Array::from(vec![number])), json!(number)),
            Utf8 => (Arc::new(StringArray::from(vec![&*text])), json!(text)),
            Binary => (Arc::new(BinaryArray::from_vec(vec![text.as_bytes()])), json!(text)),
            List(element) => {
                let (column, value) = self.row(element.data_type());
                (Arc::new(ListArray::new(field("item", &column), offsets, column, None)), json!([value]))
            }
            Map(..) => {
                let (column, value) = self.row(&Utf8);
                let key: ArrayRef = Arc::new(StringArray::from(vec![&*text]));
                let pair = vec![(Field::new("key", Utf8, false).into(), key), (field("value", &column), column)];
                let pair = StructArray::from(pair);
                let entries = Field::new_struct("entries", pair.fields().clone(), false);
                (Arc::new(MapArray::new(entries.into(), offsets, pair, None, false)), json!({text: value}))
            }
            Struct(parts) => {
                let copy: ArrayRef = Arc::new(UInt64Array::from(vec![number]));
                let (mut columns, mut object) = (vec![(field("stats_parsed", &copy), copy)], json!({}));
                for part in parts {
                    let (column, value) = self.row(part.data_type());
                    columns.push((field(part.name(), &column), column));
                    if !value.is_null() {
                        object[part.name()] = value;
                    }
                }
                (Arc::new(StructArray::from(columns)), object)
            }
            _ => (new_null_array(data, 1), Value::Null),
        }
    }
}
