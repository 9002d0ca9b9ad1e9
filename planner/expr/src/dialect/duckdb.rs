//! The rules in which DuckDB differs from DataFusion, and mostly from PostgreSQL too.

use arrow_schema::DataType;
use conveyor_model::facts::SqlDialect;
use conveyor_sql::ast::{
    self, AccessExpr, BinaryOperator as Operator, CastKind, ExactNumberInfo, Expr, Ident, Subscript,
};
use conveyor_sql::powers;
use conveyor_sql::tree::{any, arguments, bare, integer, name_of, operands, quoted, string, template, wrap};

use super::standard::{decimal_type, mixed_operands};
use super::zone::TimeType;
use super::{Result, Translator, sql_name};
use crate::interval::clock_in_words;
use crate::kernels::is_canonical;
use crate::spaces::SPACES;
use crate::synonyms;

impl Translator<'_> {
    /// The rules that need no types. They apply to a node before its operands.
    pub(super) fn resolve_as_duckdb(&self, node: &mut Expr) -> Result<()> {
        match node {
            Expr::Identifier(name) => self.ignore_case(name),
            Expr::CompoundIdentifier(path) => self.ignore_case(&mut path[0]),
            // A member must not be taken for a column.
            Expr::CompoundFieldAccess { access_chain, .. } => {
                for access in
                    access_chain.iter_mut().skip_while(|access| matches!(access, AccessExpr::Dot(_)))
                {
                    if let AccessExpr::Dot(Expr::Identifier(name)) = access {
                        *access = AccessExpr::Subscript(Subscript::Index { index: quoted(&name.value) });
                    }
                }
            }
            power if let Some(same) = powers::regrouped(power)? => *power = Expr::Nested(same.into()),
            Expr::BinaryOp { op, .. } if is_bitwise(op) => group_from_left(node),
            Expr::Interval(of)
                if let Some(text) =
                    string(&of.value).filter(|text| text.contains(':') && of.leading_field.is_none()) =>
            {
                *of.value = quoted(&clock_in_words(text))
            }
            other => {
                if let Some(same) = synonyms::computed_interval(other)? {
                    *other = same;
                }
            }
        }
        Ok(())
    }

    fn ignore_case(&self, name: &mut Ident) {
        let mut alike =
            self.schema.fields().iter().filter(|field| field.name().eq_ignore_ascii_case(&name.value));
        if let (Some(only), None) = (alike.next(), alike.next()) {
            name.value.clone_from(only.name());
        }
    }

    pub(super) fn as_duckdb(&self, node: &mut Expr) -> Result<()> {
        let is_narrow = |node: &Expr| match node {
            Expr::Cast { data_type, .. } => {
                ["FLOAT", "REAL"].iter().any(|name| data_type.to_string().starts_with(name))
            }
            Expr::Identifier(_) => self.type_of(node) == Ok(DataType::Float32),
            _ => false,
        };
        if any(node, is_narrow) {
            self.narrow_operands(node)?;
        }
        match node {
            Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), .. })
                if digits.len() <= 38
                    && digits.parse::<u128>().is_ok_and(|value| value > u64::MAX.into()) =>
            {
                wrap(node, "CAST($1 AS DECIMAL(38, 0))")
            }
            Expr::TypedString(ast::TypedString { data_type, value, .. })
                if TimeType::of(data_type).is_some()
                    && !value.clone().into_string().is_some_and(|text| is_canonical(&text)) =>
            {
                *node = template(&format!("CAST($1 AS {data_type})"), &[&Expr::Value(value.clone())])?;
                self.cast(node)
            }
            Expr::Cast { .. } => self.cast(node),
            Expr::Trim { trim_where, trim_what: what @ None, trim_characters: characters @ None, .. }
                if self.dialect.sql() == SqlDialect::DuckDb =>
            {
                match trim_where {
                    Some(_) => *what = Some(Box::new(quoted(SPACES))),
                    None => *characters = Some(vec![quoted(SPACES)]),
                }
                Ok(())
            }
            Expr::BinaryOp { left, op: Operator::StringConcat, right } => {
                [left, right].into_iter().try_for_each(|side| self.print(side))
            }
            Expr::Substring { expr, substring_from: Some(start), .. } if integer(start) < Some(0) => {
                // The text is repeated. Typing it fails before nested calls can multiply it beyond the limits of an expression.
                self.type_of(expr).and(self.type_of(start))?;
                template("CASE WHEN $2 < 0 THEN length($1) + $2 + 1 ELSE $2 END", &[expr, start])
                    .map(|from_end| **start = from_end)
            }
            Expr::SimilarTo { .. } | Expr::Like { .. } | Expr::ILike { .. } => duckdb_pattern(node),
            Expr::CompoundFieldAccess { root, access_chain }
                if let [AccessExpr::Subscript(part)] = &access_chain[..]
                    && let Some(form) = part_of_text(part)
                    && self.type_of(root)?.is_string() =>
            {
                template(&form, &[root]).map(|part| *node = part)
            }
            Expr::CompoundFieldAccess { access_chain, .. } => {
                for access in access_chain {
                    if let AccessExpr::Subscript(Subscript::Slice {
                        lower_bound,
                        upper_bound,
                        stride: None,
                    }) = access
                    {
                        lower_bound.get_or_insert(template("1", &[])?);
                        upper_bound.get_or_insert(template("-1", &[])?);
                    }
                }
                Ok(())
            }
            // The file source reads nested JSON as structs.
            Expr::BinaryOp { left, op: Operator::Arrow | Operator::LongArrow, .. }
                if self.type_of(left)?.is_nested() =>
            {
                wrap(left, "to_json($1)")
            }
            _ => self.call(node),
        }
    }

    fn call(&self, node: &mut Expr) -> Result<()> {
        let Expr::Function(call) = &*node else { return Ok(()) };
        match (name_of(call).replace("array_", "list_").as_str(), &arguments(call).unwrap_or_default()[..]) {
            (name @ ("ltrim" | "rtrim"), [text]) if self.dialect.sql() == SqlDialect::DuckDb => {
                *node = template(&format!("{name}($1, $2)"), &[text, &quoted(SPACES)])?
            }
            ("typeof", [value]) => *node = quoted(&sql_name(&self.type_of(value)?)),
            ("sha256", _) => wrap(node, "encode($1, 'hex')")?,
            // That is how the other dialect gets the digits, so it must not encode them again.
            ("encode", [digits, format])
                if let Expr::Function(inner) = bare(digits)
                    && name_of(inner) == "encode"
                    && let Some([hash @ Expr::Function(of), _]) = arguments(inner).as_deref()
                    && name_of(of) == "sha256" =>
            {
                *node = template("encode($1, $2)", &[hash, format])?
            }
            ("list_distinct", _) => wrap(node, "array_compact($1)")?,
            ("list_has_any" | "list_has_all", [_, _]) => wrap(operands(node).remove(1), "array_compact($1)")?,
            ("list_sort", all @ [_]) => *node = template("array_sort($1, 'ASC', 'NULLS LAST')", all)?,
            ("list_sort", all @ [_, _]) => *node = template("array_sort($1, $2, 'NULLS LAST')", all)?,
            ("string_to_array", all @ [_, empty]) if string(empty) == Some("") => {
                *node = template("string_to_array($1, NULL)", all)?
            }
            // Empty text has one empty part.
            ("string_to_array", all @ [_, separator]) if string(separator).is_some() => {
                *node = template("array_pop_front(string_to_array($2 || $1, $2))", all)?
            }
            ("contains", all @ [list, _]) if self.type_of(list)?.is_nested() => {
                *node = template("array_has($1, $2)", all)?
            }
            ("strptime" | "try_strptime", [text, formats @ ..]) => {
                let has_offset = formats.iter().any(|format| {
                    string(format).is_some_and(|format| format.replace("%%", "").contains("%z"))
                });
                // The source has parsed the text already, and its spelling is gone.
                if matches!(self.type_of(text)?, DataType::Date32 | DataType::Timestamp(..)) {
                    *node = template("arrow_cast($1, 'Timestamp(Microsecond, None)')", &[text])?;
                }
                // Text with an offset is an instant, which the function gives as a local time in UTC.
                if has_offset {
                    wrap(node, r#"arrow_cast($1, 'Timestamp(Microsecond, Some("UTC"))')"#)?;
                }
            }
            ("concat" | "concat_ws" | "string_agg" | "format_value", _) => {
                operands(node).into_iter().try_for_each(|part| self.print(part))?
            }
            _ => {}
        }
        Ok(())
    }

    /// The type that a cast gives.
    pub(super) fn target(&self, to: &ast::DataType) -> Result<DataType> {
        self.type_of(&template(&format!("CAST(NULL AS {to})"), &[])?)
    }

    fn cast(&self, node: &mut Expr) -> Result<()> {
        let Expr::Cast { expr, kind, data_type, .. } = node else { return Ok(()) };
        if let ast::DataType::Numeric(digits) | ast::DataType::Decimal(digits) = data_type {
            if *digits == ExactNumberInfo::None {
                *digits = ExactNumberInfo::PrecisionAndScale(18, 3);
            }
            return Ok(());
        }
        let (to, is_try) = (self.target(data_type)?, *kind == CastKind::TryCast);
        if to.is_floating() || to.is_string() {
            return if to.is_string() { self.print(expr) } else { Ok(()) };
        }
        let form = match (self.type_of(expr)?, TimeType::of(data_type)) {
            (of, _) if to.is_integer() && (of.is_decimal() || decimal_type(expr).is_some()) => "round($1)",
            (of, _) if to.is_integer() && of.is_floating() => "round_ties_even($1)",
            (of, _) if !of.is_string() || string(expr).is_some_and(is_canonical) => return Ok(()),
            _ if to.is_integer() && is_try => "round(TRY_CAST(nullif(trim($1), '') AS DECIMAL(38, 12)))",
            (_, Some(TimeType::Instant)) => "iso_time($1, 'UTC')",
            (_, Some(_)) => "iso_time($1)",
            _ if matches!(to, DataType::List(_)) && is_try => "text_to_list($1, 1)",
            _ if matches!(to, DataType::List(_)) => "text_to_list($1)",
            _ => return Ok(()),
        };
        wrap(expr, form)
    }

    /// Turns a timestamp into text with a space and without trailing zeros, and an interval into words.
    fn print(&self, value: &mut Expr) -> Result<()> {
        if matches!(bare(value), Expr::Value(_) | Expr::BinaryOp { op: Operator::StringConcat, .. }) {
            return Ok(());
        }
        match self.type_of(value)? {
            DataType::Timestamp(_, Some(_)) if let Some(local) = self.dialect.zone.local("$1") => wrap(
                value,
                &format!(
                    r"regexp_replace(to_char({local}, '%Y-%m-%d %H:%M:%S%.9f%:z'), '[.]?0*([+-][0-9]+)(?::00|(:[0-9]+))$', '\1\2')"
                ),
            ),
            DataType::Timestamp(_, zone) => wrap(
                value,
                &format!(
                    "regexp_replace(to_char($1, '%Y-%m-%d %H:%M:%S%.9f'), '[.]?0*$', '{}')",
                    zone.map_or("", |_| "+00")
                ),
            ),
            DataType::Interval(_) | DataType::Duration(_) => wrap(value, "interval_text($1)"),
            _ => Ok(()),
        }
    }

    /// DuckDB mixes a 32-bit float with decimals as 32-bit floats.
    fn narrow_operands(&self, node: &mut Expr) -> Result<()> {
        let all = match node {
            Expr::BinaryOp { op: Operator::StringConcat | Operator::And | Operator::Or, .. } => return Ok(()),
            Expr::BinaryOp { left, right, .. } => vec![&mut **left, right],
            Expr::Between { expr, low, high, .. } => vec![&mut **expr, low, high],
            other => mixed_operands(other),
        };
        let type_of = |one: &Expr| {
            decimal_type(one).map_or_else(|| self.type_of(one).ok(), |_| Some(DataType::Decimal128(38, 0)))
        };
        let types = Vec::from_iter(all.iter().map(|one| type_of(one).unwrap_or(DataType::Null)));
        let is_narrow = types.contains(&DataType::Float32) && !types.contains(&DataType::Float64);
        all.into_iter()
            .zip(types)
            .filter(|(_, of)| is_narrow && of.is_decimal())
            .try_for_each(|(one, _)| wrap(one, "CAST($1 AS REAL)"))
    }
}

