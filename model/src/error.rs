//! The error type shared by all crates: what failed, where, why, and what to do next.
//!
//! A crate may use fine-grained `thiserror` enums internally. Errors that cross a crate boundary use this
//! type with one of a few [`Kind`]s: callers decide by kind (retry, stop, report) and users read the rest.

use std::collections::BTreeSet;
use std::error::Error as StdError;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use crate::codes;
use crate::redact::redact;

/// Shorthand used by every contract in this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// What the caller can do about an error. Maps to exit codes here and to gRPC and HTTP codes in `proto` and `router`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The manifest, data or command line is invalid; retrying cannot help.
    BadInput,
    /// An external system is unreachable or temporarily refusing; retrying may help.
    Unavailable,
    /// Another writer has taken over (a newer incarnation, or a ledger that is ahead of ours).
    Fenced,
    /// Stored data differs from what was written. Never repaired silently.
    Corrupt,
    /// A limit (disk, memory, file size, nesting) was reached.
    Exhausted,
    /// Any other failure.
    Runtime,
}

impl Kind {
    /// Exit code of a process that ends with an error of this kind: 1 runtime, 2 bad input or usage, 3 unreachable.
    pub fn exit_code(self) -> u8 {
        match self {
            Kind::BadInput => 2,
            Kind::Unavailable => 3,
            Kind::Fenced | Kind::Corrupt | Kind::Exhausted | Kind::Runtime => 1,
        }
    }
}

/// Where something went wrong, outermost first; only what is known is filled in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Place {
    /// `namespace/name` of the pipeline.
    pub pipeline: Option<String>,
    /// Name of the source, step, lookup or sink.
    pub object: Option<String>,
    /// File, URL or split.
    pub split: Option<String>,
    /// Byte offset, row number or line within the split, as text with its unit.
    pub position: Option<String>,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            ("pipeline", &self.pipeline),
            ("at", &self.object),
            ("in", &self.split),
            ("position", &self.position),
        ];
        let mut first = true;
        for (word, value) in parts {
            if let Some(value) = value {
                if !first {
                    f.write_str(", ")?;
                }
                write!(f, "{word} {value}")?;
                first = false;
            }
        }
        Ok(())
    }
}

/// An error with a stable code, a message, a location, a cause and a suggested fix.
///
/// Boxed, so that a `Result` stays one pointer wide on hot paths.
pub struct Error(Box<Inner>);

struct Inner {
    kind: Kind,
    code: &'static str,
    message: String,
    place: Place,
    cause: Option<Box<dyn StdError + Send + Sync>>,
    help: Option<String>,
}

impl Error {
    /// A new error. `code` is stable and kebab-case (`file-not-found`); `message` says what failed in one sentence.
    pub fn new(kind: Kind, code: &'static str, message: impl Into<String>) -> Self {
        Error(Box::new(Inner {
            kind,
            code,
            message: redact(message.into()).into_owned(),
            place: Place::default(),
            cause: None,
            help: None,
        }))
    }

    /// Short for [`Kind::BadInput`].
    pub fn bad_input(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(Kind::BadInput, code, message)
    }

    /// Short for [`Kind::Runtime`].
    pub fn runtime(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(Kind::Runtime, code, message)
    }

    /// Short for [`Kind::Unavailable`].
    pub fn unavailable(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(Kind::Unavailable, code, message)
    }

    /// Short for [`Kind::Fenced`].
    pub fn fenced(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(Kind::Fenced, code, message)
    }

    /// Short for [`Kind::Corrupt`].
    pub fn corrupt(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(Kind::Corrupt, code, message)
    }

    /// Short for [`Kind::Exhausted`].
    pub fn exhausted(code: &'static str, message: impl Into<String>) -> Self {
        Self::new(Kind::Exhausted, code, message)
    }

    /// Adds the error that caused this one.
    #[must_use]
    pub fn because(mut self, cause: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.0.cause = Some(cause.into());
        self
    }

