//! `mask`: hides personal data.

use conveyor_model::mask::{MaskTarget, Masks, masked_type, with_member};
use conveyor_model::secret::{SecretPlace, SecretRef};
use conveyor_model::step::{MaskColumn, MaskMethod, Properties};

use super::prelude::*;
use crate::codes;
use crate::diagnostic::did_you_mean;

pub(super) const KIND: StepKind = StepKind::extension::<Written, Masks>(key(
    "mask",
    Shape::Map(&MASK_FORM),
    "Masks personal data: `{column: method}` or `{column.member: method}`; `key: {secret: …}` is the key for `hash` and `tokenize`. Rows that fail \
     before this step are kept unmasked in the dead letters.",
));

static MASK_FORM: Shape = Shape::Either(Forms {
    scalar: Some(&Shape::OneOf(MASK_METHODS)),
    list: None,
    map: Some(&Shape::Object(&MASK_COLUMN)),
});
static MASK_METHODS: &[&str] = &["redact", "hash", "partial", "nullify", "tokenize"];
static MASK_COLUMN: Table = Table {
    connector: None,
    fields: &[
        key("method", Shape::OneOf(MASK_METHODS), "How the value is masked."),
        key("with", Shape::Text, "Replacement text for `redact`; `***` by default."),
        key(
            "keep",
            Shape::Integer { min: 0, max: 1_000_000 },
            "Number of trailing characters that `partial` keeps; 4 by default.",
        ),
        key(
            "secret",
            Shape::Object(&SECRET_PLACE),
            "Only under the name `key`: the secret key for `hash` and `tokenize`.",
        ),
    ],
};
static SECRET_PLACE: Table = Table {
    connector: None,
    fields: &[
        key("env", Shape::Text, "An environment variable."),
        key("file", Shape::Text, "A file."),
        key("name", Shape::Text, "A secret of the namespace."),
        key("key", Shape::Text, "With `name`: one of its keys."),
    ],
};

#[derive(Debug)]
struct Written(Vec<(Located<String>, MaskMethod)>, Option<SecretRef>);

impl Definition for Written {
    fn read(cx: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let mut columns = Vec::new();
        let mut secret = None;
        for entry in node.entries() {
            if let Some(place) = entry.node.get("secret") {
                if entry.key == "key" {
                    secret = secret_ref(cx, place);
                } else {
                    let help = "put the key next to the columns: `key: {secret: {env: NAME}}`";
                    cx.diags.error_help(
                        codes::BAD_SECRET,
                        &entry.at,
                        "a column cannot have a secret",
                        help.to_owned(),
                    );
                }
                continue;
            }
            let (method, at) = match entry.node.text() {
                Some(method) => (method, &entry.node.at),
                None => (word(&entry.node, "method"), &entry.node.at),
            };
            let method = match method {
                "redact" => MaskMethod::Redact {
                    with: text(&entry.node, "with").map_or_else(|| "***".into(), |t| t.value),
                },
                "hash" => MaskMethod::Hash,
                "partial" => MaskMethod::Partial {
                    keep: integer(&entry.node, "keep").and_then(|k| k.try_into().ok()).unwrap_or(4),
                },
                "nullify" => MaskMethod::Nullify,
                "tokenize" => MaskMethod::Tokenize,
                "" => {
                    cx.diags.error(codes::MISSING_KEY, at, "`method` is missing");
                    continue;
                }
                // Reported when the word was checked.
                _ => continue,
            };
            columns.push((key_of(entry), method));
        }
        if let (None, Some((column, _))) = (&secret, columns.iter().find(|(_, m)| *m == MaskMethod::Tokenize))
        {
            let help = "add `key: {secret: {env: NAME}}` next to the columns";
            cx.diags.error_help(codes::MISSING_KEY, &column.at, "`tokenize` needs a key", help.to_owned());
        }
        Some(Self(columns, secret))
    }

    fn identity(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name.value.as_str()).collect()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        if let Some(state) = cx.message {
            warn_of_dead_letters(cx, self.0.iter().map(|(name, _)| name.value.clone()).collect());
            return Some(super::message::mask(cx, state, &self.0, self.1.clone()));
        }
        let mut columns: Vec<MaskTarget> = Vec::new();
        for (name, method) in &self.0 {
            let Some(new) = target(cx, name, method) else { continue };
            let overlaps = |old: &&MaskTarget| {
                old.column == new.column && old.path.iter().zip(&new.path).all(|(a, b)| a == b)
            };
            if let Some(old) = columns.iter().find(overlaps) {
                let message = format!("`{}` and `{}` mask the same values", old.name(), name.value);
                cx.diags.error_help(
                    codes::CONFLICTING_KEYS,
                    &name.at,
                    message,
                    "remove one of them".to_owned(),
                );
            } else {
                columns.push(new);
            }
        }
        warn_of_dead_letters(cx, columns.iter().map(MaskTarget::name).collect());
        Some(stored(columns, self.1.clone()))
    }
}

/// It warns even if this is the first step: a record that its source cannot decode is kept whole.
fn warn_of_dead_letters(cx: &mut Context<'_>, names: Vec<String>) {
    if cx.keeps_dead_letters && !names.is_empty() && cx.diags.errors() == 0 {
        let names = list(names.iter().map(|name| format!("`{name}`")));
        let message = format!(
            "dead letters can hold {names} unmasked: a row that fails in its source or before this step is kept as it was"
        );
        let help = "protect the dead letters (`dlq.path`) as you protect the source; or set `dlq: {enabled: false}`, and the \
                        first failing row stops the pipeline";
        cx.diags.warning(codes::UNMASKED_DEAD_LETTERS, cx.at, message, help.to_owned());
    }
}

