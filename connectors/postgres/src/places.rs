//! The columns that values without a name fill. A sink remembers them, because its table can be altered while it is stopped.

use serde::{Deserialize, Serialize};

/// The name of a column, and its number, which a renaming keeps.
pub(crate) type Place = (String, i16);

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Places {
    pub(crate) table: String,
    /// Those of a tuple, unless the program names them.
    pub(crate) values: Vec<Place>,
    /// Those of a mirror's key, unless the program names them.
    pub(crate) key: Vec<Place>,
}

impl Places {
    /// Returns a column that would get what another one got `before`, from records with `count` values without a name.
    pub(crate) fn shifted(&self, before: &Places, count: usize) -> Option<&str> {
        let lists = [(&self.key, &before.key, usize::MAX), (&self.values, &before.values, count)];
        let shifted = lists.into_iter().find_map(|(now, before, count)| {
            let has = |places: &[Place], name: &str| places.iter().any(|(other, _)| other == name);
            now.iter().zip(before).take(count).find(|(new, old)| {
                let is_renamed = new.1 == old.1 && !has(before, &new.0) && !has(now, &old.0);
                new.0 != old.0 && !is_renamed
            })
        });
        shifted.filter(|_| self.table == before.table).map(|((name, _), _)| name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_places_tell_a_renamed_column_from_a_replaced_one() {
        let stored: Places = serde_json::from_str(r#"{"table":"t","values":[["net",1],["tax",2]],"key":[]}"#).unwrap();
        for (values, count, shifted) in [
            ([("net", 5), ("tax", 6)], 2, None),
            ([("net", 1), ("vat", 2)], 2, None),
            ([("net", 1), ("vat", 3)], 1, None),
            ([("net", 1), ("vat", 3)], 2, Some("vat")),
            ([("tax", 1), ("net", 2)], 2, Some("tax")),
        ] {
            let now = Places { values: values.map(|(name, number)| (name.into(), number)).into(), ..stored.clone() };
            assert_eq!(now.shifted(&stored, count), shifted);
        }
    }
}
