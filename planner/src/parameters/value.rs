//! The types of parameters, and the canonical spelling of their values.

use chrono::{DateTime, Datelike as _, NaiveDate, Utc};

use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::manifest::params::TYPES;
use crate::yaml::{Node, shown};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    String,
    Int,
    Float,
    Bool,
    Date,
    Timestamp,
}

impl Type {
    /// `String` for any other name.
    pub(super) fn named(name: &str) -> Self {
        let others = [Self::Int, Self::Float, Self::Bool, Self::Date, Self::Timestamp];
        others.into_iter().find(|of| TYPES[*of as usize] == name).unwrap_or(Self::String)
    }

    pub(super) fn example(self) -> &'static str {
        ["TEXT", "42", "0.5", "true", "2026-03-01", "2026-03-01T06:00:00Z"][self as usize]
    }

    /// The value of the parameter `name`. Equal values have equal text, since it names an instance.
    pub(super) fn read(self, name: &str, node: &Node, diags: &mut Diagnostics) -> Option<String> {
        let value = node.scalar().and_then(|text| self.canonical(text));
        if value.is_none() {
            let found = node.scalar().map_or(node.kind().to_owned(), |text| format!("`{}`", shown(text)));
            let message =
                format!("the parameter `{name}` has the type {}, but got {found}", TYPES[self as usize]);
            diags.error_help(
                codes::BAD_PARAM,
                &node.at,
                message,
                format!("write it like `{}`", self.example()),
            );
        }
        value
    }

    fn canonical(self, text: &str) -> Option<String> {
        // A shorter year is more likely a day or a month.
        let has_year = |year| (1000..=9999).contains(&year);
        match self {
            Self::String => (!text.contains('\0')).then(|| text.to_owned()),
            Self::Int => Some(text.parse::<i64>().ok()?.to_string()),
            Self::Float => {
                Some(format!("{:?}", text.parse::<f64>().ok().filter(|value| value.is_finite())? + 0.0))
            }
            Self::Bool => Some(text.to_ascii_lowercase().parse::<bool>().ok()?.to_string()),
            Self::Date => {
                Some(text.parse::<NaiveDate>().ok().filter(|day| has_year(day.year()))?.to_string())
            }
            Self::Timestamp => {
                let time = text.parse::<DateTime<Utc>>().ok()?;
                let fits = has_year(time.year()) && time.timestamp_subsec_nanos().is_multiple_of(1000);
                fits.then(|| format!("{time:?}"))
            }
        }
    }
}
