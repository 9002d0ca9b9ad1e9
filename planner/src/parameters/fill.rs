//! Replaces the references in a pipeline's spec. The tables of the manifest and of the connectors say what each text is.

use std::collections::BTreeSet;

use conveyor_model::connector::{self, Descriptor, FieldKind, Registry};
use conveyor_model::instance::TUNING;

use super::quote::{Syntax, Use};
use super::{Params, unknown};
use crate::codes;
use crate::diagnostic::{At, Diagnostics};
use crate::manifest::check::{descriptor, specs};
use crate::manifest::shape::Shape;
use crate::manifest::tables::PIPELINE;
use crate::yaml::{self, Entry, Node, Value};

/// The start of a reference.
pub(super) const OPEN: &str = "${params.";
/// The keys below which a parameter decides which rows are written.
const SELECTING: [&str; 7] = ["source", "sources", "filter", "sql", "split", "when", "where"];

/// Where parameters were found.
#[derive(Default)]
pub(super) struct Uses {
    pub(super) affect_rows: BTreeSet<String>,
    pub(super) selects_rows: bool,
}

pub(super) fn fill(spec: &mut Node, params: &Params, registry: &Registry, diags: &mut Diagnostics) -> Uses {
    let mut filler = Filler {
        params,
        registry,
        diags,
        keys: Vec::new(),
        connector: None,
        uses: Uses::default(),
        bytes: 0,
    };
    filler.node(spec, Shape::Object(&PIPELINE));
    filler.uses
}

struct Filler<'a> {
    params: &'a Params,
    registry: &'a Registry,
    diags: &'a mut Diagnostics,
    /// The settings that contain the current node.
    keys: Vec<String>,
    /// The connector that contains the current node, and where the keys of its settings start in `keys`.
    connector: Option<(Descriptor, usize)>,
    uses: Uses,
    /// Of all values that were filled in.
    bytes: usize,
}

