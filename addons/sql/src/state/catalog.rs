//! The tables of the checkpoints that one query reads. Finding their columns can take a scan, so it waits until the query asks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use datafusion::catalog::{SchemaProvider, TableProvider};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::logical_expr::TableType;
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use millpond::inspect::SavedState;
use millpond::{Error, ErrorKind, Result};

use super::layouts;
use super::scan::{Columns, Share};
use crate::engine::{self, Table};

thread_local! {
    /// Queries share a session, but each has its own thread and its own checkpoints.
    static CURRENT: RefCell<Weak<Catalog>> = const { RefCell::new(Weak::new()) };
}

pub(super) struct Catalog {
    /// By directory and name.
    tables: BTreeMap<(usize, String), (Vec<Share>, OnceLock<Columns>)>,
    /// Fails when the query has ended.
    is_wanted: Box<dyn Fn() -> Result<()> + Send + Sync>,
}

impl Catalog {
    /// Creates the catalog that [`Directory`] shows on this thread, until it is dropped.
    pub(super) fn enter(
        states: Vec<Vec<SavedState>>,
        is_wanted: impl Fn() -> Result<()> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let mut tables = BTreeMap::<_, (Vec<_>, _)>::new();
        for (origin, tasks) in states.into_iter().enumerate() {
            for state in tasks.into_iter().map(Arc::new) {
                for layout in layouts::all(&state) {
                    tables.entry((origin, layout.name.clone())).or_default().0.push((state.clone(), layout));
                }
            }
        }
        let catalog = Arc::new(Catalog { tables, is_wanted: Box::new(is_wanted) });
        CURRENT.set(Arc::downgrade(&catalog));
        catalog
    }

    /// Returns the tables whose types are not known.
    pub(super) fn opaque_tables(&self) -> Vec<String> {
        let layouts = self.tables.values().map(|(shares, _)| &shares[0].1);
        let opaque = layouts.filter(|layout| layout.parts.iter().any(|part| part.structure.is_none()));
        opaque.map(|layout| layout.name.clone()).collect()
    }

    fn find(&self, origin: usize, name: &str) -> Result<Option<(&[Share], &Columns)>> {
        let Some((shares, columns)) = self.tables.get(&(origin, name.to_owned())) else { return Ok(None) };
        if columns.get().is_none() {
            let found = Columns::new(shares, &self.is_wanted)?;
            columns.get_or_init(|| found);
        }
        Ok(columns.get().map(|columns| (&shares[..], columns)))
    }

    /// Reads a table on another thread, one chunk ahead. It stops when the stream is dropped.
    pub(super) fn stream(self: Arc<Self>, table: Table) -> SendableRecordBatchStream {
        let mut stream = RecordBatchReceiverStreamBuilder::new(table.schema.clone(), 1);
        let sender = stream.tx();
        let scan = move || match self.find(table.origin, &table.name)? {
            Some((shares, columns)) if columns.schemas()[0] == table.schema => {
                let send = |chunk| sender.blocking_send(Ok(chunk)).is_ok();
                let mut wanted = shares.iter().take_while(|_| !sender.is_closed());
                wanted.try_for_each(|(state, layout)| columns.scan(state, layout, table.projection.as_deref(), send))
            }
            // The program may have kept an earlier plan as a view.
            _ => Err(Error::new(ErrorKind::Retry, format!("the type of `{}` has changed. Ask again", table.name))),
        };
        stream.spawn_blocking(move || scan().map_err(engine::external));
        stream.build()
    }
}

/// The schema of the directory with this number.
#[derive(Debug)]
pub(super) struct Directory(pub(super) usize);

#[async_trait::async_trait]
impl SchemaProvider for Directory {
    fn table_names(&self) -> Vec<String> {
        let catalog = CURRENT.with_borrow(Weak::upgrade);
        let all = catalog.iter().flat_map(|catalog| catalog.tables.keys());
        all.filter(|(origin, _)| *origin == self.0).map(|(_, name)| name.clone()).collect()
    }

    fn table_exist(&self, name: &str) -> bool {
        self.table_names().iter().any(|known| known == name)
    }

    async fn table_type(&self, name: &str) -> datafusion::error::Result<Option<TableType>> {
        Ok(self.table_exist(name).then_some(TableType::Base))
    }

    async fn table(&self, name: &str) -> datafusion::error::Result<Option<Arc<dyn TableProvider>>> {
        let Some(catalog) = CURRENT.with_borrow(Weak::upgrade) else { return Ok(None) };
        let Some((_, columns)) = catalog.find(self.0, name).map_err(engine::external)? else { return Ok(None) };
        let [schema, typed] = columns.schemas();
        let table = Table { origin: self.0, name: name.into(), schema, projection: None };
        engine::stored::typed(name, Arc::new(table), &typed).map(Some)
    }
}
