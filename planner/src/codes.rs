//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// A sink cannot tell which row an update of `top` replaces. Remove `ties`, or put the rank (`as`) in the sink's key. (warning)
pub(crate) const AMBIGUOUS_UPDATES: &str = "ambiguous-updates";
/// The CSV delimiter of `parse` is not one ASCII character. (input)
pub(crate) const BAD_DELIMITER: &str = "bad-delimiter";
/// A name in the manifest is invalid or too long. (input)
pub(crate) const BAD_NAME: &str = "bad-name";
/// A column cannot be ordered, or `top` is asked to put nulls first. (input)
pub(crate) const BAD_ORDER: &str = "bad-order";
/// A parameter's value does not fit its type. (input)
pub(crate) const BAD_PARAM: &str = "bad-param";
/// The pattern of `parse` is invalid, or lacks a named group for a field. (input)
pub(crate) const BAD_PATTERN: &str = "bad-pattern";
/// The window's settings are invalid, or the step does not support them. (input)
pub(crate) const BAD_WINDOW: &str = "bad-window";
/// A source cannot be read again, or a sink cannot replace its rows. Make the job incremental. (input)
pub(crate) const CANNOT_REBUILD: &str = "cannot-rebuild";
/// `kubectl` would read this YAML differently than Conveyor does. (warning)
pub(crate) const CHANGED_BY_KUBECTL: &str = "changed-by-kubectl";
/// A lookup's column replaces one of the rows. Use `select` or `result: prefix`. (warning)
pub(crate) const COLUMN_REPLACED: &str = "column-replaced";
/// The manifest has settings that cannot be used together, or not in this place. (input)
pub(crate) const CONFLICTING_KEYS: &str = "conflicting-keys";
/// A source, lookup or sink found something doubtful in its data or settings. (warning)
pub(crate) const DATA_UNCLEAR: &str = "data-unclear";
/// The document exceeds the size limit. Split it into several files. (input)
pub(crate) const DOCUMENT_TOO_LARGE: &str = "document-too-large";
/// A YAML key is given twice. Keep one. (input)
pub(crate) const DUPLICATE_KEY: &str = "duplicate-key";
/// Two sources, steps or sinks of a pipeline have the same name. (input)
pub(crate) const DUPLICATE_NAME: &str = "duplicate-name";
/// The manifests define the same object twice. (input)
pub(crate) const DUPLICATE_OBJECT: &str = "duplicate-object";
/// The manifest has `edition: 1`. Write the settings that the error lists instead. (input)
pub(crate) const EDITION_REMOVED: &str = "edition-removed";
/// An effect is listed under `sources`, or a source under `effects`. (input)
pub(crate) const EFFECT_MISPLACED: &str = "effect-misplaced";
/// A Transform has no steps. (input)
pub(crate) const EMPTY_TRANSFORM: &str = "empty-transform";
/// Filtering updates can leave outdated rows in a sink, or stop the run. Filter before grouping. (warning)
pub(crate) const FILTERED_UPDATES: &str = "filtered-updates";
/// A file of Conduit or flow-pipe lacks a required key, or two of its ids would get the same name. (input)
pub(crate) const IMPORT_MALFORMED: &str = "import-malformed";
/// The cast cuts off fractions. Use `round` or `trunc` explicitly. (warning)
pub(crate) const LOSSY_CAST: &str = "lossy-cast";
/// Merged columns differ in type, and values that lose digits become dead letters. Declare one type. (warning)
pub(crate) const LOSSY_UNION: &str = "lossy-union";
/// A parameter reference is malformed, or not allowed in this place. (input)
pub(crate) const MISPLACED_PARAM: &str = "misplaced-param";
/// The definition names no connector or table. (input)
pub(crate) const MISSING_CONNECTOR: &str = "missing-connector";
/// A required event time is missing or not uniquely defined. Check the source's `eventTime`. (input)
pub(crate) const MISSING_EVENT_TIME: &str = "missing-event-time";
/// The input of a step or sink is ambiguous. Add `from`. (input)
pub(crate) const MISSING_FROM: &str = "missing-from";
/// A required manifest key is missing or empty. (input)
pub(crate) const MISSING_KEY: &str = "missing-key";
/// A parameter has no value. Give it with `--set` or `values`. (input)
pub(crate) const MISSING_PARAM: &str = "missing-param";
/// In a stream, this grouping or join would never finish. Add a window or time bound. (input)
pub(crate) const NEVER_COMPLETE: &str = "never-complete";
/// No watermark follows the step's event time. Set `eventTime` on the source. (input)
pub(crate) const NO_WATERMARK: &str = "no-watermark";
/// The document is not a mapping with `apiVersion`, `kind`, `metadata` and `spec`. (input)
pub(crate) const NOT_AN_OBJECT: &str = "not-an-object";
/// No rows remain for the `otherwise` sink. Give the other sink a `when`. (input)
pub(crate) const NOTHING_LEFT: &str = "nothing-left";
/// A query orders text by its bytes, and its database orders that text by a collation. (warning)
pub const OTHER_COLLATION: &str = "other-collation";
/// A number or duration is outside its allowed range. (input)
pub(crate) const OUT_OF_BOUNDS: &str = "out-of-bounds";
/// The source or step cannot use the requested `parallelism`. Remove it. (warning)
pub(crate) const PARALLELISM_IGNORED: &str = "parallelism-ignored";
/// The parameter is in no source or condition, so each value reads all input. Set `identifies`. (warning)
pub(crate) const PARAM_SELECTS_NOTHING: &str = "param-selects-nothing";
/// A query compares a database's value that is read as text, with another result than the database. Cast or declare it. (input)
pub(crate) const READ_AS_TEXT: &str = "read-as-text";
/// A source reads what a sink writes. Write elsewhere, or narrow the source. (input)
pub(crate) const READS_OWN_OUTPUT: &str = "reads-own-output";
/// The pipeline's name is reserved for replays of dead letters. (input)
pub(crate) const RESERVED_NAME: &str = "reserved-name";
/// Later runs of this job cannot combine their results with earlier ones. `laterRuns: separate` accepts this. (warning)
pub(crate) const RESULTS_REPLACED: &str = "results-replaced";
/// Merged inputs have conflicting column types, or no common column. Use `cast` or `select` first. (input)
pub(crate) const SCHEMA_CONFLICT: &str = "schema-conflict";
/// The schema's definition is invalid. (input)
pub(crate) const SCHEMA_INVALID: &str = "schema-invalid";
/// The columns do not match the referenced schema version. (input)
pub(crate) const SCHEMA_NOT_MET: &str = "schema-not-met";
/// This schema version exists with other content. Raise `version`, or leave it out. (conflict)
pub(crate) const SCHEMA_VERSION_DIFFERS: &str = "schema-version-differs";
/// A value in the settings file has the wrong form. (input)
pub(crate) const SETTING_FORM: &str = "setting-form";
/// The settings file is not a mapping of names to values. (input)
pub(crate) const SETTINGS_FORM: &str = "settings-form";
/// The settings file has more than one YAML document. (input)
pub(crate) const SETTINGS_TWO_DOCUMENTS: &str = "settings-two-documents";
/// The sink's target keeps something of each commit. Raise `checkpoint.interval`. (warning)
pub(crate) const SHORT_INTERVAL: &str = "short-interval";
/// The step cannot follow `emit: updates`, because it would count each update as a new row. (input)
pub(crate) const STATE_AFTER_UPDATES: &str = "state-after-updates";
/// Steps read from each other in a cycle. Change a `from`. (input)
pub(crate) const STEP_CYCLE: &str = "step-cycle";
/// Text that looks like a variable, placeholder or `~` is not expanded. (warning)
pub(crate) const TAKEN_LITERALLY: &str = "taken-literally";
/// Two sinks write the same file. Give one another `path`. (input)
pub(crate) const TARGET_TWICE: &str = "target-twice";
/// The pipeline has too many steps, including those of nested Transforms. (input)
pub(crate) const TOO_MANY_STEPS: &str = "too-many-steps";
/// Transforms use each other in a cycle. (input)
pub(crate) const TRANSFORM_CYCLE: &str = "transform-cycle";
/// Two connectors, or a name and a connector, are given. Keep one. (input)
pub(crate) const TWO_CONNECTORS: &str = "two-connectors";
/// A step has two operations. Make them separate steps. (input)
pub(crate) const TWO_STEPS: &str = "two-steps";
/// The `apiVersion` is not supported. (input)
pub(crate) const UNKNOWN_API_VERSION: &str = "unknown-api-version";
/// The key or setting is not known here. (input)
pub(crate) const UNKNOWN_KEY: &str = "unknown-key";
/// The object's `kind` is unknown. (input)
pub(crate) const UNKNOWN_KIND: &str = "unknown-kind";
/// There is no such lookup. (input)
pub(crate) const UNKNOWN_LOOKUP: &str = "unknown-lookup";
/// The parameter is not declared in `spec.params`. (input)
pub(crate) const UNKNOWN_PARAM: &str = "unknown-param";
/// The namespace has no such Sink. (input)
pub(crate) const UNKNOWN_SINK: &str = "unknown-sink";
/// The namespace or pipeline has no such source. (input)
pub(crate) const UNKNOWN_SOURCE: &str = "unknown-source";
/// The pipeline has no such source, step or sink. (input)
pub(crate) const UNKNOWN_STEP: &str = "unknown-step";
/// The namespace has no such Transform. (input)
pub(crate) const UNKNOWN_TRANSFORM: &str = "unknown-transform";
/// The column type is unknown or malformed. (input)
pub(crate) const UNKNOWN_TYPE: &str = "unknown-type";
/// The value is not one of the allowed words. (input)
pub(crate) const UNKNOWN_WORD: &str = "unknown-word";
/// Rows that fail before the mask are kept unmasked. Protect `dlq.path`, or turn dead letters off. (warning)
pub(crate) const UNMASKED_DEAD_LETTERS: &str = "unmasked-dead-letters";
/// The column name needs double quotes in SQL. (input)
pub(crate) const UNQUOTED_COLUMN: &str = "unquoted-column";
/// The plan is inconsistent. Report this bug with the manifest. (input)
pub(crate) const UNSOUND_PLAN: &str = "unsound-plan";
/// No pipeline uses the object. (warning)
pub(crate) const UNUSED_OBJECT: &str = "unused-object";
/// No sink gets the rows of the source. (warning)
pub(crate) const UNUSED_SOURCE: &str = "unused-source";
/// No sink gets the rows of the step. (warning)
pub(crate) const UNUSED_STEP: &str = "unused-step";
/// A manifest value has the wrong type or form. (input)
pub(crate) const WRONG_TYPE: &str = "wrong-type";
/// YAML aliases are not allowed. Write the value out. (input)
pub(crate) const YAML_ALIAS: &str = "yaml-alias";
/// YAML anchors are not allowed. (input)
pub(crate) const YAML_ANCHOR: &str = "yaml-anchor";
/// A comma ends the value early. Put the value in quotes. (input)
pub(crate) const YAML_COMMA: &str = "yaml-comma";
/// A `#` starts a comment and ends the value early. Put the value in quotes. (input)
pub(crate) const YAML_COMMENT: &str = "yaml-comment";
/// A space is missing after a list element's dash. (input)
pub(crate) const YAML_DASH: &str = "yaml-dash";
/// A YAML key is not text. (input)
pub(crate) const YAML_KEY: &str = "yaml-key";
/// YAML merge keys are not allowed. Write the keys out. (input)
pub(crate) const YAML_MERGE_KEY: &str = "yaml-merge-key";
/// The document is not valid YAML. (input)
pub(crate) const YAML_SYNTAX: &str = "yaml-syntax";
/// YAML tags are not allowed. Remove the tag; negate conditions with `NOT`. (input)
pub(crate) const YAML_TAG: &str = "yaml-tag";
/// YAML lists and mappings are nested too deeply. (input)
pub(crate) const YAML_TOO_DEEP: &str = "yaml-too-deep";
