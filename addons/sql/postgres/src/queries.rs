//! Runs statements through [`StateTables`], which refuses all but queries and applies its limits.
//!
//! `datafusion-postgres` alone would let a client read and write the service's files.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion_postgres::arrow_pg::datatypes::{arrow_schema_to_pg_fields, encode_recordbatch};
use datafusion_postgres::hooks::{HookClient, QueryHook};
use datafusion_postgres::pgwire::api::ClientInfo;
use datafusion_postgres::pgwire::api::portal::Format;
use datafusion_postgres::pgwire::api::results::{QueryResponse, Response, Tag};
use datafusion_postgres::pgwire::error::{ErrorInfo, PgWireError, PgWireResult};
use datafusion_postgres::pgwire::types::format::FormatOptions;
use futures::{TryStreamExt, stream};
use millpond::ErrorKind;
use millpond_sql::StateTables;
use millpond_sql::datafusion::arrow::datatypes::{DataType, FieldRef};
use millpond_sql::datafusion::common::ParamValues;
use millpond_sql::datafusion::logical_expr::{Expr, LogicalPlan, Projection, cast};
use millpond_sql::datafusion::prelude::SessionContext;
use millpond_sql::datafusion::sql::sqlparser::ast::Statement;
use tokio::task::block_in_place;

tokio::task_local! {
    /// Whether the client wants the columns of the current statement as text or in binary.
    pub static FORMAT: Format;
}

pub(crate) struct Queries(pub(crate) StateTables);

pub(crate) fn to_postgres(error: millpond::Error) -> PgWireError {
    let sqlstate = match error.kind() {
        ErrorKind::Configuration => "42000",
        ErrorKind::Program => "22000",
        ErrorKind::Retry => "57014",
        _ => "58000",
    };
    PgWireError::UserError(Box::new(ErrorInfo::new("ERROR".into(), sqlstate.into(), error.to_string())))
}

/// Returns the text of a statement, unless it is about a setting of the connection, which the next hook answers.
fn text(statement: &Statement) -> Option<String> {
    let sql = statement.to_string();
    // DataFusion's own settings can create directories.
    let is_setting = matches!(statement, Statement::Set(_) | Statement::ShowVariable { .. })
        && !sql.to_lowercase().contains("datafusion");
    (!is_setting).then_some(sql)
}

/// Describes long decimals as the text that is sent, because `datafusion-postgres` cannot encode them.
fn as_sent(plan: LogicalPlan) -> PgWireResult<LogicalPlan> {
    let is_long = |field: &FieldRef| matches!(field.data_type(), DataType::Decimal256(_, 28..));
    if !plan.schema().fields().iter().any(is_long) {
        return Ok(plan);
    }
    let columns = plan.schema().iter().map(|(table, field)| match is_long(field) {
        true => cast(Expr::from((table, field)), DataType::Utf8).alias_qualified(table.cloned(), field.name()),
        false => Expr::from((table, field)),
    });
    let projection = Projection::try_new(columns.collect(), Arc::new(plan));
    projection.map(LogicalPlan::Projection).map_err(|error| PgWireError::ApiError(error.into()))
}

impl Queries {
    fn answer(
        &self,
        statement: &Statement,
        parameters: ParamValues,
        client: &dyn HookClient,
    ) -> Option<PgWireResult<Response>> {
        // psycopg sends this after a rollback. Prepared statements hold no checkpoint, and end with the connection.
        if let Statement::Deallocate { .. } = statement {
            return Some(Ok(Response::Execution(Tag::new("DEALLOCATE"))));
        }
        text(statement).map(|sql| self.run(&sql, parameters, client))
    }

    fn run(&self, sql: &str, parameters: ParamValues, client: &dyn HookClient) -> PgWireResult<Response> {
        let mut rows =
            block_in_place(|| self.0.query_with(sql, parameters)).map_err(to_postgres)?.long_decimals_as_text();
        let options = Arc::new(FormatOptions::from_client_metadata(client.metadata()));
        let fields = Arc::new(arrow_schema_to_pg_fields(&rows.schema(), &FORMAT.get(), Some(options))?);
        let chunks = stream::iter(std::iter::from_fn(move || block_in_place(|| rows.next()))).map_err(to_postgres);
        let header = fields.clone();
        let encoded = chunks.map_ok(move |chunk| stream::iter(encode_recordbatch(fields.clone(), chunk)));
        Ok(Response::Query(QueryResponse::new(header, encoded.try_flatten())))
    }
}

#[async_trait]
impl QueryHook for Queries {
    async fn handle_simple_query(
        &self,
        statement: &Statement,
        _: &SessionContext,
        client: &mut dyn HookClient,
    ) -> Option<PgWireResult<Response>> {
        self.answer(statement, ParamValues::List(Vec::new()), client)
    }

    async fn handle_extended_parse_query(
        &self,
        statement: &Statement,
        _: &SessionContext,
        _: &(dyn ClientInfo + Send + Sync),
    ) -> Option<PgWireResult<LogicalPlan>> {
        if let Statement::Deallocate { .. } = statement {
            return Some(Ok(LogicalPlan::default()));
        }
        text(statement).map(|sql| block_in_place(|| self.0.plan(&sql)).map_err(to_postgres).and_then(as_sent))
    }

    /// Plans again, so that a prepared statement reads the newest checkpoint.
    async fn handle_extended_query(
        &self,
        statement: &Statement,
        _: &LogicalPlan,
        parameters: &ParamValues,
        _: &SessionContext,
        client: &mut dyn HookClient,
    ) -> Option<PgWireResult<Response>> {
        self.answer(statement, parameters.clone(), client)
    }
}
