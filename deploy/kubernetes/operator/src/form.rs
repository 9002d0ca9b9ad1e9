//! Checks the form of a resource, for the webhook and for the controllers. It needs no other object and no cluster.
//!
//! The resource has already been through kubectl, which reads YAML 1.1, sorts keys, rewrites numbers and drops nulls. What
//! may be the result of such a change is refused.

pub(crate) mod schema;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use conveyor_model::units::{duration_ms, size_bytes};
use conveyor_model::{Error, Result};
use serde_json::{Map, Value};

use self::schema::{forms, types};
use crate::cluster::{GRPC_PORT, HTTP_PORT};
use crate::conditions::parse_time;
use crate::kubernetes::{items, name, text};
use crate::pipeline::instances::{SCHEDULE, scheduled};
use crate::pipeline::schedule::{Schedule, zone};
use crate::{codes, finalizer};

/// Errors, and warnings, that are reported for one resource.
const MOST: usize = 12;
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const BOOLEAN_WORDS: &str = "kubectl reads y, n, yes, no, on and off as booleans";

/// Checks the `request` of an AdmissionReview, and returns warnings.
pub(crate) fn admit(request: &Value) -> Result<Vec<String>> {
    let object = &request["object"];
    let [old, new] =
        [&request["oldObject"], object].map(|one| text(&one["metadata"]["annotations"][LAST_APPLIED]));
    if old != new {
        refuse_nulls(&new.parse().unwrap_or_default())?;
    }
    // An invalid resource that was stored while the webhook was down must still be able to lose its finalizer.
    let is_unchanged = request["oldObject"].is_object() && request["oldObject"]["spec"] == object["spec"];
    if is_unchanged || finalizer::is_deleted(object) { Ok(Vec::new()) } else { check(object) }
}

/// Checks what `kubectl apply` has read, which still has the nulls that it drops from the resource.
fn refuse_nulls(applied: &Value) -> Result<()> {
    let Some(schema) = schema::spec(text(&applied["kind"])) else { return Ok(()) };
    let mut found = Findings::default();
    found.value("spec", &applied["spec"], schema);
    let Some(path) = found.first_null else { return Ok(()) };
    let why = "kubectl drops a key whose value is null; write \"null\" in quotes, or remove the key";
    Err(Error::bad_input(codes::RESOURCE_FORM, format!("{path}: {why}")))
}

/// Returns warnings, or `resource-form` with each mistake and what to write instead.
pub(crate) fn check(object: &Value) -> Result<Vec<String>> {
    let (mut found, spec) = (Findings::default(), &object["spec"]);
    let Some(schema) = schema::spec(text(&object["kind"])) else { return Ok(Vec::new()) };
    found.name("metadata.name", name(object));
    found.value("spec", spec, schema);
    if object["kind"] == "EtlPipeline" {
        found.pipeline(spec);
    }
    if found.errors.is_empty() {
        return Ok(found.warnings);
    }
    Err(Error::bad_input(codes::RESOURCE_FORM, found.errors.join("\n")))
}

#[derive(Default)]
struct Findings {
    errors: Vec<String>,
    warnings: Vec<String>,
    /// The path of a null under a key that the user chose, such as a column.
    first_null: Option<String>,
}

impl Findings {
    fn error(&mut self, path: &str, message: &str) {
        self.errors.extend((self.errors.len() < MOST).then(|| format!("{path}: {message}")));
    }

    fn warn(&mut self, path: &str, message: &str) {
        self.warnings.extend((self.warnings.len() < MOST).then(|| format!("{path}: {message}")));
    }

    fn pipeline(&mut self, spec: &Value) {
        for (one, many) in [("source", "sources"), ("sink", "sinks")] {
            if spec[one].is_null() == spec[many].is_null() {
                self.error("spec", &format!("give either `{one}` or `{many}`"));
            }
        }
        if spec["schedule"].is_string() {
            if let Err(why) = Schedule::of(spec) {
                self.error(
                    "spec.schedule",
                    &format!("{why}; write a cron expression such as \"30 2 * * *\""),
                );
            }
            if spec["mode"] != "job" {
                self.error("spec.schedule", "only a job has a schedule; add `mode: job`");
            }
        }
        if zone(spec).is_none() {
            self.error("spec.timeZone", "this time zone is not known; write a name such as Europe/Berlin");
        }
        if spec["timeZone"].is_string() && spec["schedule"].is_null() && spec["sqlTimeZone"].is_null() {
            let why = "this is the zone of `schedule`, which is missing";
            let help = "for the days of SQL and windows, rename it to `sqlTimeZone`; otherwise remove it";
            self.error("spec.timeZone", &format!("{why}; {help}"));
        }
        if spec["scheduleFrom"].is_string() && parse_time(&spec["scheduleFrom"]).is_none() {
            self.error("spec.scheduleFrom", "this is not a time; write it like \"2026-03-01T00:00:00Z\"");
        }
        for (name, value) in spec["values"].as_object().into_iter().flatten() {
            if text(value).contains(SCHEDULE)
                && (spec["schedule"].is_null() || scheduled(spec, text(value), 0).is_none())
            {
                let help = "with `spec.schedule`, a whole value can be ${schedule.date}, ${schedule.previousDate} or ${schedule.time}";
                self.error(&format!("spec.values.{name}"), help);
            }
        }
        if !spec["parallelism"].is_null() && !spec["parallelismPerSidecar"].is_null() {
            self.error("spec", "`parallelism` and `parallelismPerSidecar` are both given; keep one");
        }
    }