    /// Adds a suggested fix.
    #[must_use]
    pub fn help(mut self, help: impl Into<String>) -> Self {
        self.0.help = Some(redact(help.into()).into_owned());
        self
    }

    /// Adds a suggested fix, if there is one.
    #[must_use]
    pub fn maybe_help(self, help: Option<impl Into<String>>) -> Self {
        help.into_iter().fold(self, Self::help)
    }

    /// Sets the pipeline, unless it is already set.
    #[must_use]
    pub fn in_pipeline(mut self, pipeline: impl fmt::Display) -> Self {
        self.0.place.pipeline.get_or_insert_with(|| pipeline.to_string());
        self
    }

    /// Sets the source, step or sink, unless it is already set.
    #[must_use]
    pub fn at(mut self, object: impl fmt::Display) -> Self {
        self.0.place.object.get_or_insert_with(|| object.to_string());
        self
    }

    /// Sets the file, URL or split, unless it is already set.
    #[must_use]
    pub fn in_split(mut self, split: impl fmt::Display) -> Self {
        self.0.place.split.get_or_insert_with(|| split.to_string());
        self
    }

    /// Sets the position, unless it is already set.
    #[must_use]
    pub fn at_position(mut self, position: impl fmt::Display) -> Self {
        self.0.place.position.get_or_insert_with(|| position.to_string());
        self
    }

    /// Rebuilds an error reported by another process. A code that is not short kebab-case, or that exceeds
    /// the limit of [`MAX_CODES`] distinct codes, goes into the message instead.
    pub fn reported(kind: Kind, code: &str, message: impl Into<String>) -> Self {
        match intern(code) {
            Some(code) => Self::new(kind, code, message),
            None => Self::new(kind, codes::REPORTED, format!("{} ({code:.64})", message.into())),
        }
    }

    /// A copy without the place, whose cause is text.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        let copy = Self::new(self.kind(), self.code(), self.message()).maybe_help(self.help_text());
        self.cause_text().into_iter().fold(copy, Self::because)
    }

    /// The cause of type `T`, also behind other errors of ours. A copy, or an error from another process, has none.
    pub fn find_cause<T: StdError + 'static>(&self) -> Option<&T> {
        let cause = self.0.cause.as_ref()?;
        cause.downcast_ref::<T>().or_else(|| cause.downcast_ref::<Self>()?.find_cause())
    }

    /// The message with its location and causes, for reports that show the code and the help separately.
    pub fn description(&self) -> String {
        let causes = match self.find_cause::<Self>() {
            Some(cause) if cause.code() == self.code() => Some(cause.description()),
            _ => self.cause_text(),
        };
        let located = self.located_message();
        match causes {
            Some(causes) => format!("{located}: {causes}"),
            None => located,
        }
    }

    fn located_message(&self) -> String {
        let place = self.untold_place().to_string();
        if place.is_empty() { self.0.message.clone() } else { format!("{} ({place})", self.0.message) }
    }

    /// The error that caused this one, with its own causes, as text.
    pub fn cause_text(&self) -> Option<String> {
        let mut text = String::new();
        self.write_causes(&mut text).ok()?;
        (!text.is_empty()).then(|| text[2..].to_owned())
    }

    fn write_causes(&self, f: &mut impl fmt::Write) -> fmt::Result {
        let mut cause: Option<&dyn StdError> = self.0.cause.as_ref().map(|c| &**c as &dyn StdError);
        while let Some(c) = cause {
            write!(f, ": {}", redact(c.to_string()))?;
            // Our own errors print their causes themselves.
            cause = if c.is::<Error>() { None } else { c.source() };
        }
        Ok(())
    }

    /// What the caller can do about it.
    pub fn kind(&self) -> Kind {
        self.0.kind
    }

    /// The stable code.
    pub fn code(&self) -> &'static str {
        self.0.code
    }

    /// The message, without location, cause and help.
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Where it happened.
    pub fn place(&self) -> &Place {
        &self.0.place
    }

    /// The parts of the location that the message does not already mention.
    pub fn untold_place(&self) -> Place {
        let mut place = self.0.place.clone();
        place.pipeline.take_if(|pipeline| names(&self.0.message, pipeline));
        place.split.take_if(|split| names(&self.0.message, split));
        place
    }

    /// The suggested fix, if any.
    pub fn help_text(&self) -> Option<&str> {
        self.0.help.as_deref()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.located_message())?;
        self.write_causes(f)?;
        write!(f, " [{}]", self.0.code)?;
        if let Some(help) = &self.0.help {
            write!(f, "; {help}")?;
        }
        Ok(())
    }
}

