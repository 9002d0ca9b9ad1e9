//! Keeps compiled modules in the user's cache folder. A module is compiled again whenever that fails.

use std::fs::{self, DirBuilder, File, Permissions};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use tempfile::NamedTempFile;
use wasmtime::{Engine, Module};

/// Smaller modules compile in a moment.
const MIN_MODULE_BYTES: usize = 16 << 10;
/// The oldest files beyond this total are deleted.
const MAX_BYTES: u64 = 1 << 30;
/// Files are read-only, which also sets them apart from any that a sink of the same user writes.
const MODE: u32 = 0o400;

/// The compiled form of the module with this SHA-256.
pub(crate) fn compile(engine: &Engine, bytes: &[u8], hash: &str) -> wasmtime::Result<Module> {
    let Some(folder) = folder().filter(|_| bytes.len() >= MIN_MODULE_BYTES) else {
        return Module::from_binary(engine, bytes);
    };
    let version =
        BuildHasherDefault::<DefaultHasher>::default().hash_one(engine.precompile_compatibility_hash());
    let name = format!("{hash}-{version:016x}");
    if let Some(module) = load(engine, &folder, &name) {
        return Ok(module);
    }
    let module = Module::from_binary(engine, bytes)?;
    save(&module, &folder, &name).ok();
    Ok(module)
}

fn folder() -> Option<PathBuf> {
    let path = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    Some(path("XDG_CACHE_HOME").or_else(|| Some(path("HOME")?.join(".cache")))?.join("conveyor/wasm"))
}

fn checksum(name: &str, code: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(name).chain_update(code).finalize().into()
}

#[allow(unsafe_code, reason = "wasmtime cannot validate machine code")]
fn load(engine: &Engine, folder: &Path, name: &str) -> Option<Module> {
    let mut file = File::open(folder.join(name)).ok()?;
    let (found, own) = (file.metadata().ok()?, tempfile::tempfile_in(folder).ok()?.metadata().ok()?);
    if found.uid() != own.uid() || found.mode() & 0o777 != MODE {
        return None;
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).ok()?;
    let (_, code) = bytes.split_first_chunk::<32>().filter(|(sum, code)| **sum == checksum(name, code))?;
    // SAFETY: only this user can have written the file, and its checksum shows that it is what `save` stored for this module.
    unsafe { Module::deserialize(engine, code) }.ok()
}

fn save(module: &Module, folder: &Path, name: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let code = module.serialize().map_err(|e| io::Error::other(e.to_string()))?;
    let mut file = NamedTempFile::new_in(folder)?;
    file.write_all(&checksum(name, &code))?;
    file.write_all(&code)?;
    file.as_file().set_permissions(Permissions::from_mode(MODE))?;
    file.persist(folder.join(name))?;

    let entries = fs::read_dir(folder)?.flatten();
    let mut files: Vec<_> =
        entries.filter_map(|entry| Some((entry.metadata().ok()?, entry.path()))).collect();
    files.sort_by_key(|(metadata, _)| std::cmp::Reverse(metadata.mtime()));
    let mut total = 0;
    for (metadata, path) in files {
        total += metadata.len();
        if total > MAX_BYTES {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_private_file_is_loaded() {
        let (engine, folder) = (Engine::default(), tempfile::tempdir().unwrap());
        let (folder, module) = (folder.path(), Module::from_binary(&engine, b"\0asm\x01\0\0\0").unwrap());
        save(&module, folder, "a").unwrap();
        assert!(load(&engine, folder, "a").is_some());
        fs::copy(folder.join("a"), folder.join("b")).unwrap();
        assert!(load(&engine, folder, "b").is_none(), "its checksum is wrong");
        fs::set_permissions(folder.join("a"), Permissions::from_mode(0o666)).unwrap();
        assert!(load(&engine, folder, "a").is_none());
    }
}
