//! Which tables each kind of operator has, and where their columns are in its stored rows (crates/state/FORMAT.md).

use millpond::extend::SavedStateRows;
use millpond::extend::codec::{Leaf, Shape, Special, Structure, Type};
use millpond::inspect::{SavedOperator, SavedState};

use self::Origin::{At, Expiry, Position};

/// Steps into a stored value, with dots between them. They are those of [`Structure::at`].
pub(super) type Path = &'static str;

/// Where a part of a row comes from.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Origin {
    Key,
    /// The key within a map.
    Entry,
    /// A part of the item.
    At(Path),
    /// The number of the item in its list.
    Position,
    Expiry,
    SessionEnd {
        gap_ms: u64,
    },
    WindowStart,
    WindowEnd,
}

/// One column, or one for each field.
pub(super) struct Part {
    pub(super) name: &'static str,
    pub(super) origin: Origin,
    pub(super) structure: Option<Structure>,
    /// The same with its times and ids marked, as far as the checkpoint knows them.
    pub(super) meant: Option<Structure>,
}

/// A table with a row for each item of some stored rows.
pub(super) struct Layout {
    pub(super) name: String,
    /// Column families, each with the path from a row to its items.
    pub(super) sources: Vec<(String, Path)>,
    pub(super) parts: Vec<Part>,
    /// The slide and the size of windows, if the items are their panes.
    pub(super) windows_ms: Option<(u64, u64)>,
    /// The type that the program has declared for the values.
    pub(super) declared: Option<String>,
}

type Columns<'a> = &'a [(&'static str, Origin)];

const VALUE: Columns = &[("value", At(""))];
const TIMED: Columns = &[("time_ms", At("0")), ("value", At("1"))];

fn steps(path: Path) -> Vec<&'static str> {
    path.split_terminator('.').collect()
}

/// Returns the tables of all operators that are not hidden.
pub(super) fn all(state: &SavedState) -> Vec<Layout> {
    let mut all = Vec::new();
    for operator in state.operators().iter().chain(state.panes()).filter(|operator| !operator.hidden) {
        let of = Operator { state, operator };
        // Without a description of its rows, an operator shows them as they are stored.
        all.extend(of.tables().or_else(|| Some(vec![of.table("", &[("", "")], VALUE)?])).unwrap_or_default());
    }
    all
}

struct Operator<'a> {
    state: &'a SavedState,
    operator: &'a SavedOperator,
}

