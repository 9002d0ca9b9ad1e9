//! A module for the `wasm` step. To write your own, replace `mask` and `masked`, and keep the rest.

use std::cell::RefCell;
use std::error::Error;
use std::sync::Arc;

use arrow_array::builder::StringBuilder;
use arrow_array::cast::AsArray;
use arrow_array::{ArrayRef, RecordBatch};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Hides all but the last `config.keep` characters of each text column that it gets.
#[unsafe(no_mangle)]
pub extern "C" fn mask(_address: u32, _length: u32) -> u64 {
    answer(masked)
}

fn masked(rows: &RecordBatch) -> Result<RecordBatch> {
    let schema = rows.schema();
    let keep = schema.metadata().get("keep").map_or(Ok(4), |keep| keep.parse());
    let keep: usize = keep.map_err(|_| "`keep` must be a number")?;
    let (mut columns, mut text) = (Vec::new(), String::new());
    for (field, column) in schema.fields().iter().zip(rows.columns()) {
        let Some(values) = column.as_string_opt::<i32>() else { continue };
        let mut out = StringBuilder::with_capacity(rows.num_rows(), values.value_data().len());
        for value in values {
            let Some(value) = value else {
                out.append_null();
                continue;
            };
            let length = value.chars().count();
            let hidden = if length <= keep { length } else { length - keep };
            text.clear();
            text.extend(std::iter::repeat_n('*', hidden));
            text.extend(value.chars().skip(hidden));
            out.append_value(&text);
        }
        columns.push((field.name(), Arc::new(out.finish()) as ArrayRef));
    }
    Ok(RecordBatch::try_from_iter(columns)?)
}

thread_local! {
    /// Holds the input of a call, and then its answer.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

#[link(wasm_import_module = "conveyor")]
unsafe extern "C" {
    /// Ends the call with a message for the dead letter.
    safe fn fail(address: *const u8, length: usize);
}

/// Conveyor calls this once for each instance.
#[unsafe(no_mangle)]
pub extern "C" fn _initialize() {
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.to_string();
        fail(message.as_ptr(), message.len());
    }));
}

/// Returns the place where Conveyor writes the next input.
#[unsafe(no_mangle)]
pub extern "C" fn conveyor_alloc(length: usize) -> *mut u8 {
    BUFFER.with_borrow_mut(|buffer| {
        buffer.resize(length, 0);
        buffer.as_mut_ptr()
    })
}

/// Applies a function to the input, and returns the address and length of the answer.
fn answer(function: fn(&RecordBatch) -> Result<RecordBatch>) -> u64 {
    BUFFER.with_borrow_mut(|buffer| {
        if let Err(error) = replace(buffer, function) {
            let message = error.to_string();
            fail(message.as_ptr(), message.len());
        }
        ((buffer.as_ptr() as u64) << 32) | buffer.len() as u64
    })
}

fn replace(buffer: &mut Vec<u8>, function: fn(&RecordBatch) -> Result<RecordBatch>) -> Result<()> {
    let rows = StreamReader::try_new(buffer.as_slice(), None)?.next().ok_or("the input has no batch")??;
    let result = function(&rows)?;
    buffer.clear();
    let mut writer = StreamWriter::try_new(buffer, result.schema_ref())?;
    writer.write(&result)?;
    Ok(writer.finish()?)
}
