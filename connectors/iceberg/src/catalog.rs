//! Loads, lists, creates and changes the tables of a catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::{Error, Result};
use conveyor_objects::StoreOptions;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use crate::codes;
use crate::errors::unfit;
use crate::files::{Access, Files, Vended, keys};
use crate::rest::{Endpoint, Rest, TableName, tables_path};
use crate::spec::metadata::{MAIN, Metadata};
use crate::table::Table;

/// How tables are reached.
#[derive(Clone, Settings)]
#[setting(operational)]
pub(crate) struct Connection {
    /// The REST catalog.
    pub(crate) catalog: Endpoint,
    #[setting(flatten)]
    store: StoreOptions,
}

impl Connection {
    /// Names a table for the planner, which looks for pipelines that read their own output.
    pub(crate) fn product(&self, table: &TableName) -> String {
        format!("{} in {}", table, self.catalog.identity().trim_end_matches('#'))
    }
}

#[derive(Clone)]
pub(crate) struct Catalog {
    rest: Arc<Rest>,
    /// Those of each table with vended keys, and under `None` those of all others. A client is costly to make.
    files: Arc<Mutex<BTreeMap<Option<TableName>, Arc<Files>>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Loaded {
    metadata: Metadata,
    config: Option<Value>,
    storage_credentials: Option<Value>,
}

/// `None` in place of the error that something does not exist.
fn found<T>(result: Result<T>) -> Result<Option<T>> {
    result
        .map(Some)
        .or_else(|error| if error.code() == codes::ICEBERG_NO_TABLE { Ok(None) } else { Err(error) })
}

impl Catalog {
    /// Sends no request yet.
    pub(crate) fn new(connection: &Connection) -> Result<Self> {
        Ok(Self { rest: Rest::new(&connection.catalog, &connection.store)?.into(), files: Arc::default() })
    }

    pub(crate) async fn find(&self, name: &TableName) -> Result<Option<Table>> {
        match found(self.rest.send(self.rest.url(&name.path()).await?, None).await)? {
            Some(loaded) => self.table(name, loaded).await.map(Some),
            None => Ok(None),
        }
    }

    pub(crate) async fn load(&self, name: &TableName) -> Result<Table> {
        self.find(name).await?.ok_or_else(|| {
            Error::bad_input(codes::ICEBERG_NO_TABLE, format!("the catalog has no table `{name}`"))
                .help("check `table` and `catalog.warehouse`")
        })
    }

    fn checked(&self, name: &TableName, metadata: Metadata) -> Result<Arc<Metadata>> {
        if metadata.format_version > 3 {
            return Err(unfit(name, format!("it has format version {}", metadata.format_version))
                .help("use a table of version 2 or 3"));
        }
        metadata
            .checked()
            .map(Arc::new)
            .ok_or_else(|| self.rest.strange("the metadata lacks a part that it names"))
    }

    async fn table(&self, name: &TableName, loaded: Loaded) -> Result<Table> {
        let (metadata, config) = (self.checked(name, loaded.metadata)?, self.rest.config().await?);
        let access = json!({"config": loaded.config, "storage-credentials": loaded.storage_credentials});
        // The parser's message could quote a key.
        let access =
            Access::deserialize(access).map_err(|_| self.rest.strange("its credentials are malformed"))?;
        let (mut properties, location) = (config.defaults.clone(), metadata.folder("data"));
        properties.extend(config.overrides.clone().into_iter().chain(access.properties(&location)));
        let (mut options, said) = (self.rest.store.clone(), |name: &str| properties.get(name).cloned());
        let has_own_keys = options.access_key_id.is_some() || options.anonymous;
        let keys = keys(&properties).filter(|_| !has_own_keys);
        if keys.is_none() && !has_own_keys && said("s3.remote-signing-enabled").is_some_and(|is| is == "true")
        {
            return Err(unfit(name, "the catalog offers only remote signing, which is not supported")
                .help("let it vend credentials, or set `accessKeyId` and `secretAccessKey`"));
        }
        if location.starts_with("s3") {
            options.endpoint = options.endpoint.or(said("s3.endpoint"));
            options.region = options.region.or(said("client.region")).or(said("s3.region"));
        }
        let (mut all, owner) = (self.files.lock(), keys.as_ref().map(|_| name.clone()));
        let is_current = |known: &&Arc<Files>| {
            known.options == options && known.vended.iter().all(|of| of.location == location)
        };
        let files = all.get(&owner).filter(is_current).cloned().unwrap_or_else(|| {
            let (rest, table, location) = (self.rest.clone(), name.clone(), location.clone());
            let vended =
                keys.clone().map(|keys| Arc::new(Vended { rest, table, location, keys: keys.into() }));
            Arc::new(Files::new(options.clone(), vended))
        });
        if let Some((vended, keys)) = files.vended.as_ref().zip(keys) {
            *vended.keys.lock() = keys;
        }
        all.insert(owner, files.clone());
        Ok(Table { name: name.clone(), metadata, files })
    }