/// What a name refers to. At each level the longest name that exists counts, so names may have dots.
fn target(cx: &mut Context<'_>, name: &Located<String>, method: &MaskMethod) -> Option<MaskTarget> {
    let schema = cx.rows.schema.clone();
    let mut target = MaskTarget { column: name.value.clone(), path: Vec::new(), method: method.clone() };
    let Some((mut field, mut rest @ Some(_))) = longest(schema.fields(), &name.value) else {
        // Without a schema, only the beginning of the name may be known.
        let untyped =
            name.value.match_indices('.').any(|(dot, _)| cx.rows.untyped.contains(&name.value[..dot]));
        return (!untyped && cx.column(name).is_some()).then_some(target);
    };
    target.column.clone_from(field.name());
    while let Some(wanted) = rest {
        let all = members(field.data_type());
        let Some(found) = longest(all, wanted) else {
            let message = format!(
                "`{}` is {}, which has no member `{wanted}`",
                target.name(),
                type_name(field.data_type())
            );
            let help =
                did_you_mean(wanted, all.iter().map(|member| member.name().as_str())).unwrap_or_else(|| {
                    "name a member of a struct; JSON text needs a `parse` step first".to_owned()
                });
            cx.diags.error_help(codes::UNKNOWN_COLUMN, &name.at, message, help);
            return None;
        };
        (field, rest) = found;
        target.path.push(field.name().clone());
    }
    Some(target)
}

/// The field with the longest name that begins a path, and the rest of the path.
pub(super) fn longest<'a>(fields: &'a [FieldRef], path: &'a str) -> Option<(&'a FieldRef, Option<&'a str>)> {
    let begins = |field: &'a FieldRef| match path.strip_prefix(field.name().as_str())? {
        "" => Some((field, None)),
        rest => Some((field, Some(rest.strip_prefix('.')?))),
    };
    fields.iter().filter_map(begins).max_by_key(|(field, _)| field.name().len())
}

pub(super) fn members(of: &DataType) -> &[FieldRef] {
    match of {
        DataType::Struct(fields) => fields,
        DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            members(item.data_type())
        }
        _ => &[],
    }
}

/// The oldest stored form that can express the step.
fn stored(targets: Vec<MaskTarget>, key: Option<SecretRef>) -> Op {
    if targets.iter().any(|target| !target.path.is_empty()) {
        return Op::extension(KIND.key.name, &Masks { targets, key }, Properties::STATELESS);
    }
    let columns = targets.into_iter().map(|whole| MaskColumn { name: whole.column, method: whole.method });
    Op::Mask { columns: columns.collect(), key }
}

fn secret_ref(cx: &mut Checker<'_>, place: &Node) -> Option<SecretRef> {
    if crate::manifest::accesses::is_named(place) {
        return cx.named_secret(place);
    }
    let secret = match (text(place, "env"), text(place, "file")) {
        (Some(name), None) => SecretPlace::Env(name.value),
        (None, Some(path)) => SecretPlace::File(path.value),
        _ => {
            let help = "`{secret: {env: NAME}}` or `{secret: {file: PATH}}`";
            cx.diags.error_help(
                codes::BAD_SECRET,
                &place.at,
                "a secret needs exactly one of `env` and `file`",
                help.to_owned(),
            );
            return None;
        }
    };
    Some(cx.secret_at(place, secret))
}

impl Operation for Masks {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let (mut fields, mut changed) = (input.fields(), std::collections::BTreeMap::new());
        for mask in &self.targets {
            let kind = changed.entry(&mask.column).or_insert(input.field(&mask.column)?.data_type().clone());
            let masked = match (mask.path.as_slice(), &mask.method) {
                ([], MaskMethod::Redact { .. }) => Some(kind.clone()),
                ([], method) => Some(masked_type(method, kind)),
                (path, method) => with_member(kind, path, &mut |member| masked_type(method, member)),
            };
            let Some(masked) = masked else {
                return type_error(codes::UNKNOWN_COLUMN, format!("there is no member `{}`", mask.name()));
            };
            fields.put(column(&mask.column, masked.clone()));
            *kind = masked;
        }
        fields.finish()
    }

    fn needs(&self, _: &mut BTreeSet<String>, _: &SchemaRef) {
        // A mask cannot fail, so an unused masked column is not read.
    }

    fn describe(&self) -> String {
        list(self.targets.iter().map(|c| format!("{} ({})", c.name(), method(&c.method))))
    }

    fn prune(&self, needed: &BTreeSet<String>) -> Option<Op> {
        let targets = self.targets.iter().filter(|c| needed.contains(&c.column)).cloned().collect();
        Some(stored(targets, self.key.clone()))
    }

    fn is_noop(&self) -> bool {
        self.targets.is_empty()
    }
}

pub(super) fn method(method: &MaskMethod) -> &'static str {
    match method {
        MaskMethod::Redact { .. } => "redact",
        MaskMethod::Hash => "hash",
        MaskMethod::Partial { .. } => "partial",
        MaskMethod::Nullify => "nullify",
        MaskMethod::Tokenize => "tokenize",
    }
}
