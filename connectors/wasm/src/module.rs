//! Reads and compiles modules, and caches them by the hash of their content.

use std::collections::VecDeque;
use std::fs::File;
use std::io::Read as _;
use std::sync::{Arc, LazyLock, OnceLock};

use conveyor_model::{Error, Result};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use wasmtime::{Engine, InstancePre};

use crate::codes;
use crate::host::{self, Host};
use crate::settings::Config;

/// The largest module.
const MODULE_BYTES: u64 = 128 << 20;
/// Modules that stay compiled while no step uses them.
const CACHED: usize = 8;

/// Set by the first thread that needs the module; the others wait for it.
type Entry = Arc<OnceLock<Result<InstancePre<Host>, String>>>;

/// By hash, the most recently used last.
static CACHE: Mutex<VecDeque<(String, Entry)>> = Mutex::new(VecDeque::new());

static ENGINE: LazyLock<Result<Engine, String>> = LazyLock::new(|| {
    let mut config = wasmtime::Config::new();
    config.consume_fuel(true).relaxed_simd_deterministic(true);
    Engine::new(&config).map_err(|e| format!("{e:#}"))
});

/// The compiled module, and its SHA-256. Blocks.
/// Fails if the file cannot be read or compiled, or has another hash than the settings.
pub(crate) fn load(config: &Config) -> Result<(InstancePre<Host>, String)> {
    let path = &config.module;
    let bytes = read(path)?;
    let hash = conveyor_model::text::hex(&Sha256::digest(&bytes));
    if let Some(planned) =
        config.module_sha256.as_ref().filter(|planned| !planned.eq_ignore_ascii_case(&hash))
    {
        let message = format!("the module {path} has the SHA-256 {hash}, but the pipeline expects {planned}");
        return Err(Error::bad_input(codes::WASM_MODULE_CHANGED, message).help(
            "put the expected file back. To use the new one, copy it to every sidecar, update `moduleSha256` if the manifest \
             has it, and apply the manifest again",
        ));
    }
    let compiled = entry(&hash).get_or_init(|| compile(&bytes, &hash)).clone().map_err(|why| {
        Error::bad_input(codes::WASM_MODULE, format!("the module {path} cannot be compiled"))
            .because(why)
            .help("build it as a library for wasm32-unknown-unknown or wasip1; components and the text format are not supported")
    })?;
    Ok((compiled, hash))
}

fn read(path: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(MODULE_BYTES + 1).read_to_end(&mut bytes)).map_err(|e| {
        Error::bad_input(codes::WASM_MODULE, format!("the module {path} cannot be read"))
            .because(e)
            .help("name a local file. A relative path starts at the working directory; in a cluster every sidecar needs the file")
    })?;
    if bytes.len() as u64 > MODULE_BYTES {
        let message = format!("the module {path} is larger than {} MiB", MODULE_BYTES >> 20);
        return Err(Error::bad_input(codes::WASM_MODULE, message).help("build it without debug information"));
    }
    Ok(bytes)
}

fn entry(hash: &str) -> Entry {
    let mut cache = CACHE.lock();
    let found = cache.iter().position(|(known, _)| known == hash).and_then(|at| cache.remove(at));
    let (hash, entry) = found.unwrap_or_else(|| (hash.to_owned(), Entry::default()));
    if cache.len() == CACHED {
        cache.pop_front();
    }
    cache.push_back((hash, entry.clone()));
    entry
}

fn compile(bytes: &[u8], hash: &str) -> Result<InstancePre<Host>, String> {
    let engine = ENGINE.as_ref().map_err(String::clone)?;
    if !bytes.starts_with(b"\0asm") {
        return Err("it is no WebAssembly binary".to_owned());
    }
    crate::disk_cache::compile(engine, bytes, hash)
        .and_then(|module| host::link(&module))
        .map_err(|e| format!("{e:#}"))
}
