//! Why a call failed, and whether its rows can be the cause.

use std::time::Duration;

use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::message::Remark;
use conveyor_model::plan::Mode;
use conveyor_model::transform::CallError;
use conveyor_model::{Error, Kind};
use tokio::time::Instant;

use crate::codes;

/// The longest text of a service that an error or a dead letter quotes.
const QUOTED_BYTES: usize = 8 << 10;

/// The variants are those of [`CallError`], but each has a whole error.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An exception, or an answer that breaks the contract.
    Raised(Error),
    /// The service died or missed its deadline. The kind is `Unavailable`.
    Lost(Error),
    /// The rows are not the cause.
    Failed(Error),
}

impl Failure {
    /// Whether the service does not have the method.
    pub(crate) fn is_unimplemented(&self) -> bool {
        matches!(self, Self::Failed(error) if error.code() == codes::SERVICE_UNIMPLEMENTED)
    }

    /// An answer that breaks the contract. `why` continues "the service's answer is not valid: ".
    pub(crate) fn invalid(why: impl std::fmt::Display) -> Self {
        Self::Raised(
            Error::runtime(
                codes::SERVICE_ANSWER_INVALID,
                format!("the service's answer is not valid: {why}"),
            )
            .help(Remark::TestService.text()),
        )
    }

    /// An answer over `maxAnswerBytes`.
    pub(crate) fn too_large(limit: usize) -> Self {
        Self::Raised(
            Error::exhausted(
                codes::SERVICE_ANSWER_TOO_LARGE,
                format!("the service's answer is larger than {limit} bytes"),
            )
            .help("return less, or raise `maxAnswerBytes`"),
        )
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let (Failure::Raised(error) | Failure::Lost(error) | Failure::Failed(error)) = failure;
        error
    }
}

impl From<Failure> for CallError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Raised(error) => Self::Raised(row_error(&error)),
            Failure::Lost(error) => Self::Lost(row_error(&error)),
            Failure::Failed(error) => Self::Failed(error),
        }
    }
}

/// The error as the reason of a dead letter.
pub(crate) fn row_error(error: &Error) -> RowError {
    let message = match (error.cause_text(), error.help_text()) {
        (Some(cause), _) => format!("{}: {cause}", error.message()),
        (None, Some(help)) => format!("{}; {help}", error.message()),
        (None, None) => error.message().to_owned(),
    };
    RowError::new(error.code(), message)
}

/// An error after which the same call may succeed.
pub(crate) fn unavailable(message: impl Into<String>) -> Error {
    Error::unavailable(codes::SERVICE_UNAVAILABLE, message)
}

/// Decides whether a source or an effect is called again. It has no row to blame for an exception.
#[derive(Clone, Copy)]
pub(crate) struct Retries {
    /// How long exceptions and crashes may go on. A stream has no limit.
    limit: Option<Duration>,
    since: Option<Instant>,
}

impl Retries {
    pub(crate) fn new(mode: Mode, service: &crate::Service) -> Self {
        Self {
            limit: (mode == Mode::Job).then(|| service.settings.calls.timeout.saturating_mul(2)),
            since: None,
        }
    }

    /// Called when the source has made progress.
    pub(crate) fn reset(&mut self) {
        self.since = None;
    }

    /// Returns the error as the reason of a wait, or fails if the call is not to be repeated.
    pub(crate) fn allow(&mut self, error: Error) -> Result<Error, Error> {
        if ![codes::SERVICE_EXCEPTION, codes::SERVICE_CRASHED].contains(&error.code()) {
            return if error.kind() == Kind::Unavailable { Ok(error) } else { Err(error) };
        }
        let lasted = self.since.get_or_insert_with(Instant::now).elapsed();
        let Some(limit) = self.limit.filter(|limit| lasted > *limit) else { return Ok(error) };
        Err(Error::runtime(codes::SERVICE_FAILED, format!("the service has failed for {limit:?} without progress"))
            .because(error)
            .help("run the job again once it works. To wait longer, raise `timeout`, or let the service answer `Unavailable`"))
    }
}

/// The text of a service's exception, without the suffix that Arrow's C++ and Python servers add to it.
pub(crate) fn exception(text: &str) -> String {
    quoted(text.strip_suffix(". Detail: Failed").unwrap_or(text))
}

/// Shortens a service's text in the middle: tracebacks have their point at one end or the other.
pub(crate) fn quoted(text: &str) -> String {
    let text = conveyor_model::redact::redact(text.trim());
    if text.len() <= QUOTED_BYTES {
        return text.into_owned();
    }
    let (head, tail) = (QUOTED_BYTES / 2, text.len() - QUOTED_BYTES / 2);
    format!("{} … {}", &text[..text.floor_char_boundary(head)], &text[text.ceil_char_boundary(tail)..])
}

#[cfg(test)]
mod tests {
    use super::exception;

    #[test]
    fn an_exception_is_quoted_without_the_suffix_of_arrow() {
        assert_eq!(exception("ValueError: no. Detail: Failed"), "ValueError: no");
        assert_eq!(exception("no. Detail: Failed twice"), "no. Detail: Failed twice");
    }
}