fn is_bitwise(op: &Operator) -> bool {
    use Operator::{BitwiseAnd, BitwiseOr, PGBitwiseShiftLeft, PGBitwiseShiftRight};
    matches!(op, BitwiseAnd | BitwiseOr | PGBitwiseShiftLeft | PGBitwiseShiftRight)
}

/// Makes `a | b & c` mean `(a | b) & c`. Stored plans give these operators different precedences, so the parser must too.
fn group_from_left(node: &mut Expr) {
    while let Expr::BinaryOp { left, op, right } = &*node
        && let Expr::BinaryOp { left: middle, op: later, right: last } = &**right
        && is_bitwise(later)
    {
        let first = Expr::BinaryOp { left: left.clone(), op: op.clone(), right: middle.clone() };
        *node = Expr::BinaryOp {
            left: Box::new(Expr::Nested(first.into())),
            op: later.clone(),
            right: last.clone(),
        };
    }
    // In the printed text, a looser operator on the left needs parentheses.
    if let Expr::BinaryOp { left, .. } = node
        && matches!(&**left, Expr::BinaryOp { op, right, .. } if is_bitwise(op) && matches!(&**right, Expr::BinaryOp { op, .. } if is_bitwise(op)))
    {
        **left = Expr::Nested(left.clone());
    }
}

