//! Rewrites the text of a view where the parser does not know a clause, or would drop it.

use std::ops::Range;

use datafusion::common::plan_err;
use datafusion::error::Result;
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

use super::look_ups::AS_OF;
use super::recognize::WITHIN;
use super::unsupported;
use super::windows::{FUNCTIONS, PARTITION, TIME};

/// A query without its blanks and comments.
pub(in crate::views) struct Words<'q> {
    sql: &'q str,
    tokens: Vec<TokenWithSpan>,
    /// In lower case.
    texts: Vec<String>,
}

/// Some tokens, and what replaces them.
type Edit = (Range<usize>, String);

impl<'q> Words<'q> {
    pub(in crate::views) fn of(sql: &'q str) -> Self {
        let mut tokens = Tokenizer::new(&GenericDialect, sql).tokenize_with_location().unwrap_or_default();
        tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
        let texts = tokens.iter().map(|token| token.token.to_string().to_lowercase()).collect();
        Words { sql, tokens, texts }
    }

    /// Only a query that names this column gets it, so that `*` stays as it is.
    pub(in crate::views) fn name_window_time(&self) -> bool {
        self.texts.iter().any(|text| text == TIME)
    }

    pub(in crate::views) fn rewritten(&self) -> Result<String> {
        if self.are(0, "explain") {
            return plan_err!("`explain` is no part of a view's query. Call explain() on the view");
        }
        let mut edits = Vec::new();
        for at in 0..self.tokens.len() {
            if self.are(at, "asof join") {
                return unsupported("`asof join`. Join a versioned table with `for system_time as of`");
            }
            edits.extend(self.window(at)?.into_iter().chain(self.within(at)).chain(self.as_of(at)?));
        }
        edits.sort_by_key(|(tokens, _)| tokens.start);
        let (mut text, mut copied) = (String::new(), 0);
        for (tokens, new) in edits {
            let bytes = self.bytes(tokens);
            text.extend([self.sql.get(copied..bytes.start).unwrap_or_default(), &new]);
            copied = bytes.end;
        }
        Ok(text + &self.sql[copied..])
    }

    fn text(&self, at: usize) -> &str {
        self.texts.get(at).map_or("", String::as_str)
    }

    fn are(&self, first: usize, words: &str) -> bool {
        (first..).zip(words.split(' ')).all(|(at, word)| self.text(at) == word)
    }

    fn bytes(&self, tokens: Range<usize>) -> Range<usize> {
        let offset = |Location { line, column }: Location| {
            let start: usize = self.sql.split_inclusive('\n').take(line as usize - 1).map(str::len).sum();
            start + self.sql[start..].chars().take(column as usize - 1).map(char::len_utf8).sum::<usize>()
        };
        offset(self.tokens[tokens.start].span.start)..offset(self.tokens[tokens.end - 1].span.end)
    }

    /// Returns the place after the expression that begins at a token.
    fn after_expression(&self, first: usize) -> Result<usize> {
        let mut parser = Parser::new(&GenericDialect).with_tokens_with_locations(self.tokens[first..].to_vec());
        parser.parse_expr()?;
        Ok(first + parser.index())
    }

    /// The table of `tumble(bids, ...)` or `tumble(table bids, ...)` becomes a subquery, where DataFusion looks for tables.
    fn window(&self, at: usize) -> Result<Vec<Edit>> {
        if !FUNCTIONS.contains(&self.text(at)) || self.text(at + 1) != "(" {
            return Ok(Vec::new());
        }
        if at > 0 && self.text(at - 1) == "by" {
            let name = self.text(at);
            return plan_err!(
                "`{name}` belongs after `from`, as in: from {name}(TABLE, TIME, ...) group by window_start"
            );
        }
        let name = if self.text(at + 2) == "table" { at + 3 } else { at + 2 };
        let opening = (at + 1..name, "((select * from ".to_owned());
        if self.are(name + 1, "partition by") {
            let is_end = |at: &usize| self.are(*at, ", descriptor");
            let Some(end) = (name + 4..self.tokens.len()).find(is_end) else {
                return plan_err!("write session(table TABLE partition by KEY, descriptor(TIME), GAP)");
            };
            let keys = self.sql[self.bytes(name + 3..end)].replace(['(', ')'], " ");
            return Ok(vec![opening, (name + 1..end, format!("), {PARTITION}({keys})"))]);
        }
        Ok(if self.text(name + 1) == "," { vec![opening, (name + 1..name + 2, "),".into())] } else { Vec::new() })
    }

    /// The `within` of a pattern becomes a definition.
    fn within(&self, at: usize) -> Vec<Edit> {
        match (at + 4..at + 6).find(|at| self.text(*at) == "define").filter(|_| self.are(at, ") within interval")) {
            Some(define) => vec![(at + 1..at + 2, format!("define {WITHIN} as")), (define..define + 1, ",".into())],
            None => Vec::new(),
        }
    }

    /// The time of `for system_time as of` moves into the first condition of the join, where the other side is known.
    fn as_of(&self, at: usize) -> Result<Vec<Edit>> {
        if !self.are(at, "for system_time as of") {
            return Ok(Vec::new());
        }
        let end = self.after_expression(at + 4)?;
        let is_now = self.are(at + 4, "batch_time ( )") && end == at + 7;
        let time = if is_now { "true" } else { &self.sql[self.bytes(at + 4..end)] };
        match (end..end + 3).find(|at| self.text(*at) == "on") {
            Some(on) => Ok(vec![(at..end, String::new()), (on..on + 1, format!("on {AS_OF}({time}) and "))]),
            None => plan_err!("write: join TABLE for system_time as of TIME on CONDITION"),
        }
    }
}
