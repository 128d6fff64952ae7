//! Names that registries accept and the parser does not, such as `shop-db` or `größe`. It gets substitutes for them, because its own
//! way to relax the rules would apply to the whole process.

use std::borrow::Cow;
use std::collections::HashMap;

use serde_json::Value as Json;

/// The real names, by their substitutes.
#[derive(Default)]
pub(super) struct Names(HashMap<String, String>);

pub(super) fn substitute(name: &str) -> Cow<'_, str> {
    if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && !name.starts_with(|one: char| one.is_ascii_digit())
    {
        return name.into();
    }
    ["_millpond_".to_owned()].into_iter().chain(name.bytes().map(|byte| format!("{byte:02x}"))).collect()
}

impl Names {
    #[inline]
    pub(super) fn real<'a>(&'a self, name: &'a str) -> &'a str {
        if self.0.is_empty() { name } else { self.0.get(name).map_or(name, String::as_str) }
    }

    /// Replaces the names in a part of a schema. Only in those of types do dots separate.
    pub(super) fn replace(&mut self, part: &mut Json, is_type: bool) {
        match part {
            Json::String(name) => {
                let words = name.split(|one| is_type && one == '.').map(|word| {
                    let other = substitute(word);
                    self.0.extend((other != word).then(|| (other.to_string(), word.to_owned())));
                    other
                });
                *name = Vec::from_iter(words).join(".");
            }
            Json::Array(parts) => parts.iter_mut().for_each(|part| self.replace(part, is_type)),
            Json::Object(attributes) => {
                let is_enum = attributes.contains_key("symbols");
                for (attribute, part) in attributes {
                    match &**attribute {
                        "name" | "aliases" => self.replace(part, is_type),
                        "namespace" | "type" | "items" | "values" => self.replace(part, true),
                        "fields" | "symbols" => self.replace(part, false),
                        "default" if is_enum => self.replace(part, false),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
}
