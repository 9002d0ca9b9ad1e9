//! Binds `USING SAMPLE` and `TABLESAMPLE`. A row is chosen by a hash of its number and the seed, so a resumed run chooses the same rows.

use conveyor_sql::ast::{Expr, OrderByExpr, OrderByOptions, TableSample, TableSampleKind, TableSampleUnit};
use conveyor_sql::script::sample::SAMPLE;
use conveyor_sql::tree::{arguments, name_of, quoted, template};

use super::Binder;
use crate::relation::{Op, Over, Rel};
use crate::trees::{Result, column, refused, truth};

pub(super) struct Sample<'t> {
    size: &'t Expr,
    is_percentage: bool,
    seed: String,
}

impl<'t> Sample<'t> {
    /// The parser has put `USING SAMPLE` in the place of `QUALIFY`.
    pub(super) fn of_query(qualify: Option<&'t Expr>) -> Option<Self> {
        let Expr::Function(call) = qualify? else { return None };
        let [size, flag, seed] = arguments(call).filter(|_| name_of(call) == SAMPLE)?[..] else {
            return None;
        };
        Some(Self { size, is_percentage: *flag == truth(true), seed: seed.to_string() })
    }

    pub(super) fn of_table(sample: &'t TableSampleKind) -> Option<Self> {
        let (TableSampleKind::BeforeTableAlias(sample) | TableSampleKind::AfterTableAlias(sample)) = sample;
        let TableSample { quantity: Some(quantity), seed: Some(seed), .. } = &**sample else { return None };
        let is_percentage = quantity.unit == Some(TableSampleUnit::Percent);
        Some(Self { size: &quantity.value, is_percentage, seed: seed.value.to_string() })
    }
}

impl Binder<'_> {
    pub(super) fn sample(&mut self, rel: &mut Rel, sample: &Sample<'_>) -> Result<()> {
        let at = self.text.place(sample.size);
        if self.steps.is_stream() {
            let help = "filter by a hash of a unique column: WHERE md5(concat(id, 'seed')) < '1a' keeps about a tenth";
            return Err(refused("a sample of a stream", at, help));
        }
        let number = self.fresh("");
        let calls = vec![(number, template("row_number()", &[])?)];
        rel.push(Op::Over(Over { partition: Vec::new(), order: Vec::new(), calls, limit: None }));
        let hash = template("md5(concat($1, ' ', $2))", &[&column(number), &quoted(&sample.seed)])?;
        let size = sample.size.to_string();
        match (size.parse::<f64>(), size.parse::<i64>()) {
            (Ok(percent @ 0.0..=100.0), _) if sample.is_percentage => {
                let last = format!("{:08x}", (percent / 100.0 * f64::from(u32::MAX)) as u32);
                rel.push(Op::Filter(vec![template("left($1, 8) <= $2", &[&hash, &quoted(&last)])?]));
                Ok(())
            }
            (_, Ok(rows)) if !sample.is_percentage => {
                let order = OrderByExpr { expr: hash, options: OrderByOptions::default(), with_fill: None };
                self.keep_first(rel, Vec::new(), &[order], 0, Some(rows), false)
            }
            _ => Err(refused(
                &format!("a sample of the size {size}"),
                at,
                "write a whole number of rows, or up to 100%",
            )),
        }
    }
}
