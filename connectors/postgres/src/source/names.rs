//! The names of a source's tables, and of its slot.

use millpond_connector::remedy::option;
use millpond_connector::{Error, Result};
use postgres_protocol::escape::escape_literal;

use super::PostgresSource;
use crate::session::Session;

/// The limit of Postgres for a name.
const NAME_BYTES: usize = 63;

impl PostgresSource {
    /// Returns the tables, as the program names them. Those of a schema can change at any time.
    pub(super) fn labels(&self, session: &Session) -> Result<Vec<String>> {
        let Some(schema) = &self.schema else { return Ok(self.tables.to_vec()) };
        let sql = format!(
            "SELECT quote_ident(relname) FROM pg_class c WHERE relnamespace = to_regnamespace({}) AND relkind IN ('r', 'p') AND \
             NOT relispartition AND relname <> 'millpond_cursors' AND NOT EXISTS (SELECT FROM pg_depend WHERE \
             classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e') ORDER BY relname",
            escape_literal(schema)
        );
        let rows = session.run("cannot list the tables of the schema", session.client().query_typed(&sql, &[]))?;
        let mut labels = Vec::from_iter(rows.iter().map(|row| row.get::<_, String>(0)));
        labels.retain(|label| !self.skipped_tables.iter().any(|name| plain_name(name) == plain_name(label)));
        if labels.is_empty() {
            return Err(Error::configuration(format!(
                "schema {schema} does not exist, or has no tables: correct its name"
            )));
        }
        labels.sort_by_key(|label| !self.tables.contains(label));
        self.check_skipped(&labels).map(|()| labels)
    }

    /// Returns the name by which SQL finds a table.
    pub(super) fn in_sql(&self, label: &str) -> String {
        self.schema.as_ref().map_or_else(|| label.to_owned(), |schema| format!("{schema}.{label}"))
    }

    /// Returns what else the program can do about a table that cannot be captured.
    pub(super) fn way_around(&self) -> String {
        let way = |_| format!(", or leave the table out with {}", option("skip_tables", ""));
        self.schema.as_ref().map(way).unwrap_or_default()
    }

    /// Stays the same when a list of tables changes.
    pub(super) fn identity(&self) -> &str {
        if self.is_list { "tables" } else { without_only(&self.options.table) }
    }

    /// Returns the column that a name of `skip_columns` means in this table.
    fn column_of<'n>(&self, table: &str, name: &'n str) -> Option<&'n str> {
        if self.is_list { name.strip_prefix(without_only(table))?.strip_prefix('.') } else { Some(name) }
    }

    pub(super) fn skipped_of(&self, table: &str) -> Vec<String> {
        self.skipped_columns.iter().filter_map(|name| self.column_of(table, name)).map(String::from).collect()
    }

    pub(super) fn check_skipped(&self, labels: &[String]) -> Result<()> {
        let has_no_table = |name: &&String| labels.iter().all(|table| self.column_of(table, name).is_none());
        self.skipped_columns.iter().find(has_no_table).map_or(Ok(()), |name| {
            let what = format!("skip_columns names {name}: write TABLE.COLUMN, with one of {}", labels.join(", "));
            Err(Error::configuration(what))
        })
    }

    /// Returns the name of a new slot. One that is too long ends with a hash of the whole.
    pub(super) fn default_slot(&self, application: &str, database: &str) -> String {
        let tables = self.schema.as_deref().unwrap_or(self.identity());
        let mut name = valid_slot(&format!("millpond_{application}_{database}_{tables}"));
        if name.len() > NAME_BYTES {
            let hash = name.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
            name.truncate(NAME_BYTES - 9);
            name += &format!("_{hash:08x}");
        }
        name
    }
}

fn valid_slot(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' }).collect()
}

pub(super) fn check_slot(name: &str) -> Result<()> {
    if (1..=NAME_BYTES).contains(&name.len()) && name == valid_slot(name) {
        return Ok(());
    }
    let what = format!("the slot name {name:?} is invalid: use up to 63 lowercase letters, digits and underscores");
    Err(Error::configuration(what))
}

/// Removes the `ONLY` of SQL from the name of a table.
pub(super) fn without_only(table: &str) -> &str {
    table.split_once(' ').filter(|(word, _)| word.eq_ignore_ascii_case("only")).map_or(table, |(_, name)| name.trim())
}

/// Returns the name that a table has in the catalog, without its schema.
pub(super) fn plain_name(table: &str) -> String {
    let (mut name, mut in_quotes, mut letters) = (String::new(), false, without_only(table).chars().peekable());
    while let Some(letter) = letters.next() {
        match letter {
            '"' if in_quotes && letters.next_if_eq(&'"').is_some() => name.push('"'),
            '"' => in_quotes = !in_quotes,
            _ if in_quotes => name.push(letter),
            '.' => name.clear(),
            _ => name.push(letter.to_ascii_lowercase()),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_loses_its_schema_and_its_quotes() {
        let names = ["Orders", "ONLY sales.orders", r#""Sales"."A.""b""""#].map(plain_name);
        assert_eq!(names, ["orders", "orders", r#"A."b""#]);
    }

    #[test]
    fn long_slots_of_different_tables_stay_different() {
        let [one, two] = ["a", "b"].map(|table| PostgresSource::table("", table).default_slot(&"x".repeat(70), "shop"));
        assert!(one != two && check_slot(&one).is_ok(), "{one}");
        assert_eq!(
            PostgresSource::table("", "sales.orders").default_slot("Bill-1", "shop"),
            "millpond_bill_1_shop_sales_orders"
        );
    }
}
