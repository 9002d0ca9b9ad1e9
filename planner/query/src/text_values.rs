//! Follows values that a source reads as text through SQL, and finds the uses in which the text would give another result than
//! the database's type. Only the uses that are listed here are accepted.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use conveyor_model::relational::TextOf;
use conveyor_sql::ast::{
    self, AccessExpr, BinaryOperator, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr,
    FunctionArgumentClause, FunctionArguments, SelectItem, SetExpr, Subscript, TrimWhereField, Value,
    WindowType,
};
use conveyor_sql::tree::{bare, name_of};
use conveyor_sql::{parse, walk};

/// A value that is read as text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Text {
    /// Its type in the database.
    pub of: TextOf,
    /// The name of its column there.
    pub column: String,
    /// The source or lookup that reads it.
    pub reader: String,
}

impl Text {
    /// A value that is either this or the other one. `None` is ordinary text.
    pub fn or(self, other: Option<&Self>) -> Self {
        let of = match (self.of, other.map(|other| other.of)) {
            (own, theirs) if Some(own) == theirs => own,
            (TextOf::Padded(_), _) | (_, Some(TextOf::Padded(_))) => TextOf::Padded(None),
            (own @ (TextOf::Label | TextOf::Uuid), None) => own,
            (TextOf::Number, None) => TextOf::Number,
            _ => TextOf::Other,
        };
        Self { of, ..self }
    }

    /// Whether a literal is spelled as the database would spell it.
    fn spells(&self, literal: &str) -> bool {
        match self.of {
            TextOf::Label => true,
            TextOf::Padded(length) => length == Some(literal.chars().count()),
            TextOf::Uuid => {
                literal.split('-').map(str::len).eq([8, 4, 4, 4, 12])
                    && !literal.contains(|letter: char| letter.is_ascii_uppercase())
            }
            _ => false,
        }
    }
}

/// What is done with a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    /// It is tested for equality, or is a key.
    Equality,
    /// It is sorted, or tested for being greater or less.
    Order,
    /// A function, an operator or a cast gets it.
    Argument,
}

/// Checks the uses of one step.
#[derive(Debug, Default)]
pub struct TextUses {
    /// The step's input, by column.
    pub columns: BTreeMap<String, Text>,
    /// Members of any struct, by name.
    pub members: BTreeMap<String, Text>,
    /// The first use that could give another result.
    pub misuse: Option<(Text, Use)>,
    /// The values are ordinary text with a collation, which text that is made from them has too.
    follows_collations: bool,
    /// An expression that has one of these as its value is replaced with a placeholder of its index.
    values: Vec<Text>,
}

/// The functions whose text has the collation of their arguments.
const MAKE_TEXT: [&str; 16] = [
    "btrim",
    "concat",
    "concat_ws",
    "initcap",
    "left",
    "lower",
    "lpad",
    "ltrim",
    "regexp_replace",
    "replace",
    "right",
    "rpad",
    "rtrim",
    "split_part",
    "substr",
    "upper",
];

fn makes_text(node: &Expr) -> bool {
    match node {
        Expr::Function(call) => MAKE_TEXT.contains(&name_of(call).as_str()),
        Expr::Cast { data_type, .. } => matches!(data_type, ast::DataType::Text | ast::DataType::Varchar(_)),
        Expr::BinaryOp { op, .. } => *op == BinaryOperator::StringConcat,
        other => matches!(other, Expr::Trim { .. } | Expr::Substring { .. }),
    }
}

impl TextUses {
    /// For columns with a collation, which are given as [`TextOf::Label`]: only their order differs.
    pub fn of_collations() -> Self {
        Self { follows_collations: true, ..Self::default() }
    }

    /// Checks an expression, and returns its value.
    pub fn expression(&mut self, sql: &str) -> Option<Text> {
        self.select(&format!("SELECT {sql}\n AS value FROM input")).pop().map(|(_, text)| text)
    }

    /// Checks a term of `ORDER BY`.
    pub fn order_term(&mut self, sql: &str) {
        self.expression(&format!("rank() OVER (ORDER BY {sql}\n)"));
    }

