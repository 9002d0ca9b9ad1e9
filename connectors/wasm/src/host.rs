//! What a module can import, and the limits of its memory.
//!
//! Of WASI preview 1 there is only what the runtimes of languages need to start: no arguments, variables, files or sockets, a
//! simulated clock, and a fixed sequence of random bytes.

use wasmtime::{
    Caller, Error, Extern, ExternType, InstancePre, Linker, Module, ResourceLimiter, Result, Val, ValType,
};

const WASI: &str = "wasi_snapshot_preview1";
/// WASI's error numbers.
const SUCCESS: i32 = 0;
const BAD_DESCRIPTOR: i32 = 8;
const NOT_IMPLEMENTED: i32 = 52;

/// How much of the end of a module's output is kept.
const PRINTED_BYTES: usize = 4 << 10;
const TABLE_ELEMENTS: usize = 1 << 20;
/// Fuel for a call to the host, so that a loop of them ends about as soon as any other.
const CALL_FUEL: u64 = 200;
/// Nanoseconds by which the clock advances each time it is read.
const TICK: u64 = 1_000;

/// The host's side of one instance.
#[derive(Default)]
pub(crate) struct Host {
    max_memory: usize,
    /// Whether the module asked for more than `max_memory` in this call.
    pub(crate) memory_refused: bool,
    /// The end of what it wrote to its standard output and error in this call.
    pub(crate) printed: Vec<u8>,
    now: u64,
    random: u64,
}

impl Host {
    pub(crate) fn new(max_memory: usize) -> Self {
        Self { max_memory, ..Self::default() }
    }

    fn print(&mut self, text: &[u8]) {
        self.printed.extend_from_slice(&text[text.len().saturating_sub(PRINTED_BYTES)..]);
        self.printed.drain(..self.printed.len().saturating_sub(PRINTED_BYTES));
    }
}

impl ResourceLimiter for Host {
    fn memory_growing(&mut self, _current: usize, desired: usize, _maximum: Option<usize>) -> Result<bool> {
        self.memory_refused |= desired > self.max_memory;
        Ok(desired <= self.max_memory)
    }

    fn table_growing(&mut self, _current: usize, desired: usize, _maximum: Option<usize>) -> Result<bool> {
        Ok(desired <= TABLE_ELEMENTS)
    }

    fn memories(&self) -> usize {
        1
    }

    fn tables(&self) -> usize {
        4
    }
}

/// Resolves the imports of a module. An unknown function traps when it is called: libraries import many that they never call.
pub(crate) fn link(module: &Module) -> Result<InstancePre<Host>> {
    let mut linker = Linker::<Host>::new(module.engine());
    linker.allow_shadowing(true);
    for import in module.imports().filter(|import| import.module() == WASI) {
        let ExternType::Func(kind) = import.ty() else { continue };
        let errno = match import.name() {
            "args_get" | "environ_get" | "sched_yield" => SUCCESS,
            name if ["fd_", "path_", "sock_"].iter().any(|group| name.starts_with(group)) => BAD_DESCRIPTOR,
            _ => NOT_IMPLEMENTED,
        };
        if kind.results().all(|result| matches!(result, ValType::I32)) {
            linker.func_new(WASI, import.name(), kind, move |mut caller, _, results| {
                results.fill(Val::I32(errno));
                charged(&mut caller, 0).map(drop)
            })?;
        }
    }
    linker.func_wrap("conveyor", "fail", fail)?;
    linker.func_wrap(WASI, "args_sizes_get", empty_list)?;
    linker.func_wrap(WASI, "environ_sizes_get", empty_list)?;
    linker.func_wrap(WASI, "clock_time_get", clock_time_get)?;
    linker.func_wrap(WASI, "poll_oneoff", poll_oneoff)?;
    linker.func_wrap(WASI, "random_get", random_get)?;
    linker.func_wrap(WASI, "fd_write", fd_write)?;
    linker.func_wrap(WASI, "proc_exit", |code: i32| -> Result<()> {
        Err(Error::msg(format!("the module exited with code {code}")))
    })?;
    linker.define_unknown_imports_as_traps(module)?;
    linker.instantiate_pre(module)
}