impl Filler<'_> {
    fn node(&mut self, node: &mut Node, shape: Shape) {
        match (&mut node.value, shape) {
            (value, Shape::Either(forms)) => {
                let form = match value {
                    Value::List(_) => forms.list,
                    Value::Map(_) => forms.map,
                    _ => forms.scalar,
                };
                self.node(node, *form.unwrap_or(&Shape::Text));
            }
            (Value::List(items), _) => items.iter_mut().for_each(|item| self.node(item, element(shape))),
            (Value::Map(entries), _) => entries.iter_mut().for_each(|entry| self.entry(entry, shape)),
            // A script's SQL has its values, and finds its sources by their paths as written.
            (Value::Text(_), _)
                if node.at.path.script().is_some() && !self.is_below(&["sources", "sinks"]) => {}
            (Value::Text(text), _) if text.contains("${") => {
                let syntax = self.syntax(shape);
                let text = self.text(text, syntax, &node.at);
                let scalar = (syntax == Syntax::Scalar).then(|| yaml::plain(&text));
                node.value =
                    scalar.filter(|value| !matches!(value, Value::Null)).unwrap_or(Value::Text(text));
            }
            _ => {}
        }
    }

    fn entry(&mut self, Entry { key, at, node }: &mut Entry, parent: Shape) {
        if key.replace("$${", "").contains(OPEN) {
            let help = "write the key out; parameters stand in values".to_owned();
            self.diags.error_help(codes::MISPLACED_PARAM, at, "a key cannot contain a parameter", help);
        }
        *key = key.replace("$${", "${");
        let shape = match parent {
            Shape::Object(table) => {
                table.fields.iter().find(|f| f.name == *key).map(|f| f.shape).or_else(|| {
                    let role = table.connector?;
                    let spec = specs(self.registry, role).into_iter().find(|spec| spec.name == *key)?;
                    self.connector = Some((descriptor(self.registry, role, spec), self.keys.len() + 1));
                    Some(Shape::Setting(FieldKind::Object(spec.fields)))
                })
            }
            Shape::Setting(FieldKind::Object(fields)) => {
                let is_map = matches!(node.value, Value::Map(_));
                let forms = fields.iter().filter(|field| field.name == *key);
                forms
                    .min_by_key(|field| field.kind.is_mapping() != is_map)
                    .map(|field| Shape::Setting(field.kind))
            }
            _ => return self.node(node, element(parent)),
        };
        self.keys.push(key.clone());
        self.node(node, shape.unwrap_or(Shape::Text));
        self.keys.pop();
        self.connector.take_if(|(_, start)| *start > self.keys.len());
    }

    fn is_below(&self, any: &[&str]) -> bool {
        self.keys.iter().any(|key| any.contains(&key.as_str()))
    }

    fn syntax(&self, shape: Shape) -> Syntax {
        use FieldKind::{Bool, Integer, Number, Path};
        if let Some(declared) = self.declared_syntax() {
            return declared;
        }
        match (shape, self.keys.last().map_or("", String::as_str)) {
            (Shape::Sql, _) | (Shape::Text, "orderBy") => Syntax::Sql,
            (
                Shape::Bool
                | Shape::Integer { .. }
                | Shape::Number { .. }
                | Shape::Setting(Bool | Integer { .. } | Number),
                _,
            ) => Syntax::Scalar,
            (Shape::Setting(Path), _) | (Shape::Text, "path") => Syntax::Path,
            (Shape::Text, "pattern") => Syntax::Regex,
            _ => Syntax::Text,
        }
    }

    /// What the connector says about the text of the current setting.
    fn declared_syntax(&self) -> Option<Syntax> {
        let (descriptor, start) = self.connector.as_ref()?;
        match descriptor.syntax_at(&self.keys[*start..])? {
            connector::Syntax::Glob if !self.is_below(&["sink", "sinks"]) => Some(Syntax::Glob),
            connector::Syntax::Query => Some(Syntax::Query),
            connector::Syntax::ClickHouseQuery => Some(Syntax::ClickHouse),
            connector::Syntax::Body => Some(Syntax::Body),
            connector::Syntax::Target => Some(Syntax::Target),
            connector::Syntax::Url => Some(Syntax::Url),
            connector::Syntax::Regex => Some(Syntax::Regex),
            _ => None,
        }
    }

    /// One pass, so that values are not expanded again.
    fn text(&mut self, text: &str, syntax: Syntax, at: &At) -> String {
        let (mut out, mut rest) = (String::new(), text);
        while let Some((before, inner)) = rest.split_once("${") {
            out += before;
            rest = inner;
            if before.ends_with('$') || !inner.trim_start_matches([' ', '{']).starts_with("params.") {
                out += if before.ends_with('$') { "{" } else { "${" };
                continue;
            }
            let at = self.diags.files().within(at, text, text.len() - inner.len());
            let Some((name, after)) = inner.strip_prefix("params.").and_then(|name| name.split_once('}'))
            else {
                let help = "write `${params.NAME}`, or `$${` for a literal `${`".to_owned();
                self.diags.error_help(codes::MISPLACED_PARAM, &at, "this reference is malformed", help);
                break;
            };
            rest = after;
            let Some(param) = self.params.get(name) else {
                unknown(name, &at, self.params.keys(), self.diags);
                continue;
            };
            if !self.is_below(&TUNING) {
                self.uses.affect_rows.insert(name.to_owned());
                self.uses.selects_rows |= self.is_below(&SELECTING);
            }
            // A missing value is already reported, but its position can still be checked.
            let value = param.value.as_deref().unwrap_or(param.of.example());
            match (Use { name, of: param.of, value, before: &out, after }).quote(syntax) {
                Ok(quoted) => out += &quoted,
                Err((why, help)) => {
                    self.diags.error_help(
                        codes::MISPLACED_PARAM,
                        &at,
                        format!("the parameter `{name}` {why}"),
                        help,
                    );
                }
            }
            self.bytes += value.len();
            if self.bytes > yaml::MAX_BYTES {
                self.diags.error(
                    codes::BAD_PARAM,
                    &at,
                    format!("with the parameter `{name}`, the manifest exceeds 1 MiB"),
                );
                return String::new();
            }
        }
        out + rest
    }
}

/// The shape of a list's items or a mapping's values.
fn element(shape: Shape) -> Shape {
    match shape {
        Shape::List(item) | Shape::Map(item) => *item,
        Shape::Setting(FieldKind::List(item) | FieldKind::Map(item)) => Shape::Setting(*item),
        _ => Shape::Text,
    }
}
