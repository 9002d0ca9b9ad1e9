//! The `wasm` step: a function of a WebAssembly module over Arrow batches. `docs/wasm.md` has the interface of a module.
//!
//! It is a [`Transform`], so the engine sizes its calls and splits a failed one to find the rows that cause it.

mod codes;
mod columns;
mod disk_cache;
mod function;
mod host;
mod instance;
mod ipc;
mod module;
mod settings;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::ConnectorSettings as _;
use conveyor_model::connector::{ConnectorSpec, Descriptor, Registry};
use conveyor_model::lookup::{LookupConnector, LookupRequest};
use conveyor_model::service::ServiceRef;
use conveyor_model::settings::Role;
use conveyor_model::transform::{
    Answer, CallError, Described, Limits, Transform, TransformConnector, TransformContext, TransformRequest,
};
use conveyor_model::{Batch, Error, Result};
use serde_json::Value;

use self::columns::Merger;
use self::function::{Function, invalid};
use self::settings::Config;

/// The longest text of a module that a dead letter quotes.
const QUOTED_BYTES: usize = 8 << 10;

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_lookup(Wasm);
}

struct Wasm;

#[async_trait]
impl TransformConnector for Wasm {
    fn spec(&self) -> &'static ConnectorSpec {
        &Config::table(Role::Lookup).spec
    }

    /// Without an endpoint, it runs on any sidecar that has this connector.
    fn service(&self, _config: &Value) -> Option<ServiceRef> {
        Some(ServiceRef::Endpoints(Vec::new()))
    }

    async fn describe(&self, request: &TransformRequest) -> Result<Described> {
        let request = request.clone();
        blocking(move || describe(request)).await?
    }

    async fn open(&self, context: TransformContext) -> Result<Arc<dyn Transform>> {
        let TransformContext { name, config, input, output, .. } = context;
        let config = Config::from_config(&config)?;
        let returned: Result<Vec<_>, _> = config.returns.iter().map(|name| output.index_of(name)).collect();
        let returned = returned.and_then(|columns| output.project(&columns)).map_err(|e| {
            Error::runtime(codes::PLAN_MISMATCH, "the step's output lacks a column that its function returns")
                .because(e)
        })?;
        let merger = Merger { returned: Arc::new(returned), output, max_bytes: config.max_memory as u64 };
        let function = blocking(move || Function::new(config, &input)).await?.map_err(|e| e.at(&name))?;
        Ok(Arc::new(Step(Arc::new((function, merger)))))
    }
}

fn describe(request: TransformRequest) -> Result<Described> {
    let TransformRequest { mut config, input, declared, .. } = request;
    let function = Function::new(Config::from_config(&config)?, &input)?;
    let empty = RecordBatch::new_empty(input.clone());
    let (answer, _) = function.call(&empty).map_err(|e| function.not_planned(e))?;
    let (returned, output) = columns::plan(&input, &answer, &declared)?;
    config["moduleSha256"] = function.hash.as_str().into();
    config["returns"] = columns::names(&returned).into();
    // Types that no answer could fit are reported now, and not for each row. Arrow panics on some malformed types.
    let merger = Merger { returned, output: output.clone(), max_bytes: u64::MAX };
    let merge = || Ok(merger.merge(&empty, &[RecordBatch::new_empty(answer)]));
    conveyor_formats::guard::guarded("", merge)
        .unwrap_or_else(|panic| Err(panic.cause_text().unwrap_or_default()))
        .map_err(|why| function.not_planned(invalid(why)))?;
    Ok(Described { config, reads: columns::names(&input), output, notes: Vec::new() })
}

/// One subtask.
struct Step(Arc<(Function, Merger)>);

#[async_trait]
impl Transform for Step {
    fn limits(&self) -> Limits {
        let (Function { config, .. }, _) = &*self.0;
        // While one call is in the module, the other is encoded or decoded. The module needs room for copies of its input.
        Limits { calls: 2, bytes: (config.max_memory as u64 / 8).min(32 << 20), rows: config.max_batch_rows }
    }

    /// A call whose future is dropped runs on until it returns or has used up its fuel.
    async fn call(&self, rows: &Batch) -> Result<Answer, CallError> {
        let (step, rows) = (self.0.clone(), rows.rows().clone());
        let call = move || {
            let (function, merger) = &*step;
            let (_, parts) = function.call(&rows)?;
            merger.merge(&rows, &parts).map_err(invalid)
        };
        blocking(call).await.map_err(CallError::Failed)?
    }
}

/// A registry holds transforms among its lookups.
#[async_trait]
impl LookupConnector for Wasm {
    fn spec(&self) -> &'static ConnectorSpec {
        TransformConnector::spec(self)
    }

    fn descriptor(&self) -> Descriptor {
        Descriptor::from_settings::<Config>(Role::Lookup)
    }

    fn as_transform(&self) -> Option<Arc<dyn TransformConnector>> {
        Some(Arc::new(Self))
    }

    fn is_only_transform(&self) -> bool {
        true
    }

    async fn discover(&self, _request: &LookupRequest) -> Result<SchemaRef> {
        Err(no_table())
    }

    async fn load(&self, _request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        Err(no_table())
    }
}

fn no_table() -> Error {
    Error::bad_input(codes::UNKNOWN_CONNECTOR, "`wasm` is no lookup connector").help("use it as a step")
}

/// Runs work off the threads of the tasks.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(|e| {
        Error::runtime(
            codes::WASM_PANICKED,
            "the WebAssembly runtime ended in a panic: this is a bug in Conveyor",
        )
        .because(e.to_string())
    })
}

fn shortened(text: &str) -> String {
    let text = conveyor_model::redact::redact(text);
    text[..text.floor_char_boundary(QUOTED_BYTES)].to_owned()
}