/// In DuckDB, `SIMILAR TO` takes a regular expression, and `LIKE` has no escape character by default.
fn duckdb_pattern(node: &mut Expr) -> Result<()> {
    match node {
        Expr::SimilarTo { negated, expr, pattern, .. } => {
            let not = if *negated { "NOT " } else { "" };
            *node = template(&format!("({not}regexp_like($1, '^(?:' || $2 || ')$'))"), &[expr, pattern])?;
        }
        Expr::Like { pattern, escape_char: None, .. } | Expr::ILike { pattern, escape_char: None, .. }
            if !matches!(**pattern, Expr::Value(_)) || pattern.to_string().contains('\\') =>
        {
            wrap(pattern, "replace($1, chr(92), repeat(chr(92), 2))")?
        }
        _ => {}
    }
    Ok(())
}

/// The form of `text[2]`, `text[2:4]` or `text[-3:]`, with constant bounds.
fn part_of_text(part: &Subscript) -> Option<String> {
    let bound = |given: &Option<Expr>, default| given.as_ref().map_or(Some(default), integer);
    let (first, last) = match part {
        Subscript::Index { index } => (integer(index)?, integer(index)?),
        Subscript::Slice { lower_bound, upper_bound, stride: None } => {
            (bound(lower_bound, 1)?, bound(upper_bound, -1)?)
        }
        Subscript::Slice { .. } => return None,
    };
    let tail = if first < 0 { format!("right($1, {})", -first) } else { format!("substr($1, {first})") };
    match last {
        -1 => Some(tail),
        ..-1 => Some(format!("left({tail}, {})", last + 1)),
        _ => (first >= 0).then(|| format!("substr(left($1, {last}), {first})")),
    }
}
