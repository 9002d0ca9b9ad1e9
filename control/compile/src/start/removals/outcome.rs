//! The one rule for output whose removal is ordered: what is known about its input decides.

use conveyor_model::plan::SinkPlan;
use conveyor_model::{Error, Result};

use crate::codes;
use crate::start::Request;
use crate::start::input::Input;

/// What becomes of a sink's earlier output, unless the start is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Nothing orders its removal.
    Kept,
    /// It is superseded: the sources are proven to have all its input.
    Deleted,
    /// It may be the only copy. A sink without a trash deletes it.
    Trashed,
}

/// The outcome for the rows in `place`.
///
/// # Errors
/// `reset-loses-rows` if input may be missing, and the user has not accepted that.
pub(super) fn decide(request: Request<'_>, sink: &SinkPlan, place: &str, input: &Input) -> Result<Outcome> {
    if request.accept.state_loss {
        return Ok(Outcome::Trashed);
    }
    if let Some(loss) = input.possible_loss() {
        let message = format!("replacing {place} would delete rows that cannot be read again");
        return Err(Error::bad_input(codes::RESET_LOSES_ROWS, message).because(loss).at(&sink.name).help(
            format!(
                "nothing was changed. To keep the rows, restore the input or give the sink a new path; \
             --accept-state-loss {}",
                request.disposal(sink)
            ),
        ));
    }
    Ok(if matches!(input, Input::Complete) { Outcome::Deleted } else { Outcome::Trashed })
}
