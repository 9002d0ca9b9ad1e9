//! A pipeline's time zone, which acts as that of a session in DuckDB and PostgreSQL. Each conversion between an instant and a local time gets an `AT TIME ZONE`.

use arrow::array::timezone::Tz;
use arrow_schema::DataType;
use conveyor_sql::ast::{self, BinaryOperator as Operator, Expr, TimezoneInfo};
use conveyor_sql::codes;
use conveyor_sql::tree::{arguments, name_of, operands, template, wrap};

use super::standard::mixed_operands;
use super::{Result, Translator};
use crate::ExprError;
use crate::local_time::{instant, local, shifted};
use crate::synonyms::unit;

/// A time zone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Zone {
    /// It needs no conversions.
    #[default]
    Utc,
    /// A name of the IANA database, or an offset.
    Named(String),
    /// An expression that needs the zone is refused, with this message.
    Unclear(String),
}

impl Zone {
    /// The zone of this name.
    pub fn named(name: &str) -> Self {
        match name.trim_start_matches("Etc/") {
            "UTC" | "GMT" | "utc" => Self::Utc,
            _ if name.parse::<Tz>().is_ok() => Self::Named(name.to_owned()),
            _ => Self::Unclear(format!("there is no time zone `{name:.60}`")),
        }
    }

    /// Fails if it is unclear.
    pub fn check(&self) -> Result<()> {
        let Self::Unclear(why) = self else { return Ok(()) };
        Err(ExprError::new(codes::INVALID_CONSTANT, why)
            .help("give a name of the IANA database, as in `timeZone: America/New_York`"))
    }

    /// An unclear zone is converted too, to find out whether an expression needs it.
    fn name(&self) -> Option<&str> {
        match self {
            Self::Utc => None,
            Self::Named(name) => Some(name),
            Self::Unclear(_) => Some("UTC"),
        }
    }

    /// The SQL for the local time of an instant.
    pub(super) fn local(&self, instant: &str) -> Option<String> {
        Some(local(instant, self.name()?))
    }

    /// The SQL for the instant of a date or a local time.
    pub(super) fn instant(&self, local: &str) -> String {
        instant(local, self.name().unwrap_or("UTC"))
    }
}

/// A type of SQL that has a date.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum TimeType {
    Date,
    Local,
    Instant,
}

impl TimeType {
    pub(super) fn of(written: &ast::DataType) -> Option<Self> {
        match written {
            ast::DataType::Date => Some(Self::Date),
            ast::DataType::Timestamp(_, TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) => Some(Self::Instant),
            ast::DataType::Timestamp(..) | ast::DataType::Datetime(_) => Some(Self::Local),
            _ => None,
        }
    }

    pub(super) fn stored_as(of: &DataType) -> Option<Self> {
        match of {
            DataType::Date32 => Some(Self::Date),
            DataType::Timestamp(_, None) => Some(Self::Local),
            DataType::Timestamp(..) => Some(Self::Instant),
            _ => None,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Date => "DATE",
            Self::Local => "TIMESTAMP",
            Self::Instant => "TIMESTAMPTZ",
        }
    }
}