    /// Checks a `SELECT`, and returns the results that are not ordinary text, each with its name if it has one.
    pub fn select(&mut self, sql: &str) -> Vec<(Option<String>, Text)> {
        if self.columns.is_empty() && self.members.is_empty() {
            return Vec::new();
        }
        let results = parse::planning(|| {
            let mut query = parse::select(sql)?;
            let items = |query: &ast::Query| match &*query.body {
                SetExpr::Select(select) => select.projection.clone(),
                _ => Vec::new(),
            };
            let written = items(&query);
            walk::change_each(&mut query, |node| self.visit(node));
            let results = written.iter().zip(items(&query)).filter_map(|pair| match pair {
                (_, SelectItem::ExprWithAlias { expr, alias }) => Some((Some(alias.value), self.of(&expr)?)),
                (SelectItem::UnnamedExpr(written), SelectItem::UnnamedExpr(expr)) => {
                    let name =
                        if let Expr::Identifier(name) = written { Some(name.value.clone()) } else { None };
                    Some((name, self.of(&expr)?))
                }
                _ => None,
            });
            Ok(results.collect())
        });
        results.unwrap_or_default()
    }

    /// Checks a key of groups.
    pub fn key(&mut self, text: Option<Text>) {
        self.require(text, Use::Equality, |of| {
            matches!(of, TextOf::Label | TextOf::Uuid | TextOf::Padded(Some(_)))
        });
    }

    /// Checks a pair of a join's keys.
    pub fn pair(&mut self, left: Option<Text>, right: Option<Text>) {
        self.key(either(left, right));
    }

    /// Checks the argument of a cast. Some databases drop the padding there, and others keep it.
    pub fn cast(&mut self, text: Option<Text>) {
        self.require(text, Use::Argument, |of| !matches!(of, TextOf::Padded(_)));
    }

    fn order(&mut self, text: Option<Text>) {
        self.require(text, Use::Order, |of| matches!(of, TextOf::Uuid | TextOf::Padded(Some(_))));
    }

    fn require(&mut self, text: Option<Text>, used: Use, is_right: impl Fn(TextOf) -> bool) {
        if let Some(text) =
            text.filter(|text| !is_right(text.of) && (used == Use::Order || !self.follows_collations))
        {
            self.misuse.get_or_insert((text, used));
        }
    }

    fn of(&self, node: &Expr) -> Option<Text> {
        let Expr::Value(ast::ValueWithSpan { value: Value::Placeholder(index), .. }) = bare(node) else {
            return None;
        };
        self.values.get(index.parse::<usize>().ok()?).cloned()
    }

    /// A value that is any of these.
    fn any_of(&self, all: &[&Expr]) -> Option<Text> {
        let first = all.iter().find_map(|one| self.of(one))?;
        let is_alike = |one: &Expr| match bare(one) {
            Expr::Value(ast::ValueWithSpan { value: Value::Null, .. }) => true,
            other => literal(other).is_some_and(|literal| first.spells(literal)),
        };
        let others = all.iter().filter(|one| !is_alike(one));
        Some(others.fold(first.clone(), |text, one| text.or(self.of(one).as_ref())))
    }

    /// The same for the branches of `CASE` or `coalesce`. The database would convert a literal among them to its own spelling.
    fn chosen(&mut self, all: &[&Expr]) -> Option<Text> {
        let text = self.any_of(all)?;
        let is_converted = |one: &&Expr| match bare(one) {
            Expr::Value(ast::ValueWithSpan { value: Value::Number(..), .. }) => true,
            Expr::Value(ast::ValueWithSpan { value: Value::Null | Value::SingleQuotedString(_), .. })
                if text.of == TextOf::Number =>
            {
                false
            }
            // The text would be cast to the type of a number next to it, which may have fewer digits.
            other if text.of == TextOf::Number => self.of(other).is_none(),
            other => text.of == TextOf::Uuid && literal(other).is_some_and(|literal| !text.spells(literal)),
        };
        if all.iter().any(is_converted) {
            self.misuse.get_or_insert((text.clone(), Use::Argument));
        }
        Some(text)
    }