    fn value(&mut self, path: &str, value: &Value, schema: &Value) {
        let all = forms(schema);
        let Some(form) = all.iter().find(|form| types(form).iter().any(|name| has_type(value, name))) else {
            return self.wrong_type(path, value, &all);
        };
        if let Some(list) = schema::ordered(&all) {
            self.order(path, value, schema::has_rules(list));
        }
        match value {
            Value::Object(fields) if form["properties"].is_object() => self.object(path, fields, form),
            Value::Object(fields) if form["oneOf"].is_array() => {
                self.variant(path, fields, items(&form["oneOf"]))
            }
            Value::Object(fields) => self.mapping(path, fields, &form["additionalProperties"]),
            Value::Array(all) => {
                for (nth, item) in all.iter().enumerate() {
                    self.value(&format!("{path}[{nth}]"), item, &form["items"]);
                }
            }
            Value::String(given) => self.text(path, given, form),
            // SQL, or a service's setting: both are used as they were written.
            _ if types(form).contains(&"string") => self.wrong_type(path, value, &all),
            _ => self.bounds(path, value, form),
        }
    }

    fn wrong_type(&mut self, path: &str, value: &Value, all: &[&Value]) {
        let wanted: Vec<&str> = all.iter().map(|form| type_word(types(form)[0])).collect();
        let help = match value {
            Value::Bool(_) if wanted.contains(&"text") => {
                format!("; write it in quotes, since {BOOLEAN_WORDS}")
            }
            Value::Number(_) if wanted.contains(&"text") => {
                "; write it in quotes, such as \"2.0\", since kubectl rewrites numbers".to_owned()
            }
            _ => String::new(),
        };
        // Text may be a password in the place of a secret.
        let found = match value {
            Value::String(_) => "text".to_owned(),
            Value::Array(_) => "a list".to_owned(),
            Value::Object(_) => "a mapping".to_owned(),
            other => format!("`{other}`"),
        };
        match all {
            [only] if only["required"][0] == "secret" => {
                self.error(path, "this must be a secret; write `{secret: {name: SECRET, key: KEY}}`");
            }
            _ => self.error(path, &format!("expected {}, found {found}{help}", wanted.join(" or "))),
        }
    }

    fn order(&mut self, path: &str, value: &Value, are_rules: bool) {
        if let Some(fields) = value.as_object().filter(|fields| fields.len() > 1) {
            let item = |(key, value)| match are_rules {
                true => format!("{{name: {key}, rule: {value}}}"),
                false => format!("{{{key}: {value}}}"),
            };
            let more = (fields.len() > 3).then(|| "…".to_owned());
            let list = fields.iter().take(3).map(item).chain(more).collect::<Vec<_>>().join(", ");
            let why = "kubectl sorts the keys of this mapping, whose order matters";
            let help = "these items are sorted, so put them back into your order";
            self.error(path, &format!("{why}; write a list such as `[{list}]`; {help}"));
        }
        for (nth, item) in items(value).iter().enumerate().filter(|_| !are_rules) {
            self.order(&format!("{path}[{nth}]"), item, false);
        }
    }

    /// A mapping whose keys the user chooses.
    fn mapping(&mut self, path: &str, fields: &Map<String, Value>, values: &Value) {
        for (key, value) in fields {
            let path = format!("{path}.{key}");
            if key == "true" || key == "false" {
                let help =
                    "write such a name in quotes, as in `\"n\": …`; `true` and `false` cannot be names";
                self.error(&path, &format!("{BOOLEAN_WORDS}; {help}"));
            } else if key.parse().is_ok_and(f64::is_finite) && values["type"] != "integer" {
                // It cannot be refused, because a name in quotes arrives in the same form.
                self.warn(&path, "check this name: without quotes, kubectl turns 01 and 1.0 into 1");
            }
            if value.is_null() {
                self.first_null.get_or_insert_with(|| path.clone());
            }
            self.value(&path, value, values);
        }
    }

