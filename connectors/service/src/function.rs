//! How a Python function is called as a step. The SDK's `_functions.py` gets these settings with each request.

use conveyor_model::connector::Surroundings;
use conveyor_model::functions;
use conveyor_model::plan::Mode;
use conveyor_model::settings::Settings;
use serde::Serialize;
use serde_json::Value;

/// What separates a function's version from the hash of its code.
pub(crate) const CODE_MARK: &str = "+code.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Per {
    Auto,
    Row,
    Batch,
    Group,
    Input,
    IndexedBatch,
}

#[derive(Debug, Clone, Copy, Settings, Serialize)]
#[serde(rename_all = "lowercase")]
enum Takes {
    Arrow,
    Pandas,
    Polars,
}

/// The settings of a step.
#[derive(Debug, Clone, Settings, Serialize)]
#[setting(default)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Function {
    /// What a Python step is called on. `auto` means batches, with a check that their size does not change the result. That is the default.
    #[setting(only = Lookup)]
    #[setting(edition2(default = "auto", when = implies_no_call))]
    pub(crate) per: Option<Per>,
    /// Calls a Python step once for each group of rows with the same values in these columns.
    #[setting(default, only = Lookup)]
    pub(crate) group_by: Vec<String>,
    /// The type of a Python step's argument. By default that of its annotation, or else an Arrow batch.
    #[setting(only = Lookup)]
    takes: Option<Takes>,
    /// The largest group or whole input that a Python step is called on.
    #[setting(kind = Size, default = "512MiB", only = Lookup, operational)]
    pub(crate) max_input_bytes: usize,
    /// The frame whose rows the step gets unchanged.
    #[setting(hidden)]
    frame: Option<String>,
    /// That of the pipeline.
    #[setting(hidden)]
    time_zone: Option<String>,
    /// A sink or a window depends on which input row each result comes from.
    #[setting(default = false, hidden)]
    needs_origins: bool,
    /// See [`functions::SAMPLE_RUN`].
    #[setting(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    sample_run: Option<String>,
    /// `maxInFlight` is given.
    #[setting(skip)]
    pub(crate) is_concurrent: bool,
}

/// Whether no other setting of a Python step implies what it is called on.
fn implies_no_call(config: &serde_json::Value, _: Mode) -> bool {
    functions::has_default_call(config)
}

/// Writes the hidden settings of [`Function`]. A service that gets batches with `_row` needs none of them.
pub(crate) fn adapt_step(config: &mut Value, surroundings: &Surroundings) {
    if functions::per(config).is_none() {
        return;
    }
    if let Some(frame) = &surroundings.frame {
        config["frame"] = frame.as_str().into();
    }
    if let Some(zone) = &surroundings.time_zone {
        config["timeZone"] = zone.as_str().into();
    }
    if surroundings.needs_origins {
        config["needsOrigins"] = true.into();
    }
}
