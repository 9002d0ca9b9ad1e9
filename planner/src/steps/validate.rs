//! `validate`: checks rows against rules.

use conveyor_model::step::{OnFail, Rule};

use super::prelude::*;

pub(super) const KIND: StepKind =
    StepKind::fixed::<Written>(key("validate", Shape::Object(&VALIDATE), "Checks rules."));

static RULE: Table = Table {
    connector: None,
    fields: &[
        key("name", Shape::Text, "Name of the rule; the condition by default."),
        required("rule", Shape::Sql, "SQL condition; false violates the rule, null does not."),
    ],
};

static VALIDATE: Table = Table {
    connector: None,
    fields: &[
        required(
            "rules",
            Shape::Either(Forms {
                scalar: None,
                list: Some(&Shape::List(&Shape::Either(Forms {
                    scalar: Some(&Shape::Sql),
                    list: None,
                    map: Some(&Shape::Object(&RULE)),
                }))),
                map: Some(&Shape::Map(&Shape::Sql)),
            }),
            "Rules by name, or a list of conditions.",
        ),
        key(
            "onFail",
            Shape::OneOf(&["dlq", "drop", "fail"]),
            "What happens to a row that violates a rule; `dlq` by default.",
        ),
    ],
};

/// Rules as `(name, condition)`.
#[derive(Debug)]
struct Written(Vec<(String, Located<String>)>, OnFail);

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let rules = node.get("rules")?;
        let mut all: Vec<(String, Located<String>)> =
            pairs(rules).into_iter().map(|(k, v)| (k.value, v)).collect();
        for item in rules.items() {
            let rule = if item.entries().is_empty() { located(item) } else { text(item, "rule") };
            let Some(rule) = rule else { continue };
            let name = text(item, "name").map_or_else(|| rule.value.clone(), |t| t.value);
            all.push((name, rule));
        }
        let on_fail = match word(node, "onFail") {
            "drop" => OnFail::Drop,
            "fail" => OnFail::Fail,
            _ => OnFail::Dlq,
        };
        Some(Self(all, on_fail))
    }

    fn identity(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name.as_str()).collect()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        let rules = self
            .0
            .iter()
            .filter_map(|(name, sql)| Some(Rule { name: name.clone(), expr: cx.condition(sql)? }));
        Some(Op::Validate { rules: rules.collect(), on_fail: self.1 })
    }
}

pub(super) struct Validate<'a>(pub(super) &'a [Rule], pub(super) OnFail);

impl Operation for Validate<'_> {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        Ok(input.schema.clone())
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        columns.extend(self.0.iter().flat_map(|rule| columns_of(&rule.expr, input)));
    }

    fn describe(&self) -> String {
        format!("{}, else {}", list(self.0.iter().map(|rule| short(&rule.expr))), lowercase(&self.1))
    }
}