    /// A mapping with fixed keys.
    fn object(&mut self, path: &str, fields: &Map<String, Value>, form: &Value) {
        let choices: Vec<&str> = items(&form["oneOf"]).iter().map(|one| text(&one["required"][0])).collect();
        let chosen: Vec<&str> = choices.iter().copied().filter(|key| fields.contains_key(*key)).collect();
        let mut is_open = !choices.is_empty() && chosen.is_empty();
        let known = form["properties"].as_object().into_iter().flat_map(Map::keys);
        // `true` is what kubectl makes of `on`.
        let known: Vec<&str> = known.map(String::as_str).filter(|key| *key != "true").collect();
        for (key, value) in fields {
            let path = format!("{path}.{key}");
            match form["properties"].get(key) {
                // The planner knows where null stands for the default.
                Some(_) if value.is_null() => {}
                Some(schema) => self.value(&path, value, schema),
                None if is_open && value.is_object() => {
                    is_open = false;
                    let why = "this is not built in, so the cluster's image must have such a connector";
                    let help = did_you_mean(nearest(key, &choices)).unwrap_or_default();
                    self.warn(&path, &format!("{why}{help}"));
                }
                None => {
                    let meant = nearest(key, &known);
                    is_open &= meant.is_none_or(|meant| !choices.contains(&meant));
                    let help = did_you_mean(meant)
                        .unwrap_or_else(|| format!("; the keys here are {}", known.join(", ")));
                    self.error(&path, &format!("there is no such key{help}"));
                }
            }
        }
        for key in items(&form["required"]).iter().map(text) {
            if fields.get(key).is_none_or(Value::is_null) {
                self.error(path, &format!("`{key}` is missing"));
            }
        }
        if is_open {
            let help = "kubectl drops a key without a value, so write `NAME: {}` if it has no settings";
            self.error(path, &format!("one of {} is needed; {help}", choices.join(", ")));
        } else if let [first, second, ..] = chosen[..] {
            self.error(path, &format!("`{first}` and `{second}` are both given; keep one"));
        }
    }

    /// One of several mappings that have no key in common.
    fn variant(&mut self, path: &str, fields: &Map<String, Value>, all: &[Value]) {
        let meant = all.iter().find(|form| fields.keys().any(|key| form["properties"].get(key).is_some()));
        meant.or(all.last()).into_iter().for_each(|form| self.object(path, fields, form));
    }

    fn text(&mut self, path: &str, given: &str, form: &Value) {
        let words: Vec<&str> = items(&form["enum"]).iter().map(text).collect();
        if !words.is_empty() && !words.contains(&given) {
            self.error(path, &format!("`{given}` is not known here; write one of {}", words.join(", ")));
        }
        if form["maxLength"] == 63 {
            self.name(path, given);
        }
        if path.ends_with(".http.listen") {
            self.listen(path, given);
        }
        // Durations and sizes are recognized by their examples.
        let example = if given.contains("${params.") { "" } else { text(&form["examples"][0]) };
        if [duration_ms, size_bytes].iter().any(|parse| parse(example).is_some() && parse(given).is_none()) {
            self.error(path, &format!("`{given}` cannot be read; write it like `{example}`"));
        }
    }

    fn listen(&mut self, path: &str, given: &str) {
        // The planner reports what is not an address.
        let Ok(address) = given.replace("localhost:", "127.0.0.1:").parse::<SocketAddr>() else { return };
        let port = address.port();
        if [GRPC_PORT, HTTP_PORT].contains(&port) {
            let why = format!("sidecars use the ports {GRPC_PORT} and {HTTP_PORT} themselves");
            self.error(path, &format!("{why}; choose another, as in `0.0.0.0:9000`"));
        } else if address.ip().is_loopback() {
            self.error(path, &format!("a Service cannot reach `{given}`; write `0.0.0.0:{port}`"));
        }
    }

    fn name(&mut self, path: &str, given: &str) {
        let is_valid = (1..=63).contains(&given.len())
            && given.trim_matches('-') == given
            && given.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if !is_valid {
            let help = "use 1 to 63 lower-case letters and digits, with `-` but no dots between them";
            self.error(path, &format!("`{given}` is not a valid name; {help}"));
        }
    }

    fn bounds(&mut self, path: &str, value: &Value, form: &Value) {
        let (min, max) = (&form["minimum"], &form["maximum"]);
        if let [Some(given), Some(least), Some(most)] = [value, min, max].map(Value::as_f64)
            && !(least..=most).contains(&given)
        {
            self.error(path, &format!("{value} is not between {min} and {max}"));
        }
    }
}

/// The key of which `given` may be a misspelling.
fn nearest<'a>(given: &str, keys: &[&'a str]) -> Option<&'a str> {
    let distance = |key: &&str| strsim::osa_distance(&given.to_lowercase(), &key.to_lowercase());
    keys.iter().copied().min_by_key(distance).filter(|key| distance(key) <= (key.len() / 3).max(1))
}

fn did_you_mean(key: Option<&str>) -> Option<String> {
    key.map(|key| format!("; did you mean `{key}`?"))
}

fn has_type(value: &Value, name: &str) -> bool {
    match value {
        Value::Null => name == "null",
        Value::Bool(_) => name == "boolean",
        Value::Number(number) => name == "number" || name == "integer" && number.is_i64(),
        Value::String(_) => name == "string",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
    }
}

fn type_word(name: &str) -> &'static str {
    match name {
        "boolean" => "`true` or `false`",
        "integer" => "an integer",
        "number" => "a number",
        "string" => "text",
        "array" => "a list",
        _ => "a mapping",
    }
}