/// Takes the fuel for a call and for this much work, and returns the caller's memory and state.
fn charged<'a>(caller: &'a mut Caller<'_, Host>, work: u64) -> Result<(&'a mut [u8], &'a mut Host)> {
    let left = caller.get_fuel()?.checked_sub(CALL_FUEL + work).ok_or(wasmtime::Trap::OutOfFuel)?;
    caller.set_fuel(left)?;
    let memory = caller.get_export("memory").and_then(Extern::into_memory);
    Ok(memory.ok_or_else(|| Error::msg("the module exports no `memory`"))?.data_and_store_mut(caller))
}

/// A range of a module's memory.
pub(crate) fn range(memory: &mut [u8], address: u32, length: usize) -> Result<&mut [u8]> {
    let found = memory.get_mut(address as usize..).and_then(|rest| rest.get_mut(..length));
    found.ok_or_else(|| Error::msg(format!("{length} bytes at {address} are outside the module's memory")))
}

fn put(memory: &mut [u8], address: u32, bytes: &[u8]) -> Result<i32> {
    range(memory, address, bytes.len())?.copy_from_slice(bytes);
    Ok(SUCCESS)
}

/// Reads a little-endian number of at most 8 bytes.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

fn fail(mut caller: Caller<'_, Host>, address: u32, length: u32) -> Result<()> {
    let (memory, _) = charged(&mut caller, 0)?;
    let message = range(memory, address, PRINTED_BYTES.min(length as usize))?;
    Err(Error::msg(String::from_utf8_lossy(message).into_owned()))
}

fn empty_list(mut caller: Caller<'_, Host>, count: u32, size: u32) -> Result<i32> {
    let (memory, _) = charged(&mut caller, 0)?;
    put(memory, count, &[0; 4])?;
    put(memory, size, &[0; 4])
}

fn clock_time_get(mut caller: Caller<'_, Host>, _clock: u32, _precision: u64, time: u32) -> Result<i32> {
    let (memory, host) = charged(&mut caller, 0)?;
    host.now = host.now.saturating_add(TICK);
    put(memory, time, &host.now.to_le_bytes())
}

/// Answers the first subscription at once. A sleep only advances the clock.
fn poll_oneoff(
    mut caller: Caller<'_, Host>,
    first: u32,
    events: u32,
    _count: u32,
    ready: u32,
) -> Result<i32> {
    let (memory, host) = charged(&mut caller, 0)?;
    let subscription = range(memory, first, 48)?;
    let (kind, timeout, is_absolute) =
        (subscription[8], number(&subscription[24..32]), subscription[40] & 1 == 1);
    let mut event = [0; 32];
    event[..8].copy_from_slice(&subscription[..8]);
    event[10] = kind;
    match kind {
        0 if is_absolute => host.now = host.now.max(timeout),
        0 => host.now = host.now.saturating_add(timeout),
        _ => event[8] = BAD_DESCRIPTOR as u8,
    }
    put(memory, events, &event)?;
    put(memory, ready, &1_u32.to_le_bytes())
}

fn random_get(mut caller: Caller<'_, Host>, address: u32, length: u32) -> Result<i32> {
    let (memory, host) = charged(&mut caller, length.into())?;
    for byte in range(memory, address, length as usize)? {
        // A linear congruential generator.
        host.random = host.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        *byte = (host.random >> 56) as u8;
    }
    Ok(SUCCESS)
}

fn fd_write(
    mut caller: Caller<'_, Host>,
    descriptor: u32,
    parts: u32,
    count: u32,
    written: u32,
) -> Result<i32> {
    let (memory, host) = charged(&mut caller, u64::from(count) * CALL_FUEL)?;
    if !matches!(descriptor, 1 | 2) {
        return Ok(BAD_DESCRIPTOR);
    }
    let mut total = 0_u32;
    for index in 0..count {
        let part = range(memory, parts.saturating_add(index.saturating_mul(8)), 8)?;
        let (address, length) = (number(&part[..4]) as u32, number(&part[4..]) as u32);
        host.print(range(memory, address, length as usize)?);
        total = total.saturating_add(length);
    }
    put(memory, written, &total.to_le_bytes())
}
