//! The settings of CSV, as values that can be tried and printed.

use millpond::source::{Csv, DateOrder, DecimalMark, Quotes};
use millpond::{Error, Result};

use super::sample::Sample;

#[derive(Clone, PartialEq)]
pub(super) enum Setting {
    Separator(char),
    Encoding(String),
    HeaderLine(u64),
    NoHeader,
    Quotes(Quotes),
    ShortRows,
    Missing(Vec<&'static str>),
    Mark(DecimalMark),
    Order(DateOrder),
    Dates(String),
}

/// Returns the settings that may help, in groups of which one applies.
pub(super) fn rivals(sample: &Sample) -> Vec<Vec<Setting>> {
    let mut all = vec![
        vec![Setting::Encoding("windows-1252".into())],
        vec![Setting::Quotes(Quotes::Backslash), Setting::Quotes(Quotes::None)],
        vec![Setting::ShortRows],
        vec![Setting::Mark(DecimalMark::Point), Setting::Mark(DecimalMark::Comma)],
        vec![Setting::Order(DateOrder::DayFirst), Setting::Order(DateOrder::MonthFirst)],
        vec![Setting::Missing(sample.markers.iter().copied().collect())],
    ];
    let days = ["%d.%m.%y", "%d/%m/%y", "%m/%d/%y", "%d-%m-%y", "%m-%d-%y", "%y-%m-%d", "%d-%b-%y", "%d %b %y"];
    all.extend(["", " %H:%M", " %H:%M:%S"].map(|time| days.map(|day| Setting::Dates(format!("{day}{time}"))).into()));
    all
}

pub(super) fn csv<'a>(mut settings: impl Iterator<Item = &'a Setting>) -> Result<Csv> {
    settings.try_fold(Csv::new(), |csv, setting| {
        Ok(match setting.clone() {
            Setting::Separator(one) if !one.is_ascii() || "\"\r\n".contains(one) => {
                return Err(Error::configuration(
                    "--separator must be an ASCII character other than a quote or a line end",
                ));
            }
            Setting::Separator(one) => csv.separator(one as u8),
            Setting::Encoding(name) => csv.encoding(name.parse()?),
            Setting::HeaderLine(line) => csv.header_line(line),
            Setting::NoHeader => csv.header(false),
            Setting::Quotes(quotes) => csv.quotes(quotes),
            Setting::ShortRows => csv.short_rows(true),
            Setting::Missing(texts) => csv.missing_values(texts),
            Setting::Mark(mark) => csv.decimal_mark(mark),
            Setting::Order(order) => csv.date_order(order),
            Setting::Dates(pattern) => csv.date_format(pattern),
        })
    })
}

impl Setting {
    pub(super) fn goes_with(&self, other: &Setting) -> bool {
        std::mem::discriminant(self) != std::mem::discriminant(other) || matches!(self, Setting::Dates(_))
    }

    /// Returns its name, and its value in Rust and in Python.
    fn spelling(&self) -> (&'static str, String, String) {
        let same = |name, value: String| (name, value.clone(), value);
        let symbol = |name, of: &str, variant: String| {
            (name, format!("{of}::{variant}"), format!("{:?}", variant.replace("First", "_first").to_lowercase()))
        };
        match self {
            Setting::Separator(one) => {
                let one = (*one as u8).escape_ascii();
                ("separator", format!("b'{one}'"), format!("\"{one}\""))
            }
            Setting::Encoding(name) => ("encoding", format!("{name:?}.parse()?"), format!("{name:?}")),
            Setting::HeaderLine(line) => same("header_line", line.to_string()),
            Setting::NoHeader => ("header", "false".into(), "False".into()),
            Setting::Quotes(quotes) => symbol("quotes", "Quotes", format!("{quotes:?}")),
            Setting::ShortRows => ("short_rows", "true".into(), "True".into()),
            Setting::Missing(texts) => same("missing_values", format!("{texts:?}")),
            Setting::Mark(mark) => symbol("decimal_mark", "DecimalMark", format!("{mark:?}")),
            Setting::Order(order) => symbol("date_order", "DateOrder", format!("{order:?}")),
            Setting::Dates(pattern) => same("date_format", format!("{pattern:?}")),
        }
    }

    pub(super) fn rust(&self) -> String {
        let (name, value, _) = self.spelling();
        format!(".{name}({value})")
    }

    pub(super) fn python(&self) -> String {
        let (name, _, value) = self.spelling();
        format!("{name}={value}")
    }
}
