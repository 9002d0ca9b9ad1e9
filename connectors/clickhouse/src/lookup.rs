//! The lookup: a whole table, or the rows of given keys.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_connector_sdk::typed::TypedLookup;
use conveyor_model::lookup::{KeyedTable, LookupRequest};
use conveyor_model::{Error, Result};

use crate::client::broken;
use crate::codes;
use crate::fit::fit;
use crate::relation::{Converter, Relation, Selected, column};
use crate::result::Batches;
use crate::sql::{list, quoted};
use crate::types::Type;

/// Looks rows up in a ClickHouse table or query.
#[derive(Settings)]
#[setting(connector = "clickhouse", since = 4)]
pub(crate) struct Config {
    #[setting(flatten)]
    selected: Selected,
    /// `bulk` loads all rows, and again after each `refresh`. `key` queries the keys that occur, and caches the results for `refresh`.
    #[setting(default = "bulk")]
    mode: LookupMode,
}

#[derive(PartialEq, Settings)]
enum LookupMode {
    Bulk,
    Key,
}

pub(crate) struct Lookup;

#[async_trait]
impl TypedLookup for Lookup {
    type Settings = Config;

    async fn discover(&self, config: &Config, request: &LookupRequest) -> Result<SchemaRef> {
        config.selected.open().await?.discovered(&request.declared)
    }

    async fn examine(&self, config: &Config, request: &LookupRequest) -> Result<(SchemaRef, Vec<String>)> {
        let relation = config.selected.open().await?;
        Ok((relation.discovered(&request.declared)?, config.selected.warnings(&relation.client).await?))
    }

    async fn load(&self, config: Config, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let reader = Reader::open(&config, request, &[]).await?;
        reader.collect(Batches::of(&reader.relation.client, reader.select.clone()).await?).await
    }

    async fn open_keyed(
        &self,
        config: Config,
        request: &LookupRequest,
        keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        Ok(if config.mode == LookupMode::Key {
            Some(Arc::new(Reader::open(&config, request, keys).await?))
        } else {
            None
        })
    }
}

struct Reader {
    relation: Relation,
    converter: Converter,
    select: String,
    keys: Vec<String>,
}

impl Reader {
    async fn open(config: &Config, request: &LookupRequest, keys: &[String]) -> Result<Self> {
        let relation = config.selected.open().await?;
        let all: Vec<_> = relation.columns.iter().map(|(name, _)| name.clone()).collect();
        let used = if request.projection.is_empty() { &all } else { &request.projection };
        let select = relation.select(used.iter())?;
        let converter =
            Converter::new(Converter::new(relation.schema(&request.declared)?, used)?.projected, used)?;
        Ok(Self { relation, converter, select, keys: keys.to_vec() })
    }

    async fn collect(&self, mut batches: Batches) -> Result<Vec<RecordBatch>> {
        self.relation.check_types().await?;
        let mut all = Vec::new();
        while let Some(rows) = batches.next().await? {
            let piece = self.converter.piece(&rows, 0)?;
            if let Some(row) = piece.rejected.first() {
                return Err(Error::bad_input(codes::COLUMN_TYPE, row.error.message.clone())
                    .help("declare another type under `schema`, such as `binary`"));
            }
            all.push(piece.rows);
        }
        Ok(all)
    }
}

#[async_trait]
impl KeyedTable for Reader {
    /// The keys travel beside the query, as a temporary table. One that its column cannot hold has no match.
    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        let (mut columns, mut structure, mut possible) =
            (Vec::new(), Vec::new(), vec![true; keys.num_rows()]);
        for (name, values) in self.keys.iter().zip(keys.columns()) {
            let kind = self.relation.type_of(name)?;
            let unusable =
                || invalid(format!("`{name}` is {kind}, and cannot be a key")).help("use `mode: bulk`");
            let (values, misfits) = fit(values, &Type::parse(kind)).ok_or_else(unusable)?;
            misfits.into_iter().for_each(|(row, _)| possible[row] = false);
            columns.push((name, values));
            structure.push(format!("{} {kind}", quoted(name)));
        }
        let keys = RecordBatch::try_from_iter(columns)
            .and_then(|all| filter_record_batch(&all, &BooleanArray::from(possible)))
            .map_err(broken)?;
        let query =
            format!("{} WHERE ({}) IN conveyor_rows", self.select, list(self.keys.iter().map(column)));
        let client = &self.relation.client;
        let request = client.post_with(&query, &structure.join(", "), &keys)?;
        self.collect(Batches::of_request(client, request).await?).await
    }

    fn concurrency(&self) -> usize {
        1000
    }
}
