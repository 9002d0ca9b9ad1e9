//! Bearer tokens and their permissions, from a file that holds only their hashes.
//!
//! A line is `role name hash`: `viewer`, `operator` or `admin`; a name for the log; the SHA-256 of the token in hex. After it,
//! `dead-letters` lets the token read the values in dead letters, and `namespaces=a,b` limits it to those. Empty
//! lines and lines that begin with `#` are skipped. A token is long and random, so its plain hash is no help to guess it.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use arc_swap::ArcSwap;
use conveyor_model::text::hex;
use conveyor_model::{Error, Result};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::codes;
use crate::limits::{MAX_TOKEN, MAX_TOKEN_FILE};
use crate::namespaces::Namespaces;
use crate::reload::Reload;
use crate::ticket::random_hex;

/// A caller's permissions. Each role includes the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Access {
    /// Sees plans, status, metrics, rows of a tap.
    Viewer,
    /// Also changes pipelines.
    Operator,
    /// Also changes the cluster.
    Admin,
}

impl Access {
    /// All roles, from least to most privileged.
    pub const ALL: [Access; 3] = [Access::Viewer, Access::Operator, Access::Admin];

    /// The word in files and messages.
    pub fn word(self) -> &'static str {
        match self {
            Access::Viewer => "viewer",
            Access::Operator => "operator",
            Access::Admin => "admin",
        }
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// The tokens of a file, read again when it changes.
pub struct Tokens {
    /// `None` for a temporary token.
    path: Option<PathBuf>,
    entries: ArcSwap<Vec<Entry>>,
    /// Hash of what was read last, good or bad, so that a broken file is reported once.
    seen: Mutex<[u8; 32]>,
}

#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) access: Access,
    pub(crate) name: String,
    pub(crate) hash: [u8; 32],
    /// Whether its line has `dead-letters`.
    pub(crate) dead_letters: bool,
    pub(crate) namespaces: Namespaces,
}

/// The line's third word: SHA-256 of the token, in hex.
pub fn hash_token(token: &str) -> String {
    hex(&Sha256::digest(token.as_bytes()))
}

/// A random token. Its prefix lets secret scanners recognize it.
///
/// # Errors
/// If the system's random number generator fails.
pub fn new_token() -> Result<String> {
    Ok(format!("cnvr_{}", random_hex(32)?))
}

impl Tokens {
    /// Reads the file.
    ///
    /// # Errors
    /// `BadInput` with the file and line, never with the line's content.
    pub fn load(path: impl Into<PathBuf>) -> Result<Self> {
        let path = path.into();
        let bytes = read(&path)?;
        let entries = parse(&bytes, &path)?;
        if entries.is_empty() {
            return Err(wrong(&path, "there is no token in the file"));
        }
        let seen = Mutex::new(Sha256::digest(&bytes).into());
        Ok(Self { path: Some(path), entries: ArcSwap::from_pointee(entries), seen })
    }

    /// One random admin token that exists only in memory, and its text.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn temporary(name: &str) -> Result<(Self, String)> {
        let token = new_token()?;
        let hash = Sha256::digest(token.as_bytes()).into();
        let entry = Entry {
            access: Access::Admin,
            name: name.to_owned(),
            hash,
            dead_letters: false,
            namespaces: Namespaces::All,
        };
        Ok((Self { path: None, entries: ArcSwap::from_pointee(vec![entry]), seen: Mutex::default() }, token))
    }

    /// The last entry that matches, as in [`Self::find`].
    pub(crate) fn entry(&self, matches: impl Fn(&Entry) -> bool) -> Option<Entry> {
        self.entries.load().iter().rfind(|entry| matches(entry)).cloned()
    }

    /// Looks up a token, in constant time regardless of which line matches or whether any does.
    pub(crate) fn find(&self, token: &str) -> Option<(String, Access)> {
        if token.is_empty() || token.len() > MAX_TOKEN {
            return None;
        }
        let hash: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        let entries = self.entries.load();
        let mut found = None;
        for entry in entries.iter() {
            if same(&entry.hash, &hash) {
                found = Some(entry);
            }
        }
        found.map(|entry| (entry.name.clone(), entry.access))
    }
}

