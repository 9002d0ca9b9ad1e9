//! Keeps a stream that continues a job from writing a window of that job a second time, with only the later rows.

use conveyor_model::plan::Mode;
use conveyor_model::{Error, Result, Watermark};

use crate::codes;
use crate::state::StepState;

/// The fact that holds the end of the last window that a job has written.
const FACT: &str = "job-end";

/// Has no mode, and does nothing, unless the engine has [set one](crate::operator::Operator::set_mode).
#[derive(Clone, Copy, Default)]
pub(crate) struct JobEnd(pub(crate) Option<Mode>);

impl JobEnd {
    /// In a job, records that a window with this end is written.
    pub(crate) fn record(self, state: &mut StepState, end: i64) {
        if self.0 == Some(Mode::Job) && state.fact(FACT) < Some(end) {
            state.set_fact(FACT, end);
        }
    }

    /// In a stream, fails if one of these event times is before the end of the job's last window.
    pub(crate) fn check(self, state: &StepState, mut times: impl Iterator<Item = i64>) -> Result<()> {
        let end = state.fact(FACT).filter(|_| self.0 == Some(Mode::Streaming));
        let Some(end) = end.filter(|end| times.any(|time| time < *end)) else { return Ok(()) };
        let message = format!(
            "the stream has further rows for the windows up to {}, which this pipeline has already written as a job",
            Watermark(end)
        );
        Err(Error::bad_input(codes::LATER_RUN_REFUSED, message).help(
            "give the sink a new target and run once with `--reset`, so that the stream writes complete windows from the start of its input. \
             To add a second result with only the further rows instead, set `laterRuns: separate`",
        ))
    }
}
