//! Accepts connections, and passes their messages to `datafusion-postgres`.
//!
//! Its handlers are wrapped for two reasons: its parser must not see a text that overflows the stack, and its hooks do not
//! receive the format that a client wants.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use datafusion_postgres::auth::AuthManager;
use datafusion_postgres::datafusion_pg_catalog::pg_catalog::setup_pg_catalog;
use datafusion_postgres::hooks::set_show::SetShowHook;
use datafusion_postgres::hooks::transactions::TransactionStatementHook;
use datafusion_postgres::pgwire::api::portal::{Format, Portal};
use datafusion_postgres::pgwire::api::query::{ExtendedQueryHandler, SimpleQueryHandler};
use datafusion_postgres::pgwire::api::results::{FieldInfo, Response};
use datafusion_postgres::pgwire::api::stmt::QueryParser;
use datafusion_postgres::pgwire::api::store::PortalStore;
use datafusion_postgres::pgwire::api::{ClientInfo, ClientPortalStore, PgWireServerHandlers, Type};
use datafusion_postgres::pgwire::error::{PgWireError, PgWireResult};
use datafusion_postgres::pgwire::messages::PgWireBackendMessage;
use datafusion_postgres::pgwire::tokio::process_socket;
use datafusion_postgres::{DfSessionService, Parser, QueryHook};
use futures::Sink;
use millpond_sql::StateTables;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;

use crate::queries::{FORMAT, Queries, to_postgres};

/// Further clients wait.
const MAX_CONNECTIONS: usize = 32;
/// Enough for the deepest query that `StateTables::check_size` accepts.
const STACK_BYTES: usize = 256 << 20;

/// Serves until the runtime is dropped.
pub(crate) fn start(listener: std::net::TcpListener, tables: StateTables) -> Result<Runtime, millpond::BoxError> {
    // Clients expect that names without quotes are folded to lower case.
    tables.session().state_ref().write().config_mut().options_mut().sql_parser.enable_ident_normalization = true;
    setup_pg_catalog(tables.session(), "millpond", Arc::new(AuthManager::default()))?;
    let hooks: Vec<Arc<dyn QueryHook>> =
        vec![Arc::new(TransactionStatementHook), Arc::new(Queries(tables)), Arc::new(SetShowHook)];
    // The hooks answer everything, so this session needs no tables.
    let service = Service(Arc::new(DfSessionService::new_with_hooks(Arc::default(), hooks)));

    let runtime = Builder::new_multi_thread().worker_threads(1).thread_stack_size(STACK_BYTES).enable_all().build()?;
    listener.set_nonblocking(true)?;
    runtime.spawn(accept(runtime.block_on(async { TcpListener::from_std(listener) })?, service));
    Ok(runtime)
}

async fn accept(listener: TcpListener, service: Service) {
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(permit) = connections.clone().acquire_owned().await {
        let Ok((socket, _)) = listener.accept().await else {
            // The process may be out of file descriptors: do not spin.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let connection = process_socket(socket, None, service.clone());
        tokio::spawn(async move {
            // A client that has gone away is no error of the service.
            let _ = connection.await;
            drop(permit);
        });
    }
}

fn for_parser(sql: &str) -> PgWireResult<String> {
    StateTables::check_size(sql).map_err(to_postgres)?;
    // The JDBC driver asks this about array types. The catalog has the function's name in that column, not its number.
    Ok(sql.replace("typinput='pg_catalog.array_in'::regproc", "typinput='array_in'"))
}

#[derive(Clone)]
struct Service(Arc<DfSessionService>);

type Prepared = <Parser as QueryParser>::Statement;

impl PgWireServerHandlers for Service {
    fn simple_query_handler(&self) -> Arc<impl SimpleQueryHandler> {
        Arc::new(self.clone())
    }

    fn extended_query_handler(&self) -> Arc<impl ExtendedQueryHandler> {
        Arc::new(self.clone())
    }
}

#[async_trait]
impl SimpleQueryHandler for Service {
    async fn do_query<C>(&self, client: &mut C, sql: &str) -> PgWireResult<Vec<Response>>
    where
        C: ClientInfo + ClientPortalStore + Sink<PgWireBackendMessage> + Unpin + Send + Sync,
        C::PortalStore: PortalStore,
        C::Error: Debug,
        PgWireError: From<<C as Sink<PgWireBackendMessage>>::Error>,
    {
        let sql = &for_parser(sql)?;
        FORMAT.scope(Format::UnifiedText, SimpleQueryHandler::do_query(&*self.0, client, sql)).await
    }
}

#[async_trait]
impl ExtendedQueryHandler for Service {
    type Statement = Prepared;
    type QueryParser = Self;

    fn query_parser(&self) -> Arc<Self> {
        Arc::new(self.clone())
    }

    async fn do_query<C>(&self, client: &mut C, portal: &Portal<Prepared>, max_rows: usize) -> PgWireResult<Response>
    where
        C: ClientInfo + ClientPortalStore + Sink<PgWireBackendMessage> + Unpin + Send + Sync,
        C::PortalStore: PortalStore<Statement = Prepared>,
        C::Error: Debug,
        PgWireError: From<<C as Sink<PgWireBackendMessage>>::Error>,
    {
        let answer = ExtendedQueryHandler::do_query(&*self.0, client, portal, max_rows);
        FORMAT.scope(portal.result_column_format.clone(), answer).await
    }
}

#[async_trait]
impl QueryParser for Service {
    type Statement = Prepared;

    async fn parse_sql<C>(&self, client: &C, sql: &str, types: &[Option<Type>]) -> PgWireResult<Option<Prepared>>
    where
        C: ClientInfo + Unpin + Send + Sync,
    {
        let sql = &for_parser(sql)?;
        self.0.query_parser().parse_sql(client, sql, types).await
    }

    fn get_parameter_types(&self, prepared: &Prepared) -> PgWireResult<Vec<Type>> {
        self.0.query_parser().get_parameter_types(prepared)
    }

    fn get_result_schema(&self, prepared: &Prepared, format: Option<&Format>) -> PgWireResult<Vec<FieldInfo>> {
        self.0.query_parser().get_result_schema(prepared, format)
    }
}
