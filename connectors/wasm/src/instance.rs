//! An instance of a module: bytes in, bytes out, within its fuel and memory.

use std::fmt::Write as _;

use arrow::buffer::Buffer;
use conveyor_model::dead_letter::RowError;
use conveyor_model::{Error, Result};
use wasmtime::{InstancePre, Memory, Store, Trap, TypedFunc, WasmBacktrace};

use crate::host::{Host, range};
use crate::settings::Config;
use crate::{codes, shortened};

const ALLOC: &str = "conveyor_alloc";
const INITIALIZE: &str = "_initialize";

/// After a failed call its memory is in an unknown state, and it must be dropped.
pub(crate) struct Instance {
    store: Store<Host>,
    memory: Memory,
    alloc: TypedFunc<u32, u32>,
    function: TypedFunc<(u32, u32), u64>,
}

impl Instance {
    /// Instantiates and initializes the module.
    /// Fails if it lacks an export or traps.
    pub(crate) fn new(module: &InstancePre<Host>, config: &Config) -> Result<Self> {
        let path = &config.module;
        let mut store = Store::new(module.module().engine(), Host::new(config.max_memory));
        store.limiter(|host| host);
        let instance = start(module, &mut store, config.fuel).map_err(|e| {
            Error::bad_input(codes::WASM_MODULE, format!("the module {path} fails when it starts"))
                .because(explain(&e, store.data(), config).message)
        })?;
        let lacks = |what: String| {
            let names = module.module().exports().take(20).map(|export| format!("`{}`", export.name()));
            Error::bad_input(codes::WASM_MODULE, format!("the module {path} does not export {what}"))
                .help(format!("see docs/wasm.md; it exports {}", names.collect::<Vec<_>>().join(", ")))
        };
        let name = &config.function;
        let function = instance
            .get_typed_func(&mut store, name)
            .map_err(|_| lacks(format!("a function `{name}(i32, i32) -> i64`")))?;
        let alloc = instance
            .get_typed_func(&mut store, ALLOC)
            .map_err(|_| lacks(format!("a function `{ALLOC}(i32) -> i32`")))?;
        let memory =
            instance.get_memory(&mut store, "memory").ok_or_else(|| lacks("its `memory`".to_owned()))?;
        Ok(Self { store, memory, alloc, function })
    }

    /// Calls the function, and copies its answer out.
    pub(crate) fn call(&mut self, input: &[u8], config: &Config) -> Result<Buffer, RowError> {
        let host = self.store.data_mut();
        host.printed.clear();
        host.memory_refused = false;
        self.exchange(input, config.fuel).map_err(|e| explain(&e, self.store.data(), config))
    }

    fn exchange(&mut self, input: &[u8], fuel: u64) -> wasmtime::Result<Buffer> {
        self.store.set_fuel(fuel)?;
        let length = u32::try_from(input.len())?;
        let address = self.alloc.call(&mut self.store, length)?;
        if address == 0 {
            return Err(wasmtime::Error::msg(format!("`{ALLOC}` has no room for {length} bytes")));
        }
        range(self.memory.data_mut(&mut self.store), address, input.len())?.copy_from_slice(input);
        let answer = self.function.call(&mut self.store, (address, length))?;
        let (address, length) = ((answer >> 32) as u32, answer as u32);
        Ok(Buffer::from(&*range(self.memory.data_mut(&mut self.store), address, length as usize)?))
    }
}

fn start(
    module: &InstancePre<Host>,
    store: &mut Store<Host>,
    fuel: u64,
) -> wasmtime::Result<wasmtime::Instance> {
    store.set_fuel(fuel)?;
    let instance = module.instantiate(&mut *store)?;
    if let Some(initialize) = instance.get_func(&mut *store, INITIALIZE) {
        initialize.call(&mut *store, &[], &mut [])?;
    }
    Ok(instance)
}

/// Why the module stopped, what it printed, and where it was.
fn explain(error: &wasmtime::Error, host: &Host, config: &Config) -> RowError {
    let (fuel, memory) = (config.fuel, config.max_memory);
    let mut reason = if error.downcast_ref::<Trap>() == Some(&Trap::OutOfFuel) {
        RowError::new(
            codes::WASM_FUEL,
            format!("the module used up {fuel} units of fuel; raise `fuel` unless it loops forever"),
        )
    } else if host.memory_refused {
        RowError::new(
            codes::WASM_MEMORY,
            format!("the module needs more than {memory} bytes of memory; raise `maxMemory`"),
        )
    } else {
        RowError::new(codes::WASM_TRAP, format!("the module failed: {}", error.root_cause()))
    };
    if !host.printed.is_empty() {
        let printed = String::from_utf8_lossy(&host.printed);
        write!(reason.message, "\nit printed: {}", printed.trim_end()).expect("a string takes everything");
    }
    if let Some(backtrace) = error.downcast_ref::<WasmBacktrace>() {
        write!(reason.message, "\n{backtrace}").expect("a string takes everything");
    }
    reason.message = shortened(&reason.message);
    reason
}