impl Operator<'_> {
    fn tables(&self) -> Option<Vec<Layout>> {
        let own = |path, columns: Columns| self.table("", &[("", path)], columns);
        // A long list continues in pages.
        let first = |name, path, columns: Columns| self.table(name, &[("", path), ("/pages", "Leaf.*")], columns);
        let second = |name, path| self.table(name, &[("", path), ("/second/pages", "Leaf.*")], TIMED);
        let window = |start, end, value| [("start_ms", start), ("end_ms", end), ("value", At(value))];
        let settings = self.state.settings(&self.operator.name).unwrap_or_default();
        let mut settings_ms = settings.split(' ').filter_map(|word| word.parse::<u64>().ok());
        Some(match self.operator.kind.as_str() {
            _ if self.operator.name.ends_with("/panes") => vec![own("Chunk", VALUE)?],
            kind if kind.ends_with(", timeout") => {
                vec![own("", &[("value", At("state")), ("updated_ms", At("updated_ms"))])?]
            }
            "as_table" => vec![own("", &[("value", At("row"))])?],
            "reduce_by_key_and_window" => vec![own("", &[("value", At("value"))])?],
            "reduce_by_key_and_window_without_inverse" => vec![
                own("", &[("front", At("front")), ("back", At("back"))])?,
                self.table("/parts", &[("", "front.?"), ("", "back.?")], VALUE)?,
            ],
            "map" | "sorted map" | "list" => {
                let entries = ["/entries", "/pages"].into_iter().filter_map(|name| self.entries(name, ""));
                entries.chain(own("", &[("entries", At("entries"))])).collect()
            }
            "event_time_window" => {
                let (slide_ms, size_ms) = (settings_ms.next()?.max(1), settings_ms.next()?);
                let mut columns = window(Origin::WindowStart, Origin::WindowEnd, "1").to_vec();
                columns.extend((slide_ms != size_ms).then_some(("pane_ms", At("0"))));
                vec![Layout { windows_ms: Some((slide_ms, size_ms)), ..own("state.panes.*", &columns)? }]
            }
            "event_time_session" => {
                vec![first("", "state.*", &window(At("0"), Origin::SessionEnd { gap_ms: settings_ms.next()? }, "2"))?]
            }
            "event_time_calendar" => vec![own("state.*", &window(At("0"), At("1"), "2"))?],
            "event_time_revised" => {
                vec![first("", "state.windows.*", &window(At("1.start_ms"), At("0"), "1.value.?"))?]
            }
            "event_time_groups" => vec![first("", "state.0.*", TIMED)?],
            "event_time_order" => vec![first("", "state.*", TIMED)?],
            "event_time_duplicates" | "event_time_firsts" => vec![first("", "state.*", &[("time_ms", At(""))])?],
            "event_time_join" => {
                vec![own("", &[])?, first("/left", "state.left.*", TIMED)?, second("/right", "state.right.*")?]
            }
            "event_time_table_join" => vec![first("", "state.rows.*", TIMED)?, second("/waiting", "state.records.*")?],
            "event_time_map_with_state" => {
                vec![own("state.state.?", VALUE)?, first("/waiting", "state.records.*", TIMED)?]
            }
            "event_time_collection" => {
                let entries = |name| self.entries(name, "/collection");
                vec![entries("")?, entries("/entries")?, first("/waiting", "state.0.*", TIMED)?]
            }
            _ => return None,
        })
    }

    /// Returns the entries of a map, a sorted map or a list.
    fn entries(&self, name: &str, collection: &str) -> Option<Layout> {
        let (rows, pages) = (format!("{collection}/entries"), format!("{collection}/pages"));
        let is_map = self.state.reader().record(&format!("{}{rows}", self.operator.name)).is_ok();
        let (source, entry) = if is_map { ((&*rows, ""), Origin::Entry) } else { ((&*pages, "Leaf.*"), At("key")) };
        let with = |entry, value| self.table(name, &[source], &[entry, ("value", At(value)), ("until_ms", Expiry)]);
        let plain = with(("entry", entry), "value")?;
        let (entries, values) = (plain.parts[1].structure.as_ref()?, plain.parts[2].structure.as_ref()?);
        let is_datum = |of| values.special(of) == Some(Special::Datum);
        match (entries.root(), values.root()) {
            (Type::Leaf(Leaf::Unit), _) if !is_map => with(("position", Position), "value"),
            // Python finds an entry by bytes, and stores its key with the value.
            (Type::Seq(_), Type::Tuple(pair)) if pair.len() == 2 && pair.iter().all(is_datum) => {
                with(("entry", At("value.0")), "value.1")
            }
            _ => Some(plain),
        }
    }

    /// Returns the structure of a part, which may be unknown, or `None` if the rows have no such part.
    fn structure(&self, family: &str, items: Path, origin: Origin, is_meant: bool) -> Option<Option<Structure>> {
        let family = if origin == Origin::Key { &self.operator.name } else { family };
        let (mut keys, mut rows) = self.state.reader().structures(family).ok()?;
        if is_meant {
            let [meant_keys, meant_rows] = self.state.reader().record(family).ok()?.meant_structures();
            (keys, rows) = (meant_keys.or(keys), meant_rows.or(rows));
        }
        Some(match origin {
            Origin::Key if !family.ends_with("/panes") => keys,
            At("") if items.is_empty() => rows,
            At(path) => match rows?.at(&[steps(items), steps(path)].concat())? {
                // An unknown part elsewhere would make it JSON.
                part if *part.root() == Type::Leaf(Leaf::U64) => Structure::of::<u64>(),
                part => Some(part),
            },
            Origin::Entry => Some(keys?.at(&["1"])?),
            Expiry => Structure::of::<Option<u64>>(),
            _ => Structure::of::<u64>(),
        })
    }

    /// The names of the table and of its sources follow that of the operator.
    fn table(&self, name: &str, sources: &[(&str, Path)], columns: Columns) -> Option<Layout> {
        let full = |name: &str| format!("{}{name}", self.operator.name);
        let (family, mut parts) = (full(sources[0].0), Vec::new());
        for &(name, origin) in [("key", Origin::Key)].iter().chain(columns) {
            let find = |is_meant| self.structure(&family, sources[0].1, origin, is_meant);
            parts.push(Part { name, origin, structure: find(false)?, meant: find(true)? });
        }
        let record = |family: &str| self.state.reader().record(family).ok();
        let declared = record(&family)?.schema.shape.split_once(Shape::DECLARED).filter(|_| name != "/waiting");
        let sources = sources.iter().map(|(family, path)| (full(family), *path));
        Some(Layout {
            name: full(name),
            sources: sources.filter(|(family, _)| record(family).is_some()).collect(),
            parts,
            windows_ms: None,
            declared: declared.map(|(_, declared)| declared.to_owned()),
        })
    }
}