    fn equal(&mut self, all: &[&Expr]) {
        let text = self.any_of(all);
        if let Some(text) = &text
            && all.iter().filter_map(|one| literal(one)).any(|literal| !text.spells(literal))
        {
            self.misuse.get_or_insert((text.clone(), Use::Equality));
        }
        self.key(text);
    }

    fn ordered(&mut self, all: &[&Expr]) -> Option<Text> {
        self.order(self.any_of(all));
        self.equal(all);
        self.any_of(all)
    }

    /// Inner nodes come first, so the placeholders in a node are its own operands.
    fn visit(&mut self, node: &mut Expr) {
        let mut operands = Vec::new();
        _ = walk::find(node, |inner| {
            operands.extend(self.of(inner));
            ControlFlow::<()>::Continue(())
        });
        let value = match self.named(node) {
            Some(text) => Some(text),
            None if operands.is_empty() => return,
            None if self.follows_collations && makes_text(node) => operands.into_iter().next(),
            None => self.operation(node, operands),
        };
        let index = value.as_ref().map_or(String::new(), |_| self.values.len().to_string());
        self.values.extend(value);
        *node = Expr::value(Value::Placeholder(index));
    }

    /// The column or the member that a node names.
    fn named(&self, node: &Expr) -> Option<Text> {
        match node {
            Expr::Identifier(name) => self.columns.get(&name.value).cloned(),
            Expr::CompoundIdentifier(path) => path
                .iter()
                .find_map(|name| self.members.get(&name.value).or(self.columns.get(&name.value)))
                .cloned(),
            Expr::CompoundFieldAccess { access_chain, .. } => {
                access_chain.iter().find_map(|access| match access {
                    AccessExpr::Dot(Expr::Identifier(name)) => self.members.get(&name.value).cloned(),
                    AccessExpr::Dot(name) | AccessExpr::Subscript(Subscript::Index { index: name }) => {
                        self.members.get(literal(name)?).cloned()
                    }
                    AccessExpr::Subscript(_) => None,
                })
            }
            Expr::Function(call) if name_of(call) == "get_field" => {
                self.members.get(literal(arguments(call).last()?)?).cloned()
            }
            _ => None,
        }
    }

    fn operation(&mut self, node: &Expr, operands: Vec<Text>) -> Option<Text> {
        use BinaryOperator::{Arrow, Eq, Gt, GtEq, LongArrow, Lt, LtEq, NotEq};
        match node {
            Expr::Nested(inner) | Expr::BinaryOp { left: inner, op: Arrow, .. } => return self.of(inner),
            Expr::IsNull(_) | Expr::IsNotNull(_) | Expr::BinaryOp { op: LongArrow, .. } => {}
            Expr::Trim { trim_where, trim_what, trim_characters, .. }
                if *trim_where != Some(TrimWhereField::Leading)
                    && trim_what
                        .as_deref()
                        .into_iter()
                        .chain(trim_characters.iter().flatten())
                        .all(has_space) => {}
            Expr::Cast { expr, .. } => self.cast(self.of(expr)),
            Expr::BinaryOp { left, op: Eq | NotEq, right }
            | Expr::IsDistinctFrom(left, right)
            | Expr::IsNotDistinctFrom(left, right) => self.equal(&[left, right]),
            Expr::InList { expr, list, .. } => self.equal(&Vec::from_iter(list.iter().chain([&**expr]))),
            Expr::BinaryOp { left, op: Lt | LtEq | Gt | GtEq, right } => drop(self.ordered(&[left, right])),
            Expr::Between { expr, low, high, .. } => drop(self.ordered(&[expr, low, high])),
            Expr::Case { operand, conditions, else_result, .. } => {
                let tested = conditions.iter().map(|when| &when.condition);
                self.equal(&Vec::from_iter(tested.chain(operand.as_deref())));
                let results = conditions.iter().map(|when| &when.result);
                return self.chosen(&Vec::from_iter(results.chain(else_result.as_deref())));
            }
            Expr::Function(call) => return self.call(call),
            Expr::Array(_)
            | Expr::Tuple(_)
            | Expr::Struct { .. }
            | Expr::Dictionary(_)
            | Expr::CompoundFieldAccess { .. } => return enclosed(operands),
            _ => self.arguments(operands),
        }
        None
    }

