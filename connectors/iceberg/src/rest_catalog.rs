//! Loads, lists, creates and changes the tables of a REST catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use conveyor_model::Result;
use conveyor_objects::StoreOptions;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use crate::codes;
use crate::files::{Access, Files, Vended, keys};
use crate::rest::{Endpoint, Rest, TableName, tables_path};
use crate::spec::metadata::{HAS_IDENTIFIERS, MAIN, Metadata};
use crate::table::{Table, checked};

pub(crate) struct RestCatalog {
    rest: Arc<Rest>,
    /// Those of each table with vended keys, and under `None` those of all others. A client is costly to make.
    files: Mutex<BTreeMap<Option<TableName>, Arc<Files>>>,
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

impl RestCatalog {
    /// Sends no request yet.
    pub(crate) fn new(endpoint: &Endpoint, store: &StoreOptions) -> Result<Self> {
        Ok(Self { rest: Rest::new(endpoint, store)?.into(), files: Mutex::default() })
    }

    pub(crate) async fn find(&self, name: &TableName) -> Result<Option<Table>> {
        match found(self.rest.send(self.rest.url(&name.path()).await?, None).await)? {
            Some(loaded) => self.table(name, loaded).await.map(Some),
            None => Ok(None),
        }
    }

    async fn table(&self, name: &TableName, loaded: Loaded) -> Result<Table> {
        let (metadata, config) = (checked(name, loaded.metadata)?, self.rest.config().await?);
        let access = json!({"config": loaded.config, "storage-credentials": loaded.storage_credentials});
        // The parser's message could quote a key.
        let access =
            Access::deserialize(access).map_err(|_| self.rest.strange("its credentials are malformed"))?;
        let (mut properties, location) = (config.defaults.clone(), metadata.folder("data"));
        properties.extend(config.overrides.clone().into_iter().chain(access.properties(&location)));
        let (mut options, said) = (self.rest.store.clone(), |name: &str| properties.get(name).cloned());
        let has_own_keys = options.access_key_id.is_some() || options.anonymous;
        let keys = keys(&properties).filter(|_| !has_own_keys);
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
        // Catalogs differ in how they report a missing namespace, so it comes first. The user may lack the right to create one that exists.
        let mut refused = None;
        for depth in 1..=name.namespace.len() {
            let request = json!({"namespace": name.namespace[..depth], "properties": {}});
            let answer = self
                .rest
                .send::<IgnoredAny>(self.rest.url(&["namespaces".to_owned()]).await?, Some(&request))
                .await;
            refused = answer.err().filter(|error| error.code() != codes::ICEBERG_CONFLICT);
        }
        let loaded = match self.rest.send(url.clone(), Some(request)).await {
            Err(error) if error.code() == codes::ICEBERG_NO_TABLE => return Err(refused.unwrap_or(error)),
            Err(error)
                if error.code() == codes::ICEBERG_REFUSED
                    && !request["schema"]["identifier-field-ids"][0].is_null() =>
            {
                let mut request = request.clone();
                (request["schema"]["identifier-field-ids"], request["properties"][HAS_IDENTIFIERS]) =
                    (json!([]), json!("false"));
                self.rest.send(url, Some(&request)).await?
            }
            other => other?,
        };
        self.table(name, loaded).await
    }

    /// Applies updates unless the table's main branch or schema has changed since it was loaded. The removal of snapshots
    /// requires that of each reference, because the catalog would drop one that has moved to them.
    pub(crate) async fn commit(&self, base: &Table, updates: Vec<Value>) -> Result<Table> {
        let Table { name, metadata, files } = base;
        let points_at = |name: &str, id: Option<i64>| json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": id});
        let mut requirements = vec![
            json!({"type": "assert-table-uuid", "uuid": metadata.table_uuid}),
            points_at(MAIN, metadata.current().map(|of| of.snapshot_id)),
            json!({"type": "assert-current-schema-id", "current-schema-id": metadata.current_schema_id}),
            json!({"type": "assert-last-assigned-field-id", "last-assigned-field-id": metadata.last_column_id}),
        ];
        if updates.iter().any(|update| update["action"] == "remove-snapshots") {
            let others = metadata.refs.iter().filter(|(name, _)| *name != MAIN);
            requirements.extend(others.map(|(name, reference)| points_at(name, Some(reference.snapshot_id))));
        }
        let request = json!({"identifier": name, "updates": updates, "requirements": requirements});
        let error = match self.rest.send::<Loaded>(self.rest.url(&name.path()).await?, Some(&request)).await {
            Ok(now) => {
                return Ok(Table {
                    name: name.clone(),
                    metadata: checked(name, now.metadata)?,
                    files: files.clone(),
                });
            }
            Err(error) => error,
        };
        // No requirement covers the format version, or the sequence number, which a commit to another branch takes.
        let numbers = |of: &Metadata| (of.format_version, of.last_sequence_number);
        let has_changed = error.code() == codes::ICEBERG_REFUSED
            && self.find(name).await?.is_some_and(|now| numbers(&now.metadata) != numbers(metadata));
        Err(if has_changed { crate::errors::conflict() } else { error })
    }
}
