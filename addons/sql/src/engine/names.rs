//! Lets a name without quotes match in any letter case, if only one name fits.
//!
//! DataFusion knows which names are visible where. So a query is planned as it is written, and again with another spelling for
//! each name that is not found.

use std::collections::BTreeSet;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::SchemaError;
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::SessionState;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer, Word};

/// Returns the query with the name spelled right that `error` misses.
pub(super) async fn respelled(state: &SessionState, sql: &str, error: &DataFusionError) -> Option<String> {
    let mut tokens = Tokenizer::new(&GenericDialect, sql).with_unescape(false).tokenize().ok()?;
    let mut words = Vec::from_iter(
        tokens.iter_mut().filter_map(|token| if let Token::Word(word) = token { Some(word) } else { None }),
    );
    let (tables, fields) = known(state, &words).await.ok()?;
    let written = BTreeSet::from_iter(words.iter().map(|word| word.value.clone()));
    let (wrong, right) = match error.find_root() {
        DataFusionError::SchemaError(error, _) => {
            let SchemaError::FieldNotFound { field, valid_fields } = &**error else { return None };
            let columns = BTreeSet::from_iter(valid_fields.iter().map(|column| column.name.clone()));
            let mut owners = columns.clone();
            owners.extend(valid_fields.iter().filter_map(|column| Some(column.relation.as_ref()?.table().to_owned())));
            let path = field.relation.iter().flat_map(|table| table.to_vec());
            let owner = path.filter_map(|name| other_spelling(&name, &[&owners, &written])).next();
            // Another place in the query may mean the column that has this very spelling.
            let is_clear = spellings(&field.name, &fields).count() < 2;
            owner.or_else(|| other_spelling(&field.name, &[&columns, &fields, &written]).filter(|_| is_clear))?
        }
        other => {
            let message = other.message();
            let between = |start, end| Some(message.split_once(start)?.1.split_once(end)?.0);
            match between("table '", "' not found").or_else(|| message.strip_prefix("Invalid qualifier ")) {
                Some(path) => path.rsplit('.').find_map(|name| other_spelling(name, &[&tables, &written]))?,
                None => other_spelling(between("Field ", " not found in struct")?, &[&fields])?,
            }
        }
    };
    words.retain(|word| word.quote_style.is_none() && word.value == wrong);
    words.iter_mut().for_each(|word| word.value = right.clone());
    (!words.is_empty()).then(|| tokens.iter().map(Token::to_string).collect())
}

fn spellings<'n>(name: &str, names: &'n BTreeSet<String>) -> impl Iterator<Item = &'n String> {
    let name = name.to_lowercase();
    names.iter().filter(move |other| other.to_lowercase() == name)
}

/// Returns a name with its only other spelling in the first set that has any.
fn other_spelling(name: &str, sets: &[&BTreeSet<String>]) -> Option<(String, String)> {
    let names = sets.iter().find(|names| spellings(name, names).next().is_some())?;
    let [only] = Vec::from_iter(spellings(name, names).filter(|other| *other != name))[..] else { return None };
    Some((name.into(), only.clone()))
}

/// Returns the names of the schemas and tables that a query mentions, and those of their columns and fields.
async fn known(state: &SessionState, words: &[&mut Word]) -> Result<(BTreeSet<String>, BTreeSet<String>)> {
    let mentioned = BTreeSet::from_iter(words.iter().map(|word| word.value.to_lowercase()));
    let (mut tables, mut fields) = (BTreeSet::new(), BTreeSet::new());
    if let Some(catalog) = state.catalog_list().catalog(&state.config_options().catalog.default_catalog) {
        tables.extend(catalog.schema_names());
        for schema in Vec::from_iter(catalog.schema_names().iter().filter_map(|name| catalog.schema(name))) {
            for name in schema.table_names() {
                if mentioned.contains(&name.to_lowercase())
                    && let Some(table) = schema.table(&name).await?
                {
                    table.schema().fields().iter().for_each(|field| add_names(field, &mut fields));
                    tables.insert(name);
                }
            }
        }
    }
    Ok((tables, fields))
}

fn add_names(field: &Field, names: &mut BTreeSet<String>) {
    names.insert(field.name().clone());
    if let DataType::Struct(parts) = field.data_type() {
        parts.iter().for_each(|part| add_names(part, names));
    }
}