    async fn list<T: DeserializeOwned>(&self, path: &[String], key: &str) -> Result<Vec<T>> {
        let (mut all, mut token) = (Vec::new(), None::<String>);
        loop {
            let mut url = self.rest.url(path).await?;
            if let Some(token) = &token {
                url.query_pairs_mut().append_pair("pageToken", token);
            }
            let Some(page) = found(self.rest.send::<Value>(url, None).await)? else { return Ok(all) };
            all.extend(Vec::deserialize(&page[key]).map_err(|error| self.rest.strange(error))?);
            token = page["next-page-token"].as_str().filter(|token| !token.is_empty()).map(str::to_owned);
            if token.is_none() {
                return Ok(all);
            }
        }
    }

    /// The tables of a namespace. For an empty one, those of all namespaces of the first level.
    pub(crate) async fn tables(&self, namespace: &[String]) -> Result<Vec<TableName>> {
        let namespaces = match namespace {
            [] => self.list(&["namespaces".to_owned()], "namespaces").await?,
            _ => vec![namespace.to_vec()],
        };
        let mut all = Vec::new();
        for namespace in namespaces {
            all.extend(self.list(&tables_path(&namespace), "identifiers").await?);
        }
        Ok(all)
    }

    /// Creates a table and its namespace. One that exists by now is a conflict.
    pub(crate) async fn create(&self, name: &TableName, request: &Value) -> Result<Table> {
        let url = self.rest.url(&tables_path(&name.namespace)).await?;
        if let Some(loaded) = found(self.rest.send(url.clone(), Some(request)).await)? {
            return self.table(name, loaded).await;
        }
        for depth in 1..=name.namespace.len() {
            let request = json!({"namespace": name.namespace[..depth], "properties": {}});
            match self
                .rest
                .send::<IgnoredAny>(self.rest.url(&["namespaces".to_owned()]).await?, Some(&request))
                .await
            {
                Err(error) if error.code() != codes::ICEBERG_CONFLICT => return Err(error),
                _ => {}
            }
        }
        self.table(name, self.rest.send(url, Some(request)).await?).await
    }

    /// Applies updates unless the table's main branch or schema has changed since it was loaded.
    pub(crate) async fn commit(&self, base: &Table, updates: Vec<Value>) -> Result<Table> {
        let Table { name, metadata, files } = base;
        let request = json!({"identifier": name, "updates": updates, "requirements": [
            {"type": "assert-table-uuid", "uuid": metadata.table_uuid},
            {"type": "assert-ref-snapshot-id", "ref": MAIN, "snapshot-id": metadata.current().map(|of| of.snapshot_id)},
            {"type": "assert-current-schema-id", "current-schema-id": metadata.current_schema_id},
            {"type": "assert-last-assigned-field-id", "last-assigned-field-id": metadata.last_column_id},
        ]});
        let error = match self.rest.send::<Loaded>(self.rest.url(&name.path()).await?, Some(&request)).await {
            Ok(now) => {
                return Ok(Table {
                    name: name.clone(),
                    metadata: self.checked(name, now.metadata)?,
                    files: files.clone(),
                });
            }
            Err(error) => error,
        };
        // No requirement covers the sequence number, which a commit to another branch takes.
        if error.code() == codes::ICEBERG_REFUSED
            && self.load(name).await?.metadata.last_sequence_number != metadata.last_sequence_number
        {
            return Err(Error::unavailable(
                codes::ICEBERG_CONFLICT,
                "another writer has changed the table first",
            ));
        }
        Err(error)
    }
}
