//! Writes a type and a source for a file. Its names and its path become identifiers or quoted texts, never code.

use super::sample::{Column, Kind};
use super::settings::Setting;

/// The keywords of both languages.
const KEYWORDS: &str = "abstract and as assert async await become box break class const continue crate def del do dyn elif else enum except \
    extern false final finally fn for from gen global if impl import in is lambda let loop macro match mod move mut nonlocal not or \
    override pass priv pub raise ref return self static struct super trait true try type typeof unsafe unsized use virtual where while \
    with yield";

fn types(column: &Column) -> [&'static str; 2] {
    match column.kind() {
        Kind::Integer => ["i64", "int"],
        Kind::Decimal => ["rust_decimal::Decimal", "Decimal"],
        Kind::Boolean => ["bool", "bool"],
        Kind::Day => ["chrono::NaiveDate", "date"],
        Kind::Local => ["chrono::NaiveDateTime", "datetime"],
        Kind::Instant => ["chrono::DateTime<chrono::Utc>", "datetime"],
        Kind::Text => ["String", "str"],
        Kind::Any => ["serde_json::Value", "object"],
    }
}

pub(super) fn python_type(column: &Column) -> String {
    format!("{}{}", types(column)[1], if column.is_optional() { " | None" } else { "" })
}

/// Returns a field for each column, and whether the reader finds the column by it.
fn fields(columns: &[Column], is_csv: bool) -> Vec<(String, bool)> {
    let mut taken: std::collections::HashSet<String> = KEYWORDS.split(' ').map(String::from).collect();
    let field = |column: &Column| {
        let lower = column.name.to_lowercase();
        let words = lower
            .split(|one: char| !one.is_alphabetic() && !one.is_ascii_digit() || "ªºµ".contains(one))
            .filter(|word| !word.is_empty());
        let mut name = Vec::from_iter(words).join("_");
        if !name.starts_with(char::is_alphabetic) {
            name.insert_str(0, "column_");
        }
        while !taken.insert(name.clone()) {
            name.push('_');
        }
        let is_found = name == column.name || is_csv && name.replace('_', "") == lower.replace([' ', '_', '-'], "");
        (name, is_found)
    };
    columns.iter().map(field).collect()
}

/// A source reads a directory or a pattern.
fn pattern(path: &str) -> String {
    let dot = path.rfind('.').filter(|at| !path[*at..].contains('/')).unwrap_or(path.len());
    let literal = |part: &str| {
        String::from_iter(part.chars().map(|one| if "*?[".contains(one) { format!("[{one}]") } else { one.into() }))
    };
    format!("{}*{}", literal(&path[..dot]), literal(&path[dot..]))
}

pub(super) fn rust(path: &str, columns: &[Column], settings: Option<&[Setting]>) -> String {
    let mut text = String::from("use millpond::source::*;\n\n#[derive(serde::Deserialize)]\nstruct Row {\n");
    for (column, (field, is_found)) in columns.iter().zip(fields(columns, settings.is_some())) {
        text.extend((!is_found).then(|| format!("    #[serde(rename = {:?})]\n", column.name)));
        let of = types(column)[0];
        text += &if column.is_optional() {
            format!("    {field}: Option<{of}>,\n")
        } else {
            format!("    {field}: {of},\n")
        };
    }
    let read = settings.map_or("json::<Row>()".into(), |all| {
        format!("csv_with::<Row>(Csv::new(){})", String::from_iter(all.iter().map(Setting::rust)))
    });
    format!("{text}}}\n\nlet source = FileSource::glob({:?}).{read};\n", pattern(path))
}

pub(super) fn python(path: &str, columns: &[Column], settings: Option<&[Setting]>) -> String {
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let (fields, mut arguments) = (fields(columns, settings.is_some()), vec![quoted(&pattern(path))]);
    let are_found = fields.iter().all(|(_, is_found)| *is_found);
    if let Some(settings) = settings {
        arguments.push("format=\"csv\"".into());
        let mut patterns = Vec::new();
        for setting in settings {
            if let Setting::Dates(pattern) = setting {
                patterns.push(pattern)
            } else {
                arguments.push(setting.python())
            }
        }
        arguments.extend((!patterns.is_empty()).then(|| format!("date_format={patterns:?}")));
    }
    let imports = "from datetime import date, datetime\nfrom decimal import Decimal\n";
    // The fields of a dataclass have no aliases.
    let class = if are_found {
        let default = |column: &Column| if column.is_optional() && settings.is_none() { " = None" } else { "" };
        let lines = columns
            .iter()
            .zip(&fields)
            .map(|(column, (field, _))| format!("    {field}: {}{}\n", python_type(column), default(column)));
        format!(
            "from dataclasses import dataclass\n{imports}\nimport millpond as mp\n\n@dataclass(kw_only=True)\nclass Row:\n{}",
            String::from_iter(lines)
        )
    } else {
        let lines = columns.iter().map(|column| format!("    {}: {},\n", quoted(&column.name), python_type(column)));
        let total = if settings.is_none() { ", total=False" } else { "" };
        format!(
            "{imports}from typing import TypedDict\n\nimport millpond as mp\n\nRow = TypedDict(\"Row\", {{\n{}}}{total})\n",
            String::from_iter(lines)
        )
    };
    format!("{class}\nsource = mp.FileSource({})\n", arguments.join(", "))
}
