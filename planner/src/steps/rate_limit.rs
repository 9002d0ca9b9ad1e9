//! `rate_limit`: lets rows pass at a bounded rate.

use super::prelude::*;

pub(super) const KIND: StepKind =
    StepKind::fixed::<RateLimit>(key("rate_limit", Shape::Object(&RATE_LIMIT), "Limits the rate of rows."));

static RATE_LIMIT: Table = Table {
    connector: None,
    fields: &[
        required(
            "rowsPerSecond",
            Shape::Number { min: 0.001, max: 1e12 },
            "Rows per second, for the whole step.",
        ),
        key(
            "burst",
            Shape::Integer { min: 1, max: 1_000_000_000 },
            "Rows that may pass at once after an idle period; one second's worth by default.",
        ),
    ],
};

#[derive(Debug)]
pub(super) struct RateLimit {
    pub(super) rows_per_second: f64,
    pub(super) burst: u64,
}

impl Definition for RateLimit {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let rows_per_second = number(node, "rowsPerSecond")?;
        let burst = integer(node, "burst").and_then(|v| v.try_into().ok());
        Some(Self { rows_per_second, burst: burst.unwrap_or(rows_per_second.ceil().max(1.0) as u64) })
    }

    fn identity(&self) -> Vec<&str> {
        Vec::new()
    }

    fn check(&self, _: &mut Context<'_>) -> Option<Op> {
        Some(Op::RateLimit { rows_per_second: self.rows_per_second, burst: self.burst })
    }
}

impl Operation for RateLimit {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        Ok(input.schema.clone())
    }

    fn needs(&self, _: &mut BTreeSet<String>, _: &SchemaRef) {}

    fn describe(&self) -> String {
        format!("{} rows/s, burst {}", self.rows_per_second, self.burst)
    }
}
