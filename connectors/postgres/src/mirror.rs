//! Where the key of a mirrored row goes. Under any other key than that of their table, rows would replace each other.

use crate::options::Options;
use crate::parts::Part;
use crate::rows::NULL;

/// The numbers of the values that a record has twice: in its key, and in its row.
#[derive(Default)]
pub(crate) struct Twins([Vec<Option<usize>>; 2]);

/// Gives the values of the key the names of their columns. Leaves out those that the row has too, or the row of a removal.
pub(crate) fn with_named_key(record: Part, is_removal: bool, options: &Options) -> Result<(Part, Twins), String> {
    let (pair, upsert) = match (&record, &options.upsert) {
        (Part::Tuple(pair), Some(upsert)) if options.is_mirror && pair.len() == 2 => (pair, upsert),
        _ => return Ok((record, Twins::default())),
    };
    let [(mut fields, mut values), (mut of_row, _)] = [&pair[0], &pair[1]].map(Part::fields_and_values);
    of_row.retain(|(name, _)| upsert.contains(name));
    let has = |fields: &[(String, _)], name: &String| fields.iter().any(|(field, _)| field == name);
    let row_has_all = of_row.len() == upsert.len();
    if !row_has_all {
        let free = Vec::from_iter(upsert.iter().filter(|name| !has(&fields, name)).cloned());
        if free.len() != values.len() || fields.len() + free.len() != upsert.len() {
            let names = fields.iter().map(|(name, _)| name.as_str());
            let parts = Vec::from_iter(values.iter().map(|_| "a value").chain(names)).join(", ");
            return Err(other_key(&format!("consists of ({parts})"), options));
        }
        fields.extend(free.into_iter().zip(values.drain(..)));
    }
    values.extend(fields.extract_if(.., |(name, _)| row_has_all || has(&of_row, name)).map(|(_, at)| at));
    let twins = Twins([values, of_row.iter().map(|(_, at)| *at).collect()]);
    fields.extend(of_row.into_iter().filter(|_| is_removal));
    Ok((Part::Tuple(vec![Part::Fields(fields), if is_removal { Part::Unknown } else { pair[1].clone() }]), twins))
}

impl Twins {
    /// Refuses rows of `COPY` in which they differ.
    pub(crate) fn check(&self, rows: &[u8], options: &Options) -> Result<(), String> {
        let differs = |row: &[u8]| {
            let texts = Vec::from_iter(row[..row.len() - 1].split(|byte| *byte == b'\t'));
            let [of_key, of_row] = self.0.each_ref().map(|places| {
                let mut values = Vec::from_iter(places.iter().map(|at| without_scale(at.map_or(NULL, |at| texts[at]))));
                values.sort_unstable();
                values
            });
            of_key != of_row
        };
        match !self.0[1].is_empty() && rows.split_inclusive(|byte| *byte == b'\n').any(differs) {
            true => Err(other_key("differs from these fields of its row", options)),
            false => Ok(()),
        }
    }
}

/// Removes the zeros that a decimal loses as a key.
fn without_scale(mut text: &[u8]) -> &[u8] {
    while let [rest @ .., b'0' | b'.'] = text
        && text.contains(&b'.')
    {
        text = rest;
    }
    text
}

fn other_key(how: &str, options: &Options) -> String {
    format!(
        "table {} has the key ({}), but a key of the mirrored table {how}. Give both the same key, in Postgres or with key_by",
        options.table,
        options.upsert.as_deref().unwrap_or_default().join(", ")
    )
}