    fn arguments(&mut self, all: Vec<Text>) {
        for text in all {
            self.require(Some(text), Use::Argument, |of| matches!(of, TextOf::Label | TextOf::Uuid));
        }
    }

    fn call(&mut self, call: &ast::Function) -> Option<Text> {
        let (mut values, mut terms) = (arguments(call), Vec::from_iter(&call.within_group));
        if let Some(WindowType::WindowSpec(window)) = &call.over {
            window.partition_by.iter().for_each(|key| self.key(self.of(key)));
            terms.extend(&window.order_by);
        }
        if let FunctionArguments::List(list) = &call.args {
            if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
                values.iter().for_each(|value| self.key(self.of(value)));
            }
            terms.extend(list.clauses.iter().flat_map(|clause| {
                if let FunctionArgumentClause::OrderBy(own) = clause { &own[..] } else { &[] }
            }));
        }
        terms.iter().for_each(|term| self.order(self.of(&term.expr)));
        let texts = Vec::from_iter(values.iter().filter_map(|value| self.of(value)));
        match name_of(call).as_str() {
            "count" | "cardinality" | "array_length" => None,
            "rtrim" | "btrim" | "trim" if values.iter().skip(1).all(|characters| has_space(characters)) => {
                None
            }
            name if name.starts_with("json_") => None,
            "coalesce" | "ifnull" | "nvl" | "if" | "first" | "last" | "first_value" | "last_value"
            | "any_value" => self.chosen(&values),
            "lag" | "lead" | "nth_value" => {
                // The offset.
                values.drain(values.len().min(1)..values.len().min(2));
                self.chosen(&values)
            }
            "nullif" => {
                self.equal(&values);
                self.of(values.first()?)
            }
            "least" | "greatest" => self.ordered(&values),
            "min" | "max" | "mode" | "median" | "quantile" | "quantile_disc" | "percentile_disc" => {
                let value = call.within_group.first().map(|term| &term.expr).or(values.first().copied())?;
                self.ordered(&[value])
            }
            "arg_min" | "arg_max" | "min_by" | "max_by" => {
                self.ordered(values.get(1..)?);
                self.of(values[0])
            }
            // These have the same text in the database's JSON.
            "array_agg" | "named_struct"
                if texts.iter().all(|text| matches!(text.of, TextOf::Label | TextOf::Uuid)) =>
            {
                texts.into_iter().max_by_key(|text| text.of == TextOf::Label)
            }
            "array_agg" | "list" | "make_array" | "list_value" | "struct" | "named_struct" | "unnest"
            | "get_field" | "array_element" => enclosed(texts),
            _ => {
                self.arguments(texts);
                None
            }
        }
    }
}

/// A value that is either of two, of which `None` is ordinary text.
pub fn either(one: Option<Text>, other: Option<Text>) -> Option<Text> {
    match one {
        Some(one) => Some(one.or(other.as_ref())),
        None => Some(other?.or(None)),
    }
}

/// A list or a struct of these values, or a part of one.
fn enclosed(all: Vec<Text>) -> Option<Text> {
    let unknown = Text { of: TextOf::Other, ..all.first()?.clone() };
    Some(all.iter().fold(unknown, |text, one| text.or(Some(one))))
}

/// The arguments that are expressions, with or without a name.
fn arguments(call: &ast::Function) -> Vec<&Expr> {
    let FunctionArguments::List(list) = &call.args else { return Vec::new() };
    let all = list.args.iter().map(|argument| match argument {
        FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. } | FunctionArg::Unnamed(arg) => {
            arg
        }
    });
    all.filter_map(|one| if let FunctionArgExpr::Expr(tree) = one { Some(tree) } else { None }).collect()
}

fn has_space(characters: &Expr) -> bool {
    literal(characters).is_some_and(|text| text.contains(' '))
}

fn literal(node: &Expr) -> Option<&str> {
    match bare(node) {
        Expr::Value(ast::ValueWithSpan { value: Value::SingleQuotedString(text), .. }) => Some(text),
        _ => None,
    }
}