/// Whether the sentence contains `name`, other than as part of a longer name.
fn names(sentence: &str, name: &str) -> bool {
    let apart = |c: Option<char>| c.is_none_or(|c| !c.is_alphanumeric() && !"-_/".contains(c));
    sentence.match_indices(name).any(|(at, found)| {
        apart(sentence[..at].chars().next_back()) && apart(sentence[at + found.len()..].chars().next())
    })
}

/// Maximum number of distinct error codes accepted from other processes.
pub const MAX_CODES: usize = 1024;

/// Interns a code from another process. Interned codes are never freed, so their number is bounded.
fn intern(code: &str) -> Option<&'static str> {
    static KNOWN: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let fits = !code.is_empty()
        && code.len() <= 64
        && code.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    // Nothing in here can panic while the lock is held, so it cannot be poisoned.
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = known.get(code) {
        return Some(known);
    }
    if !fits || known.len() >= MAX_CODES {
        return None;
    }
    let kept: &'static str = Box::leak(code.to_owned().into_boxed_str());
    known.insert(kept);
    Some(kept)
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.0.kind)
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        // `Display` already prints the chain; returning it here would print it twice.
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn says_what_where_why_and_what_next() {
        let io = std::io::Error::new(std::io::ErrorKind::NotFound, "no such file");
        let error = Error::bad_input("file-not-found", "the source file cannot be opened")
            .because(io)
            .at("flights")
            .in_split("data/a.csv")
            .help("check `path`");
        assert_eq!(
            error.to_string(),
            "the source file cannot be opened (at flights, in data/a.csv): no such file [file-not-found]; check `path`"
        );
        assert_eq!(error.kind().exit_code(), 2);
        assert_eq!(error.cause_text().as_deref(), Some("no such file"));
    }

    #[test]
    fn a_wrapped_cause_keeps_its_type_and_does_not_repeat_the_code() {
        let inner = Error::runtime("x", "no answer").because(std::io::Error::other("reset")).help("wait");
        let outer = Error::runtime("x", "gave up").at("out").because(inner);
        assert_eq!(outer.description(), "gave up (at out): no answer: reset");
        assert!(outer.find_cause::<std::io::Error>().is_some());
        assert!(outer.find_cause::<fmt::Error>().is_none());
    }

    #[test]
    fn a_place_that_the_sentence_names_is_not_said_twice() {
        let of =
            |message: &str| Error::bad_input("x", message).in_pipeline("default/copy").at("out").to_string();
        assert_eq!(of("there is no pipeline default/copy"), "there is no pipeline default/copy (at out) [x]");
        assert_eq!(of("it broke (pipeline default/copy)"), "it broke (pipeline default/copy) (at out) [x]");
        assert_eq!(of("as default/copy-2 did"), "as default/copy-2 did (pipeline default/copy, at out) [x]");
    }

    #[test]
    fn a_code_from_elsewhere_is_kept_if_it_is_one() {
        let error = Error::reported(Kind::Runtime, &String::from("far-away"), "it broke");
        assert_eq!((error.code(), error.message()), ("far-away", "it broke"));
        let strange = Error::reported(Kind::Runtime, "No Code\n", "it broke");
        assert_eq!(strange.code(), "reported");
        assert!(strange.message().contains("No Code"));
    }
}
