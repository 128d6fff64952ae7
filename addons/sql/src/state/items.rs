//! Reads the rows of a [`Layout`] from a checkpoint, with each part still encoded.

use std::borrow::Cow;
use std::collections::HashMap;

use millpond::extend::codec::{self, Special};
use millpond::inspect::{SavedState, StoredValue};
use millpond::{Error, ErrorKind, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::layouts::{Layout, Origin, Path};
use millpond::extend::SavedStateRows;

pub(super) type Row<'a> = [Cow<'a, [u8]>];
/// The encoded key that owns a page, and the number of the page.
type Page = (Vec<u8>, (u64, u32));
/// For each page of the lists, its parent and the number of items before it in that parent.
type Parents = HashMap<Page, (Page, u64)>;

/// Passes each row to `each`, until it returns false.
pub(super) fn scan(state: &SavedState, layout: &Layout, each: &mut dyn FnMut(&Row<'_>) -> Result<bool>) -> Result<()> {
    let malformed =
        || Error::new(ErrorKind::Restore, format!("a row of `{}` lacks its recorded structure", layout.name));
    for (family, path) in &layout.sources {
        let mut source = Source { layout, family, path, parents: Parents::new() };
        if layout.parts.iter().any(|part| part.origin == Origin::Position) {
            state
                .reader()
                .scan(family, |key, page| source.note_children(key, page).map(|()| true).ok_or_else(malformed))?;
        }
        let mut outcome = Ok(true);
        state.reader().scan(family, |key, stored| {
            let mut pass = |row: &Row<'_>| {
                outcome = each(row);
                matches!(outcome, Ok(true))
            };
            source.rows(key, stored, &mut pass).ok_or_else(malformed)
        })?;
        if !outcome? {
            break;
        }
    }
    Ok(())
}

struct Source<'a> {
    layout: &'a Layout,
    family: &'a str,
    path: Path,
    parents: Parents,
}

impl Source<'_> {
    fn note_children(&mut self, key: StoredValue<'_>, page: StoredValue<'_>) -> Option<()> {
        let (parent, mut before): (Page, u64) = (codec::take(&mut key.encoded())?, 0);
        for child in page.variant("Branch").map_or(Some(Vec::new()), StoredValue::elements)? {
            self.parents.insert((parent.0.clone(), read(child, "page")?), (parent.clone(), before));
            before += read::<u64>(child, "len")?;
        }
        Some(())
    }

    /// Returns the position of the first item of a page.
    fn first_position(&self, key: StoredValue<'_>) -> Option<u64> {
        let page: Page = codec::take(&mut key.encoded())?;
        let above = std::iter::successors(self.parents.get(&page), |(parent, _)| self.parents.get(parent));
        Some(above.take(self.parents.len()).map(|(_, before)| before).sum())
    }

    /// Returns whether `each` wants more, or `None` if the stored row is malformed.
    fn rows(
        &self,
        key: StoredValue<'_>,
        stored: StoredValue<'_>,
        each: &mut dyn FnMut(&Row<'_>) -> bool,
    ) -> Option<bool> {
        let owner: Cow<'_, [u8]> = match self.family.rsplit_once('/').unwrap_or_default().1 {
            // These rows only link others.
            "panes" if matches!(stored.encoded(), [0 | 1, ..]) => return Some(true),
            "pages" if stored.variant("Branch").is_some() => return Some(true),
            "panes" => encoded(codec::take::<u64>(&mut key.encoded())?)?,
            "pages" => codec::take::<&[u8]>(&mut key.encoded())?.into(),
            "entries" => read::<Vec<u8>>(key, "0")?.into(),
            _ => key.to_encoded(),
        };
        let items = match self.path.strip_suffix(['*', '?']) {
            Some(list) => at(stored, list)?.elements()?,
            None => vec![at(stored, self.path).unwrap_or(stored)],
        };
        let (slide_ms, size_ms) = self.layout.windows_ms.unwrap_or((1, 0));
        let open_ms = self.layout.windows_ms.and_then(|_| read::<u64>(stored, "state.open_ms"));
        for (number, item) in (0..).zip(items) {
            let mut starts_ms = 0..=0;
            if self.layout.windows_ms.is_some() {
                let pane_ms: u64 = read(item, "0")?;
                let first_ms = pane_ms.checked_sub(size_ms).map_or(0, |start_ms| (start_ms / slide_ms + 1) * slide_ms);
                starts_ms = first_ms.max(open_ms?)..=pane_ms;
            }
            for start_ms in starts_ms.step_by(slide_ms.try_into().ok()?) {
                let row = self.layout.parts.iter().map(|part| match part.origin {
                    Origin::Key => Some(Cow::Borrowed(&*owner)),
                    Origin::Entry => Some(at(key, "1")?.to_encoded()),
                    Origin::At(path) => {
                        let as_bytes = || part.structure.as_ref()?.has(Special::Unknown).then_some(item);
                        Some(at(item, path).or_else(as_bytes)?.to_encoded())
                    }
                    Origin::Position => encoded(self.first_position(key)? + number),
                    Origin::Expiry => encoded(Some(read::<u64>(item, "until_ms")?).filter(|time_ms| *time_ms > 0)),
                    Origin::SessionEnd { gap_ms } => encoded(read::<u64>(item, "1")?.saturating_add(gap_ms)),
                    Origin::WindowStart => encoded(start_ms),
                    Origin::WindowEnd => encoded(start_ms.saturating_add(size_ms)),
                });
                if !each(&row.collect::<Option<Vec<_>>>()?) {
                    return Some(false);
                }
            }
        }
        Some(true)
    }
}

fn at(value: StoredValue<'_>, path: Path) -> Option<StoredValue<'_>> {
    path.split_terminator('.').try_fold(value, |value, step| {
        match if step == "?" { Ok(0) } else { step.parse::<usize>() } {
            Ok(number) => value.elements()?.get(number).copied(),
            Err(_) => value.field(step).or_else(|| value.variant(step)),
        }
    })
}

fn read<T: DeserializeOwned>(value: StoredValue<'_>, path: Path) -> Option<T> {
    codec::decode(&at(value, path)?.to_encoded()).ok()
}

fn encoded<'a>(number: impl Serialize) -> Option<Cow<'a, [u8]>> {
    let mut bytes = Vec::new();
    codec::encode(&number, &mut bytes).ok().map(|()| bytes.into())
}
