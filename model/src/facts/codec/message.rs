//! Writes and reads the released wording of the facts in [`crate::facts::message`].

use std::fmt;

use crate::dead_letter::RowError;
use crate::facts::message::{ErrorText, Remark, StartFolder, TextColumn};
use crate::{Error, Kind};

impl<'a> ErrorText<'a> {
    /// Whether the error or one of its causes has this code.
    pub fn has_code(self, code: &str) -> bool {
        self.0.contains(&format!("[{code}]"))
    }

    /// The text up to and including the code, and the help, if there is any.
    pub fn split_help(self) -> Option<(&'a str, &'a str)> {
        let (before, help) = self.0.rsplit_once("]; ")?;
        Some((&self.0[..=before.len()], help))
    }

    /// Rebuilds the error of a Flight server. Its help follows the first semicolon, and its code may be missing.
    pub fn to_error(self, kind: Kind, default_code: &str) -> Error {
        let (coded, help) = self.0.split_once("; ").unzip();
        let coded = coded.unwrap_or(self.0);
        let error = match coded.strip_suffix(']').and_then(|rest| rest.rsplit_once(" [")) {
            Some((message, code)) => Error::reported(kind, code, message),
            None => Error::reported(kind, default_code, coded),
        };
        error.maybe_help(help)
    }
}

impl TextColumn<'_> {
    /// Whether this column is the first name in any warning of a source.
    pub fn is_subject_of(self, warning: &str) -> bool {
        warning.split('`').nth(1) == Some(self.0)
    }

    /// Whether `warning` is such a warning about this column.
    pub fn is_in(self, warning: &str) -> bool {
        warning.contains(&self.to_string())
    }
}

impl fmt::Display for TextColumn<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` is text", self.0)
    }
}

impl StartFolder<'_> {
    /// Whether `warning` names this folder.
    pub fn is_in(self, warning: &str) -> bool {
        warning.ends_with(&self.to_string())
    }
}

impl fmt::Display for StartFolder<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folder = self.0.display();
        write!(f, "and routers and sidecars take them from the folder that they were started in: {folder}")
    }
}

impl Remark {
    /// The released wording.
    pub const fn text(self) -> &'static str {
        match self {
            Self::StoreUnanswered => "the store for checkpoints does not answer",
            Self::JobRunsAgain => "the job had finished, so it is resumed to update its result",
            Self::StartOver => "To write all rows again",
            Self::WaitsForService => "it waits for a service",
            Self::SourceUnreadable => "the source cannot be read",
            Self::FolderFlag => "the routers' --allow-folder",
            Self::FallingBehind => "the backlog keeps growing [falling-behind]",
            Self::FunctionReturnedNone => "the function returned None",
            Self::FunctionMissing => "has no function `",
            Self::TestService => "check the service with `conveyorctl test-service`",
        }
    }

    /// Whether `text` makes this remark.
    pub fn is_in(self, text: &str) -> bool {
        self.around(text).is_some()
    }

    /// What `text` says before and after this remark.
    pub fn around(self, text: &str) -> Option<(&str, &str)> {
        let (before, after) = text.split_once(self.text())?;
        // Other waits and notices may quote a server or a row.
        let must_lead = matches!(self, Self::StoreUnanswered | Self::JobRunsAgain);
        (before.is_empty() || !must_lead).then_some((before, after))
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

fn column_prefix(column: &str) -> String {
    format!("column `{column}`: ")
}

impl RowError {
    /// An error about a value, whose message names its column before the `detail`.
    pub fn of_column(code: &'static str, column: &str, detail: impl fmt::Display) -> Self {
        Self::new(code, format!("{}{detail}", column_prefix(column))).column(column)
    }

    /// The detail that [`RowError::of_column`] was given; of other errors, the whole message.
    pub fn detail(&self) -> &str {
        let prefix = self.column.as_deref().map(column_prefix).unwrap_or_default();
        self.message.strip_prefix(&prefix).unwrap_or(&self.message)
    }

    /// The message, without `help` if that is its advice.
    pub fn without_help(&self, help: Remark) -> &str {
        self.message.strip_suffix(&format!("; {help}")).unwrap_or(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codes;

    #[test]
    fn an_error_is_read_back_from_its_text() {
        let text = Error::bad_input(codes::NO_FILES, "nothing matches").help("wait; or edit it").to_string();
        assert_eq!(text, "nothing matches [no-files]; wait; or edit it");
        assert!(ErrorText::new(&text).has_code(codes::NO_FILES));
        assert_eq!(
            ErrorText::new(&text).split_help(),
            Some(("nothing matches [no-files]", "wait; or edit it"))
        );
        assert_eq!(ErrorText::new(&text).to_error(Kind::BadInput, codes::REPORTED).to_string(), text);
        assert_eq!(
            ErrorText::new("refused").to_error(Kind::BadInput, codes::REPORTED).code(),
            codes::REPORTED
        );
    }

    #[test]
    fn each_released_text_makes_its_remark_and_no_other() {
        let released = [
            (Remark::StoreUnanswered, "the store for checkpoints does not answer: timed out"),
            (Remark::JobRunsAgain, "the job had finished, so it is resumed to update its result"),
            (Remark::StartOver, "use that data directory. To write all rows again, drop the table"),
            (Remark::WaitsForService, "the pipeline has no plan yet: it waits for a service: refused"),
            (Remark::SourceUnreadable, "it cannot be planned: the source cannot be read: no file"),
            (Remark::FolderFlag, "or allow a folder with the routers' --allow-folder"),
            (Remark::FallingBehind, "it is busy; the backlog keeps growing [falling-behind]"),
            (Remark::FunctionReturnedNone, "TypeError: the function returned None instead of a RecordBatch"),
            (Remark::FunctionMissing, "error: f.py has no function `g`; it defines: none"),
            (Remark::TestService, "no rows; check the service with `conveyorctl test-service`"),
        ];
        for (remark, _) in released {
            for (made, text) in released {
                assert_eq!(remark.is_in(text), remark == made, "{remark:?} in {text}");
            }
        }
        assert!(!Remark::StoreUnanswered.is_in("503: the store for checkpoints does not answer"));
    }

    #[test]
    fn a_warning_is_about_one_folder() {
        let warning = "and routers and sidecars take them from the folder that they were started in: /srv/a";
        assert!(StartFolder::new("/srv/a".as_ref()).is_in(warning));
        assert!(!StartFolder::new("/srv".as_ref()).is_in(warning));
    }

    #[test]
    fn a_warning_is_about_one_column() {
        let warning = "a.csv: `net price` is text because record 2 has `n/a`";
        assert!(TextColumn::new("net price").is_in(warning));
        assert!(!TextColumn::new("price").is_in(warning));
    }

    #[test]
    fn the_error_of_a_row_gives_its_parts_back() {
        let error = RowError::of_column(codes::REPORTED, "price", "`n/a` is not a number");
        assert_eq!(error.message, "column `price`: `n/a` is not a number");
        assert_eq!(error.detail(), "`n/a` is not a number");
        let error = RowError::new(codes::REPORTED, format!("no rows; {}", Remark::TestService));
        assert_eq!(error.without_help(Remark::TestService), "no rows");
    }
}
