//! A function of a module, as one subtask calls it. Everything here blocks.

use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow::datatypes::{Schema, SchemaRef};
use conveyor_model::dead_letter::RowError;
use conveyor_model::transform::CallError;
use conveyor_model::{Error, Result};
use parking_lot::Mutex;
use wasmtime::InstancePre;

use crate::host::Host;
use crate::instance::Instance;
use crate::settings::Config;
use crate::{codes, columns, ipc, module, shortened};

pub(crate) struct Function {
    pub(crate) config: Config,
    /// The SHA-256 of the module.
    pub(crate) hash: String,
    module: InstancePre<Host>,
    sent: SchemaRef,
    /// The instance that answered the last call, if that succeeded.
    used: Mutex<Option<Instance>>,
}

impl Function {
    /// Loads the module, for rows with these columns.
    pub(crate) fn new(config: Config, input: &Schema) -> Result<Self> {
        let sent = columns::sent(input, &config)?;
        let (module, hash) = module::load(&config)?;
        Ok(Self { config, hash, module, sent, used: Mutex::new(None) })
    }

    /// The schema and batches of the answer, which has as many rows as the input.
    pub(crate) fn call(&self, rows: &RecordBatch) -> Result<(SchemaRef, Vec<RecordBatch>), CallError> {
        let input = ipc::encode(rows, &self.sent).map_err(|e| {
            let message = format!("the row cannot be passed to the module: {e}");
            CallError::Raised(RowError::new(codes::TYPE_UNSUPPORTED, message))
        })?;
        ipc::decode(&self.run(&input, rows.num_rows())?, rows.num_rows()).map_err(invalid)
    }

    fn run(&self, input: &[u8], rows: usize) -> Result<Buffer, CallError> {
        let mut used = self.used.lock();
        loop {
            let is_fresh = used.is_none();
            let instance = used.take().map_or_else(|| Instance::new(&self.module, &self.config), Ok);
            let mut instance = instance.map_err(CallError::Failed)?;
            match instance.call(input, &self.config) {
                Ok(answer) => {
                    *used = Some(instance);
                    return Ok(answer);
                }
                // Earlier calls may be the cause, as with a memory leak. Only a fresh instance can blame a row.
                Err(_) if rows == 1 && !is_fresh => {}
                Err(error) => return Err(CallError::Raised(error)),
            }
        }
    }

    /// The error for a call that failed while planning.
    pub(crate) fn not_planned(&self, error: CallError) -> Error {
        let (function, module) = (&self.config.function, &self.config.module);
        match error {
            CallError::Failed(error) => error,
            CallError::Raised(error) | CallError::Lost(error) => Error::bad_input(
                codes::WASM_COLUMNS,
                format!("`{function}` of {module} fails for an empty batch"),
            )
            .because(error.message)
            .help("check `reads` and `config`; planning calls the function without rows to find its columns"),
        }
    }
}

/// An answer that cannot be used.
pub(crate) fn invalid(why: String) -> CallError {
    let message = format!("the function's answer is not valid: {}", shortened(&why));
    CallError::Raised(RowError::new(codes::WASM_ANSWER, message))
}
