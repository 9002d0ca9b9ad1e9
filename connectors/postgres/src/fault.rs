//! Classifies server errors by how to handle them: retry, reject a row, or stop.

use conveyor_model::Error;
use conveyor_model::dead_letter::RowError;

use crate::codes;
use crate::sql::joined;

/// Why a statement failed.
#[derive(Debug)]
pub(super) enum Fault {
    /// The server's own error.
    Server(Box<Refusal>),
    /// The server did not respond.
    Other(Error),
}

/// An error message of the server.
#[derive(Debug, Clone, Default)]
pub(super) struct Refusal {
    /// The SQLSTATE.
    pub(super) state: String,
    /// Message and detail.
    pub(super) reason: String,
    pub(super) column: Option<String>,
    /// The error's context, such as `COPY orders, line 7, column id`.
    pub(super) context: String,
    /// Which server.
    pub(super) place: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} (SQLSTATE {})", self.reason, self.state)
    }
}

impl std::error::Error for Refusal {}

impl Fault {
    /// Converts a client library error.
    pub(super) fn of(error: tokio_postgres::Error, place: &str) -> Self {
        let Some(said) = error.as_db_error() else { return Self::Other(unreachable(place, error)) };
        let detail = said.detail().map(|detail| format!(": {detail}")).unwrap_or_default();
        Self::Server(Box::new(Refusal {
            state: said.code().code().to_owned(),
            reason: format!("{}{detail}", said.message()),
            column: said.column().map(str::to_owned),
            context: said.where_().unwrap_or_default().to_owned(),
            place: place.to_owned(),
        }))
    }

    /// Converts the body of an `ErrorResponse`.
    pub(super) fn of_message(body: &[u8], place: &str) -> Self {
        let text = String::from_utf8_lossy(body);
        let fields =
            |letters: &[char]| joined(text.split('\0').filter_map(|f| f.strip_prefix(letters)), ": ");
        let (state, reason) = (fields(&['C']), fields(&['M', 'D']));
        Self::Server(Box::new(Refusal { state, reason, place: place.to_owned(), ..Refusal::default() }))
    }

    /// The SQLSTATE, or an empty string.
    pub(super) fn state(&self) -> &str {
        match self {
            Self::Server(refusal) => &refusal.state,
            Self::Other(_) => "",
        }
    }

    /// Whether the server has refused the statement for lack of a privilege.
    pub(super) fn lacks_privilege(&self) -> bool {
        self.state() == "42501"
    }

    /// The server's error, if a row can cause it: a value, constraint, limit, policy or trigger exception.
    pub(super) fn of_rows(self) -> Result<Box<Refusal>, Error> {
        match self {
            Self::Server(refusal) if refusal.is_about_rows() => Ok(refusal),
            other => Err(other.into()),
        }
    }
}

impl Refusal {
    fn class(&self) -> &str {
        self.state.get(..2).unwrap_or_default()
    }

    fn is_about_rows(&self) -> bool {
        match self.class() {
            "21" | "22" | "23" | "27" | "44" | "54" => true,
            // Some types report a bad value as a syntax error.
            "42" => {
                self.line().is_some() && self.state == "42601"
                    || self.reason.contains("row-level security policy")
            }
            // `RAISE`, and the classes that are free for applications.
            class => class == "45" || class > "HV" && class != "XX",
        }
    }

    /// The line of a `COPY` at which it failed, from 1.
    pub(super) fn line(&self) -> Option<usize> {
        let (_, rest) = self.context.split_once("COPY ")?.1.split_once(", line ")?;
        rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
    }

    /// The reason of a dead letter.
    pub(super) fn row_error(&self) -> RowError {
        let message = format!("PostgreSQL refuses the row: {:.1000} (SQLSTATE {})", self.reason, self.state);
        let error = RowError::new(codes::POSTGRES_ROW_REFUSED, message);
        let in_context = || self.context.split_once(", column ")?.1.split(':').next();
        match self.column.as_deref().or_else(in_context) {
            Some(column) => error.column(column),
            None => error,
        }
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        let refusal = match fault {
            Fault::Server(refusal) => refusal,
            Fault::Other(error) => return error,
        };
        let error = match (refusal.class(), refusal.state.as_str()) {
            ("28" | "3D", _) => Error::bad_input(codes::POSTGRES_LOGIN, "PostgreSQL refuses the login")
                .help("check user and database in `url`, `password`, and the server's pg_hba.conf"),
            (_, "42501") => {
                Error::bad_input(codes::POSTGRES_RIGHTS, "the user lacks a privilege in PostgreSQL")
                    .help("grant it: docs/systems/postgres.md lists what is required")
            }
            (_, "53300") => Error::unavailable(codes::POSTGRES_BUSY, "PostgreSQL has no free session")
                .help("each sink needs two: raise `max_connections`, or connect through a pooler in transaction mode"),
            // Connections, deadlocks, resources such as the disk, shutdowns, locks, and a standby after a failover.
            ("08" | "40" | "53" | "57" | "58", _) | (_, "55006" | "55P03" | "25006" | "25P03") => {
                Error::unavailable(codes::POSTGRES_BUSY, "PostgreSQL is temporarily unavailable")
                    .help("it is retried for `retryTimeout`; the server's log has the details")
            }
            _ => Error::bad_input(codes::POSTGRES_STATEMENT, "PostgreSQL refuses a statement")
                .help("correct the query, the table or the server's setting that the reason names"),
        };
        error.in_split(&refusal.place).because(*refusal)
    }
}

/// The error for a connection that failed or was lost.
pub(super) fn unreachable(place: &str, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::unavailable(codes::POSTGRES_UNREACHABLE, "PostgreSQL cannot be reached")
        .in_split(place)
        .because(cause)
        .help("check `url`, and that the server is running")
}

/// The error for a protocol violation by the server.
pub(super) fn malformed(what: impl std::fmt::Display) -> Error {
    Error::runtime(codes::POSTGRES_PROTOCOL, format!("a response from PostgreSQL cannot be read: {what}"))
        .help("check that `url` points to PostgreSQL 13 or newer")
}

#[cfg(test)]
mod tests {
    use conveyor_model::Kind;

    use super::*;

    #[test]
    fn an_outage_is_never_blamed_on_a_row() {
        let fault =
            |state: &str| Fault::Server(Box::new(Refusal { state: state.into(), ..Refusal::default() }));
        for state in ["22001", "23505", "P0001", "54000"] {
            assert!(fault(state).of_rows().is_ok(), "{state}");
        }
        for state in ["53100", "57P01", "40P01", "25006"] {
            assert_eq!(fault(state).of_rows().unwrap_err().kind(), Kind::Unavailable, "{state}");
        }
        for state in ["42501", "42P01", "XX001"] {
            assert_eq!(fault(state).of_rows().unwrap_err().kind(), Kind::BadInput, "{state}");
        }
    }
}
