//! The traced structure of a type: a map from places to what serde reads there, and its text.

use std::collections::{BTreeMap, HashMap};

/// Returns how a text shows a name, given whether it is that of a type.
type ShowName = fn(&str, bool) -> String;

/// A place in a structure. It starts with the root type (0) or a definition (1 plus its number), followed by the number
/// of each part on the path. The variants of an enum are its parts.
pub(super) type Place = Vec<u32>;

/// What serde reads at a place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Node {
    /// A value without parts, by its name in the text.
    Leaf(&'static str),
    Option,
    Seq,
    Map,
    Tuple(usize),
    /// All parts have the type of part 0.
    Array(usize),
    /// A struct or an enum, by the number of its definition.
    Named(usize),
}

/// A value that says itself what it is.
pub(super) const ANY: Node = Node::Leaf("any");

/// The fields of a struct or a variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fields {
    Unit,
    Tuple(usize),
    Named(&'static [&'static str]),
}

impl Fields {
    pub(super) fn count(self) -> usize {
        match self {
            Fields::Unit => 0,
            Fields::Tuple(count) => count,
            Fields::Named(names) => names.len(),
        }
    }
}

pub(super) enum Body {
    Struct(Fields),
    /// The variants by name; `None` until one has been read.
    Enum(Vec<(&'static str, Option<Fields>)>),
}

/// The definition of a struct or an enum.
pub(super) struct Definition {
    /// The type's full Rust name, which distinguishes it from types with the same serde name.
    pub(super) rust_name: &'static str,
    /// The name used by serde.
    pub(super) name: &'static str,
    pub(super) body: Body,
}

#[derive(Default)]
pub(super) struct Structure {
    pub(super) nodes: HashMap<Place, Node>,
    pub(super) definitions: Vec<Definition>,
    /// serde lists the aliases of fields among their names. These are the number of fields of each struct or variant that has
    /// some, and the real names found so far.
    pub(super) aliased: HashMap<Place, (usize, Vec<&'static str>)>,
    /// The places of times, durations and ids, with the names of their meanings.
    pub(super) meanings: HashMap<Place, &'static str>,
}

/// The place of the root type.
pub(super) const ROOT: u32 = 0;

/// Returns the place where a definition starts.
pub(super) fn place_of(definition: usize) -> Place {
    vec![1 + definition as u32]
}

/// Returns the place of a part.
pub(super) fn part(place: &[u32], number: usize) -> Place {
    let mut part = Vec::with_capacity(place.len() + 1);
    part.extend_from_slice(place);
    part.push(number as u32);
    part
}

impl Structure {
    /// Returns the structure as text: the root type, then each definition that it mentions. Returns `None` if nothing
    /// was read.
    pub(super) fn text(&self, show: ShowName) -> Option<String> {
        self.write(show, None)
    }

    /// Like [`text`](Self::text), with a newtype around each part that has a meaning.
    pub(super) fn meant_text(&self, show: ShowName) -> Option<String> {
        self.write(show, Some(BTreeMap::new()))
    }

    fn write(&self, show: ShowName, meant: Option<BTreeMap<&'static str, String>>) -> Option<String> {
        let root = self.nodes.get(&vec![ROOT])?;
        let mut writer = Writer { structure: self, show, mentioned: Vec::new(), meant };
        let mut text = match root {
            // The root type is shown inline.
            Node::Named(definition) => {
                writer.mention(*definition);
                writer.definition(*definition)
            }
            _ => writer.node(&[ROOT]),
        };
        let mut next = usize::from(matches!(root, Node::Named(_)));
        while let Some((definition, _)) = writer.mentioned.get(next) {
            let definition = *definition;
            text.push_str("; ");
            text.push_str(&writer.definition(definition));
            next += 1;
        }
        for (name, stored) in writer.meant.unwrap_or_default() {
            text += &if text == name { format!("({stored})") } else { format!("; {name}({stored})") };
        }
        Some(text)
    }

    /// Whether values own no heap memory, as far as the tracer can see.
    pub(super) fn is_flat(&self) -> bool {
        self.is_flat_at(&[ROOT], &mut Vec::new())
    }

    fn is_flat_at(&self, place: &[u32], inside: &mut Vec<usize>) -> bool {
        match self.nodes.get(place) {
            None | Some(Node::Leaf("String" | "bytes" | "decimal" | "any") | Node::Seq | Node::Map) => false,
            Some(Node::Leaf(_)) => true,
            Some(Node::Option | Node::Array(_)) => self.are_flat(place, 1, inside),
            Some(Node::Tuple(count)) => self.are_flat(place, *count, inside),
            // A recursive type is behind a pointer.
            Some(Node::Named(definition)) if inside.contains(definition) => false,
            Some(Node::Named(definition)) => {
                inside.push(*definition);
                let place = place_of(*definition);
                let flat = match &self.definitions[*definition].body {
                    Body::Struct(fields) => self.are_flat(&place, fields.count(), inside),
                    Body::Enum(variants) => variants.iter().enumerate().all(|(number, (_, fields))| {
                        fields.is_some_and(|fields| self.are_flat(&part(&place, number), fields.count(), inside))
                    }),
                };
                inside.pop();
                flat
            }
        }
    }

    fn are_flat(&self, place: &[u32], parts: usize, inside: &mut Vec<usize>) -> bool {
        (0..parts).all(|number| self.is_flat_at(&part(place, number), inside))
    }
}

struct Writer<'a> {
    structure: &'a Structure,
    show: ShowName,
    /// Definitions in the order of their first mention, with their displayed names.
    mentioned: Vec<(usize, String)>,
    /// The meanings that were mentioned, with their stored forms. `None` if the text shows none.
    meant: Option<BTreeMap<&'static str, String>>,
}

impl Writer<'_> {
    /// Returns the displayed name of a definition. Definitions with the same name are numbered.
    fn mention(&mut self, definition: usize) -> String {
        if let Some((_, shown)) = self.mentioned.iter().find(|(known, _)| *known == definition) {
            return shown.clone();
        }
        let name = |definition: usize| (self.show)(self.structure.definitions[definition].name, true);
        let same = self.mentioned.iter().filter(|(known, _)| name(*known) == name(definition)).count();
        let shown = match same {
            0 => name(definition),
            _ => format!("{}#{}", name(definition), same + 1),
        };
        self.mentioned.push((definition, shown.clone()));
        shown
    }

    fn definition(&mut self, definition: usize) -> String {
        let (mut text, place) = (self.mention(definition), place_of(definition));
        match &self.structure.definitions[definition].body {
            Body::Struct(fields) => text.push_str(&self.fields(&place, *fields)),
            Body::Enum(variants) => {
                for (number, (name, fields)) in variants.iter().enumerate() {
                    text.push_str(if number == 0 { " = " } else { " | " });
                    text.push_str(&(self.show)(name, false));
                    text.push_str(&match fields {
                        Some(fields) => self.fields(&part(&place, number), *fields),
                        None => "(..)".to_owned(),
                    });
                }
            }
        }
        text
    }

    fn fields(&mut self, place: &[u32], fields: Fields) -> String {
        match fields {
            Fields::Unit => String::new(),
            Fields::Tuple(count) => format!("({})", self.parts(place, count).join(", ")),
            Fields::Named(names) => {
                let real = self.structure.aliased.get(place).filter(|(count, real)| real.len() == *count);
                let names = real.map_or(names, |(_, real)| real);
                let types = self.parts(place, names.len());
                let fields: Vec<String> =
                    names.iter().zip(types).map(|(name, of)| format!("{}: {of}", (self.show)(name, false))).collect();
                format!(" {{ {} }}", fields.join(", "))
            }
        }
    }

    fn parts(&mut self, place: &[u32], count: usize) -> Vec<String> {
        (0..count).map(|number| self.node(&part(place, number))).collect()
    }

    fn node(&mut self, place: &[u32]) -> String {
        let stored = self.stored(place);
        match (&mut self.meant, self.structure.meanings.get(place)) {
            (Some(meant), Some(name)) if stored != "any" => {
                if *meant.entry(name).or_insert_with(|| stored.clone()) == stored { (*name).to_owned() } else { stored }
            }
            _ => stored,
        }
    }

    fn stored(&mut self, place: &[u32]) -> String {
        match self.structure.nodes.get(place) {
            None => "..".to_owned(),
            Some(Node::Leaf(name)) => (*name).to_owned(),
            Some(Node::Named(definition)) => self.mention(*definition),
            Some(Node::Option) => format!("Option<{}>", self.node(&part(place, 0))),
            Some(Node::Seq) => format!("Vec<{}>", self.node(&part(place, 0))),
            Some(Node::Map) => format!("Map<{}>", self.parts(place, 2).join(", ")),
            Some(Node::Array(count)) => format!("[{}; {count}]", self.node(&part(place, 0))),
            Some(Node::Tuple(count)) => {
                let parts = self.parts(place, *count);
                match &parts[..] {
                    // An array is read like a tuple.
                    [first, rest @ ..] if !rest.is_empty() && rest.iter().all(|part| part == first) => {
                        format!("[{first}; {count}]")
                    }
                    _ => format!("({})", parts.join(", ")),
                }
            }
        }
    }
}