impl Translator<'_> {
    /// Keeps a `TIMESTAMP`, or a date plus a time of day, without a zone. In a stored plan, it would be in UTC.
    pub(super) fn keep_local(&self, node: &mut Expr) -> Result<()> {
        let is_local = match &*node {
            Expr::Cast { data_type, .. } | Expr::TypedString(ast::TypedString { data_type, .. }) => {
                TimeType::of(data_type) == Some(TimeType::Local)
            }
            Expr::BinaryOp { left, op: Operator::Plus, right } if !matches!(**right, Expr::Value(_)) => {
                match self.type_of(right) {
                    Ok(DataType::Time32(_) | DataType::Time64(_)) => {
                        self.type_of(left) == Ok(DataType::Date32)
                    }
                    Ok(DataType::Date32) => {
                        matches!(self.type_of(left), Ok(DataType::Time32(_) | DataType::Time64(_)))
                    }
                    _ => false,
                }
            }
            _ => false,
        };
        if is_local { wrap(node, "to_local_time($1)") } else { Ok(()) }
    }

    /// Makes `date_diff` and `date_sub` count local days. This precedes their expansion, which counts seconds.
    pub(super) fn count_local_days(&self, node: &mut Expr) -> Result<()> {
        if let Expr::Function(call) = &*node
            && self.dialect.zone != Zone::Utc
            && ["datediff", "datesub"].contains(&name_of(call).replace('_', "").as_str())
            && matches!(arguments(call).as_deref(), Some([part, _, _]) if ["day", "week"].contains(&unit(part).as_str()))
        {
            operands(node).into_iter().skip(1).try_for_each(|time| wrap(time, "CAST($1 AS TIMESTAMP)"))?;
        }
        Ok(())
    }

    /// Gives `date_diff` and `date_sub` two instants if they count hours or less between an instant and another time.
    /// Their expansion would read that time in UTC, so this precedes it, and translates copies of the operands for their types.
    pub(super) fn count_between_instants(&mut self, node: &mut Expr, sql: &str) -> Result<()> {
        const UNITS: [&str; 5] = ["hour", "minute", "second", "millisecond", "microsecond"];
        let Expr::Function(call) = &*node else { return Ok(()) };
        let is_count = ["datediff", "datesub"].contains(&name_of(call).replace('_', "").as_str());
        let Some(&[part, start, end]) = arguments(call).filter(|_| is_count).as_deref() else {
            return Ok(());
        };
        if self.dialect.zone == Zone::Utc || !UNITS.contains(&unit(part).as_str()) {
            return Ok(());
        }
        let are_instants = [start.clone(), end.clone()]
            .map(|mut time| self.tree(&mut time, sql).and_then(|()| self.is_instant(&time)).unwrap_or(false));
        match are_instants {
            [false, true] => wrap(operands(node).remove(1), "CAST($1 AS TIMESTAMPTZ)"),
            [true, false] => wrap(operands(node).remove(2), "CAST($1 AS TIMESTAMPTZ)"),
            _ => Ok(()),
        }
    }

    /// Returns whether the node needs the zone.
    pub(super) fn in_zone(&self, node: &mut Expr) -> Result<bool> {
        let Some(zone) = self.dialect.zone.name() else { return Ok(false) };
        let before = node.clone();
        self.convert(node, zone).map(|()| *node != before)
    }

    fn convert(&self, node: &mut Expr, zone: &str) -> Result<()> {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq, Minus, NotEq, Plus};
        match node {
            Expr::TypedString(ast::TypedString { data_type, value, .. })
                if TimeType::of(data_type) == Some(TimeType::Instant) =>
            {
                *node = Expr::Value(value.clone());
                self.to_instant(node, zone)
            }
            Expr::Cast { expr, data_type, .. } => match TimeType::of(data_type) {
                Some(TimeType::Instant) if self.type_of(expr)?.is_string() => {
                    wrap(expr, &format!("iso_time($1, '{zone}')"))
                }
                Some(TimeType::Instant) => self.to_instant(expr, zone),
                None if !matches!(data_type, ast::DataType::Time(..)) => Ok(()),
                _ => self.to_local(expr, zone),
            },
            Expr::Extract { field, expr, .. } if unit(field) != "epoch" => self.to_local(expr, zone),
            Expr::BinaryOp { left, op: op @ (Plus | Minus), right }
                if self.is_instant(left)?
                    && matches!(self.type_of(right)?, DataType::Interval(_))
                    && let Some(sum) = shifted(left, op, right, zone)? =>
            {
                *node = sum;
                Ok(())
            }
            Expr::BinaryOp { left, op: Plus, right }
                if self.is_instant(right)?
                    && matches!(self.type_of(left)?, DataType::Interval(_))
                    && let Some(sum) = shifted(right, &Plus, left, zone)? =>
            {
                *node = sum;
                Ok(())
            }
            Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq | Minus, right }
            | Expr::IsDistinctFrom(left, right)
            | Expr::IsNotDistinctFrom(left, right) => self.mix(vec![left, right], zone),
            Expr::BinaryOp { .. } => Ok(()),
            Expr::Between { expr, low, high, .. } => self.mix(vec![expr, low, high], zone),
            Expr::InList { expr, list, .. } if self.is_instant(expr)? => {
                list.iter_mut().try_for_each(|one| self.to_instant(one, zone))
            }
            Expr::InList { expr, list, .. } => {
                self.mix([&mut **expr].into_iter().chain(list).collect(), zone)
            }
            Expr::Case { operand: Some(value), conditions, .. } => {
                let tested = conditions.iter_mut().map(|when| &mut when.condition);
                self.mix([&mut **value].into_iter().chain(tested).collect(), zone)?;
                self.mix(mixed_operands(node), zone)
            }
            Expr::Function(call) => {
                match (name_of(call).as_str(), &arguments(call).unwrap_or_default()[..]) {
                    ("date_part" | "datepart", [part, _]) if unit(part) != "epoch" => {
                        self.to_local(operands(node).remove(1), zone)
                    }
                    (
                        "to_char" | "date_format" | "to_date" | "to_time" | "to_local_time" | "age"
                        | "whole_months",
                        _,
                    ) => operands(node).into_iter().try_for_each(|one| self.to_local(one, zone)),
                    ("date_trunc" | "datetrunc", all @ [part, time]) if self.is_instant(time)? => {
                        let local = local("$2", zone);
                        let form = match unit(part).as_str() {
                            "minute" | "second" | "millisecond" | "microsecond" => return Ok(()),
                            // An hour that the clocks repeat is two hours.
                            "hour" => {
                                format!("(CAST($2 AS TIMESTAMPTZ) - ({local} - date_trunc($1, {local})))")
                            }
                            _ => instant(&format!("date_trunc($1, {local})"), zone),
                        };
                        template(&form, all).map(|start| *node = start)
                    }
                    ("nullif", [value, _]) | ("lag" | "lead", [value, _, _]) if self.is_instant(value)? => {
                        operands(node).pop().into_iter().try_for_each(|last| self.to_instant(last, zone))
                    }
                    _ => self.mix(mixed_operands(node), zone),
                }
            }
            other => self.mix(mixed_operands(other), zone),
        }
    }

    fn is_instant(&self, tree: &Expr) -> Result<bool> {
        Ok(!matches!(tree, Expr::Value(_)) && matches!(self.type_of(tree)?, DataType::Timestamp(_, Some(_))))
    }

    fn to_local(&self, tree: &mut Expr, zone: &str) -> Result<()> {
        if self.is_instant(tree)? { wrap(tree, &local("$1", zone)) } else { Ok(()) }
    }

    fn to_instant(&self, tree: &mut Expr, zone: &str) -> Result<()> {
        match self.type_of(tree)? {
            DataType::Date32 | DataType::Timestamp(_, None) => wrap(tree, &instant("$1", zone)),
            of if of.is_string() => wrap(tree, &format!("CAST(iso_time($1, '{zone}') AS TIMESTAMPTZ)")),
            _ => Ok(()),
        }
    }

    /// Turns operands that are compared or united into instants, if one of them is.
    fn mix(&self, all: Vec<&mut Expr>, zone: &str) -> Result<()> {
        let instants = all.iter().map(|one| self.is_instant(one)).collect::<Result<Vec<_>>>()?;
        all.into_iter().filter(|_| instants.contains(&true)).try_for_each(|one| self.to_instant(one, zone))
    }
}
