//! The answer of a target or a source to a check, or the fact that it gave none.

use std::time::Duration;

use conveyor_model::{Error, Kind, Result};

use crate::codes;

/// What a target or a source has said. Unlike a `Result`, it has no `?` and no default: each decision names the missing case.
#[derive(Debug)]
#[must_use]
pub(crate) enum Answer<T> {
    Given(T),
    Missing(NoAnswer),
}

/// Why there is no answer.
#[derive(Debug)]
pub(crate) enum NoAnswer {
    TimedOut,
    Failed(Error),
}

/// Waits for the answer to a question. Without a `limit`, only the connector's own timeouts apply.
pub(crate) async fn ask<T>(limit: Option<Duration>, question: impl Future<Output = Result<T>>) -> Answer<T> {
    let result = match limit {
        Some(limit) => tokio::time::timeout(limit, question).await,
        None => Ok(question.await),
    };
    match result {
        Ok(Ok(answer)) => Answer::Given(answer),
        Ok(Err(error)) => Answer::Missing(NoAnswer::Failed(error)),
        Err(_) => Answer::Missing(NoAnswer::TimedOut),
    }
}

impl NoAnswer {
    /// Whether asking again may help. It does not if this process lacks a secret, for example.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::TimedOut => true,
            Self::Failed(error) => error.kind() == Kind::Unavailable,
        }
    }

    /// Like [`Self::refusal`], but any error of the connector stays as it is.
    pub(crate) fn into_error(self, sink: &str, whether: &str) -> Error {
        match self {
            Self::Failed(error) => error.at(sink),
            Self::TimedOut => self.refusal(sink, whether, None),
        }
    }

    /// The refusal for a target that had to say `whether` something holds. A lasting failure keeps its kind and its code.
    pub(crate) fn refusal(&self, sink: &str, whether: &str, alternative: Option<&str>) -> Error {
        let message = format!("the target does not answer, so it is unknown whether {whether}");
        let unchecked = Error::unavailable(codes::TARGET_UNCHECKED, message)
            .help("nothing was changed. Repeat the command when the target is reachable");
        let error = match self {
            Self::TimedOut => unchecked.because("the request has timed out"),
            Self::Failed(error) if self.is_temporary() => unchecked.because(error.description()),
            Self::Failed(error) => error.duplicate(),
        };
        let advice: Vec<_> = error.help_text().into_iter().chain(alternative).collect();
        let help = (!advice.is_empty()).then(|| advice.join("; "));
        error.maybe_help(help).at(sink)
    }
}

/// Takes a record that cannot be used as absent, because the start reports it or a reset discards it.
///
/// # Errors
/// If the place of the record is unavailable, which says nothing about the record.
pub(crate) fn if_usable<T>(read: Result<T>) -> Result<Option<T>> {
    match read {
        Ok(record) => Ok(Some(record)),
        Err(error) if error.kind() == Kind::Unavailable => Err(error),
        Err(_) => Ok(None),
    }
}
