//! Gives a frame such as `RANGE INTERVAL 7 DAYS PRECEDING` over instants the days of the pipeline's zone.

use arrow_schema::DataType;
use conveyor_sql::ast::{Expr, WindowFrameBound, WindowFrameUnits, WindowType};
use conveyor_sql::parse;
use conveyor_sql::tree::{call_of, quoted};
use conveyor_sql::walk::try_change;

use super::{Result, Translator, Zone};
use crate::interval::Units;
use crate::local_time::{IN_ZONE, zoned_distance};

impl Translator<'_> {
    /// Translates the frames of the window functions in a tree. `order` has the terms of their order.
    pub fn frames(&self, tree: &mut Expr, order: &[String]) -> Result<()> {
        let (Zone::Named(zone), [term]) = (&self.dialect.zone, order) else { return Ok(()) };
        let of = parse::order_term(term).and_then(|term| self.type_of(&term.expr));
        if !matches!(of, Ok(DataType::Timestamp(_, Some(_)))) {
            return Ok(());
        }
        try_change(tree, |node| {
            let Expr::Function(call) = node else { return Ok(()) };
            let Some(WindowType::WindowSpec(window)) = &mut call.over else { return Ok(()) };
            let Some(frame) = window.window_frame.as_mut().filter(|of| of.units == WindowFrameUnits::Range)
            else {
                return Ok(());
            };
            // A stream carries the total of such a frame, so its end must never move back, as a local time does once a year.
            if frame.start_bound == WindowFrameBound::Preceding(None) && !self.dialect.has_clock {
                return Ok(());
            }
            for bound in frame.end_bound.iter_mut().chain([&mut frame.start_bound]) {
                if let WindowFrameBound::Preceding(Some(distance))
                | WindowFrameBound::Following(Some(distance)) = bound
                    && Units::of(distance).has_days
                    && zoned_distance(distance).is_none()
                {
                    **distance = call_of(IN_ZONE, &[distance, &quoted(zone)])?;
                }
            }
            Ok(())
        })
    }
}
