//! The interactive shell: queries of several lines, history, and completion of names.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millpond_sql::datafusion::arrow::array::AsArray;
use millpond_sql::datafusion::sql::sqlparser::dialect::GenericDialect;
use millpond_sql::datafusion::sql::sqlparser::tokenizer::{Token, Tokenizer};
use millpond_sql::{Format, StateTables};
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Config, Context, Editor};

use crate::{Result, print};

/// In the home directory.
const HISTORY_FILE: &str = ".millpond_sql_history";
const HISTORY_ENTRIES: usize = 1000;
const HELP: &str = r"End a query with `;`. Tab completes, Ctrl-C cancels. \dt lists the tables, \d TABLE its columns, \format NAME sets the format, \q quits.";
const COLUMNS: &str = "select table_schema, table_name, column_name, data_type from information_schema.columns \
                       order by table_schema, table_name, ordinal_position";
const TABLES: &str = "select table_schema, table_name from information_schema.tables \
                      where table_schema <> 'information_schema' order by table_schema, table_name";
/// How long the start waits for the names of columns, which can take a scan of Python's state.
const COLUMNS_TIMEOUT: Duration = Duration::from_secs(10);
const KEYWORDS: &str = "and between case cast desc describe distinct explain from group having join left like limit not null \
                        order over partition select union using when where with";

pub(crate) fn run(tables: StateTables, format: Format, is_exact: bool) -> Result {
    let is_cancelled = Arc::new(AtomicBool::new(false));
    let mut shell = Shell { tables: tables.cancel_on(is_cancelled.clone()), format, is_exact, has_quit: false };
    if !io::stdin().is_terminal() {
        return shell.script();
    }
    let config = Config::builder().completion_type(CompletionType::List).max_history_size(HISTORY_ENTRIES)?;
    let mut editor = Editor::<Names, FileHistory>::with_config(config.build())?;
    // After the editor, which installs a handler of its own.
    signal_hook::flag::register(signal_hook::consts::SIGINT, is_cancelled.clone())?;
    editor.set_helper(Some(Names::of(&shell.tables)?));
    // The shell also works without a home directory, or with one that is read-only.
    let history = std::env::var_os("HOME").map(|home| Path::new(&home).join(HISTORY_FILE)).unwrap_or_default();
    let _ = editor.load_history(&history);
    eprintln!("{HELP}");
    let mut input = String::new();
    while !shell.has_quit {
        match editor.readline(if input.is_empty() { "sql> " } else { "...> " }) {
            Ok(line) => input += &(line + "\n"),
            Err(ReadlineError::Interrupted) => input.clear(),
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(error.into()),
        }
        while let Some(statement) = take_statement(&mut input) {
            editor.add_history_entry(&statement)?;
            let _ = editor.append_history(&history);
            is_cancelled.store(false, Ordering::Relaxed);
            if let Err(error) = shell.execute(&statement) {
                eprintln!("error: {error}");
                input.clear();
            }
        }
    }
    Ok(())
}

struct Shell {
    tables: StateTables,
    format: Format,
    is_exact: bool,
    has_quit: bool,
}

impl Shell {
    /// Runs the standard input, up to the first error. The last query needs no semicolon.
    fn script(&mut self) -> Result {
        let mut input = String::new();
        for line in io::stdin().lines() {
            input += &(line? + "\n");
            while let Some(statement) = take_statement(&mut input) {
                self.execute(&statement)?;
            }
            if self.has_quit {
                break;
            }
        }
        if input.is_empty() { Ok(()) } else { self.execute(&input) }
    }

    /// Adds the quotes that the name of an operator may need.
    fn table_named(&self, name: &str) -> Result<String> {
        Ok(if texts(&self.tables, TABLES)?.contains(name) { quoted(name) } else { name.to_owned() })
    }

    fn execute(&mut self, statement: &str) -> Result {
        let print = |sql: &str| print(&self.tables, sql, self.format, self.is_exact);
        let command = statement.trim_end_matches(';');
        match command.split_whitespace().collect::<Vec<_>>()[..] {
            [r"\q"] => self.has_quit = true,
            [r"\d"] => print(COLUMNS)?,
            [r"\dt"] => print(TABLES)?,
            [r"\d", ..] => print(&format!("describe {}", self.table_named(command[2..].trim())?))?,
            [r"\format", name] => self.format = name.parse()?,
            _ if statement.starts_with('\\') => return Err(format!("there is no `{statement}`. {HELP}").into()),
            _ => print(statement)?,
        }
        Ok(())
    }
}

/// Removes the first complete command or query from `input`. Clears `input` if it has only spaces and comments.
fn take_statement(input: &mut String) -> Option<String> {
    let last_token = |text: &str| {
        let tokens = Tokenizer::new(&GenericDialect, text).tokenize();
        tokens.map(|tokens| tokens.into_iter().rfind(|token| !matches!(token, Token::Whitespace(_))))
    };
    if last_token(input) == Ok(None) {
        input.clear();
    }
    let end = if input.trim_start().starts_with('\\') {
        input.len()
    } else {
        // A semicolon in a text or a comment ends nothing.
        let mut ends = input.match_indices(';').map(|(at, _)| at + 1);
        ends.find(|end| last_token(&input[..*end]) == Ok(Some(Token::SemiColon)))?
    };
    Some(input.drain(..end).as_str().trim().to_owned())
}

/// Completes tables, columns, functions and keywords.
struct Names(BTreeSet<String>);

impl Names {
    fn of(tables: &StateTables) -> Result<Self> {
        let mut names: BTreeSet<String> = KEYWORDS.split(' ').map(String::from).collect();
        let state = tables.session().state();
        names.extend(state.scalar_functions().keys().chain(state.aggregate_functions().keys()).cloned());
        names.extend(texts(&tables.clone().timeout(COLUMNS_TIMEOUT), COLUMNS).or_else(|_| texts(tables, TABLES))?);
        Ok(Names(names))
    }
}

/// Returns the names in the result of [`TABLES`] or [`COLUMNS`].
fn texts(tables: &StateTables, sql: &str) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for chunk in tables.query(sql)? {
        for column in chunk?.columns().iter().take(3) {
            names.extend(column.as_string::<i32>().iter().flatten().map(String::from));
        }
    }
    Ok(names)
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn is_plain(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

impl rustyline::completion::Completer for Names {
    type Candidate = String;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        let before = &line[..cursor];
        let open_quote = before.rfind('"').filter(|_| before.matches('"').count() % 2 == 1);
        let start = open_quote.unwrap_or(before.trim_end_matches(is_plain).len());
        let matching = self.0.iter().filter(|name| name.starts_with(before[start..].trim_start_matches('"')));
        let written = |name: &String| match open_quote.is_none() && name.chars().all(is_plain) {
            true => name.clone(),
            false => quoted(name),
        };
        Ok((start, matching.map(written).collect()))
    }
}

impl rustyline::hint::Hinter for Names {
    type Hint = String;
}

impl rustyline::highlight::Highlighter for Names {}

impl rustyline::validate::Validator for Names {}

impl rustyline::Helper for Names {}