impl Reload for Tokens {
    fn what(&self) -> &'static str {
        "tokens file"
    }

    fn reload(&self) -> Result<bool> {
        let Some(path) = &self.path else { return Ok(false) };
        let bytes = read(path)?;
        let hash: [u8; 32] = Sha256::digest(&bytes).into();
        if std::mem::replace(&mut *self.seen.lock(), hash) == hash {
            return Ok(false);
        }
        // An empty file means that all tokens are revoked.
        self.entries.store(std::sync::Arc::new(parse(&bytes, path)?));
        Ok(true)
    }
}

/// Compares without stopping at the first difference.
pub(crate) fn same(a: &[u8; 32], b: &[u8; 32]) -> bool {
    let difference = a.iter().zip(b).fold(0u8, |all, (x, y)| all | (x ^ y));
    std::hint::black_box(difference) == 0
}

fn parse(bytes: &[u8], path: &Path) -> Result<Vec<Entry>> {
    let text = std::str::from_utf8(bytes).map_err(|_| wrong(path, "the tokens file is not text"))?;
    let (mut entries, mut names) = (Vec::new(), BTreeSet::new());
    for (number, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let entry =
            entry(line).map_err(|why| wrong(path, why).at_position(format!("line {}", number + 1)))?;
        if !names.insert(entry.name.clone()) {
            let sentence = format!("the name `{}` has two tokens", entry.name);
            return Err(wrong(path, sentence).at_position(format!("line {}", number + 1)));
        }
        entries.push(entry);
    }
    Ok(entries)
}

fn entry(line: &str) -> std::result::Result<Entry, &'static str> {
    const FORM: &str =
        "the line does not have three words, or three and `dead-letters`, `namespaces=a,b` or both";
    let words: Vec<_> = line.split_ascii_whitespace().collect();
    let [role, name, hash, ref options @ ..] = words[..] else { return Err(FORM) };
    let (mut dead_letters, mut namespaces) = (false, Namespaces::All);
    for option in options {
        match option.strip_prefix("namespaces=") {
            Some(list) if namespaces == Namespaces::All => {
                namespaces =
                    Namespaces::parse(list).ok_or("`namespaces=` needs names, separated by commas")?;
            }
            None if *option == "dead-letters" && !dead_letters => dead_letters = true,
            _ => return Err(FORM),
        }
    }
    let access = Access::ALL.into_iter().find(|access| access.word() == role).ok_or("the role is unknown")?;
    if access == Access::Admin && namespaces != Namespaces::All {
        return Err(
            "an admin changes the whole cluster, so only a viewer or an operator can have `namespaces=`",
        );
    }
    let printable =
        name.len() <= 64 && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-@".contains(&b));
    if !printable {
        return Err(
            "the name has characters other than letters, digits, `.`, `_`, `-` and `@`, or more than 64",
        );
    }
    Ok(Entry {
        access,
        dead_letters,
        namespaces,
        name: name.to_owned(),
        hash: unhex(hash).ok_or("the hash does not have 64 hex digits")?,
    })
}

pub(crate) fn unhex(text: &str) -> Option<[u8; 32]> {
    let mut hash = [0; 32];
    if text.len() != 64 || !text.is_ascii() {
        return None;
    }
    for (byte, at) in hash.iter_mut().zip((0..64).step_by(2)) {
        *byte = u8::from_str_radix(&text[at..at + 2], 16).ok()?;
    }
    Some(hash)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let failed = |e: std::io::Error| wrong(path, "the tokens file cannot be read").because(e);
    let length = std::fs::metadata(path).map_err(failed)?.len();
    if length > MAX_TOKEN_FILE {
        return Err(wrong(
            path,
            format!("the tokens file has {length} bytes; the limit is {MAX_TOKEN_FILE}"),
        ));
    }
    std::fs::read(path).map_err(failed)
}

fn wrong(path: &Path, sentence: impl Into<String>) -> Error {
    Error::bad_input(codes::TOKENS_FILE, sentence)
        .in_split(path.display())
        .help("a line is `role name sha256`: viewer, operator or admin; a name; the token's SHA-256 in hex")
}
