//! The changes of all tables as edits of one table of texts, from which mirrors are made.

use millpond_connector::source::{RowEdit, Stamp, TableEdit, TextRow};
use millpond_connector::{BoxError, Result};
use smol_str::SmolStr;

use super::record::{FIRST_COPY, Header, Kind, Value, fields};
use super::{AnyChange, change};

/// The name of a table in its source, and the texts of a primary key, each followed by a zero byte.
pub type TextKey = (SmolStr, SmolStr);

/// Returns what a change does to the texts, if anything.
pub fn text_edit(change: &AnyChange) -> Result<Option<(Stamp, TableEdit<TextKey, TextRow>)>> {
    let (table, (key, value)) = (change.table(), change.encoded());
    // What a test feeds has JSON in place of Postgres's texts.
    if change::is_fed(value) {
        return Ok(None);
    }
    let (Header { kind, generation, .. }, body) = Header::split(value)?;
    let edit = match kind {
        Kind::SchemaChanged | Kind::CopyStarted => return Ok(None),
        // To look for older rows takes a pass over all tables.
        Kind::CopyFinished if body == FIRST_COPY => return Ok(None),
        Kind::CopyFinished | Kind::Truncate => {
            return Ok(Some((Stamp::default(), TableEdit::RemoveOlderOf(table.into(), generation))));
        }
        Kind::Delete => RowEdit::Remove,
        Kind::Copied | Kind::Insert | Kind::Update => match whole(body, &TextRow::default())? {
            Some(row) => RowEdit::Put(row),
            None if kind == Kind::Update => RowEdit::Patch(body.to_vec()),
            None => RowEdit::Remove,
        },
    };
    let texts = fields(key)?.into_iter().flat_map(|field| [field.value.text().unwrap_or_default(), "\0"]).collect();
    Ok(Some((Stamp::default(), TableEdit::Row { key: (table.into(), texts), generation, edit })))
}

/// Applies an update that omits large values.
pub fn patch_texts(row: Option<&TextRow>, patch: &[u8]) -> Result<Option<TextRow>, BoxError> {
    // A table that is being copied again gets the whole row later.
    let Some(row) = row else { return Ok(None) };
    Ok(Some(whole(patch, row)?.unwrap_or_else(|| row.clone())))
}

/// Returns a row with its omitted values from `before`, or `None` if that lacks one.
fn whole(body: &[u8], before: &TextRow) -> Result<Option<TextRow>> {
    let fields = fields(body)?;
    let bytes = fields.iter().map(|field| field.name.len() + field.value.text().map_or(0, str::len) + 3).sum();
    let mut row = TextRow::with_capacity(bytes);
    for field in fields {
        match (field.value, || before.columns().find(|(name, _)| *name == field.name)) {
            (Value::Omitted, stored) => match stored() {
                Some((_, text)) => row.push(field.name, text),
                None => return Ok(None),
            },
            (value, _) => row.push(field.name, value.text()),
        }
    }
    Ok(Some(row))
}
