//! Takes the output of a task's chain to its edges or its sink, and to the dead letters.

use conveyor_model::facts::PlanKind;
use conveyor_model::progress::Report;
use conveyor_model::{Batch, Frame, Result, RowCounters, Watermark};

use super::Worker;
use crate::chain::Flow;
use crate::edge::fan_out::Sent;
use crate::operator::{Failed, StepInfo};
use crate::task::missing_rows::MissingRowCounter;

impl Worker {
    /// Does the chain's queued work. Large output comes in parts, each sent before the next is computed.
    pub(super) async fn run_chain(&mut self) -> Result<()> {
        loop {
            self.notify_drain();
            let mut flow = Flow::default();
            let has_more = self.chain.resume(&mut flow).await?;
            self.carry(flow).await?;
            if !has_more {
                return Ok(());
            }
            if let Some((delay, step)) = self.delay().filter(|_| self.chain.is_between_parts()) {
                self.flush_output().await?;
                let _busy = step.busy();
                tokio::time::sleep(delay).await;
            }
            tokio::task::yield_now().await;
        }
    }

    /// As [`Worker::run_chain`], and then passes on the watermark of the chain's output.
    pub(super) async fn work(&mut self) -> Result<()> {
        self.run_chain().await?;
        if self.raise_output_mark() {
            self.held_mark = Some(self.output_mark);
        }
        if self.coalescer.is_empty() { self.send_watermark().await } else { Ok(()) }
    }

    /// Whether the rest of the input need not be read. Only a rebuild may skip it, because a later run would read it as new.
    pub(crate) fn has_enough(&self) -> bool {
        self.chain.has_enough() && self.shared.plan.facts.kind == PlanKind::Rebuild
    }

    /// Takes over the watermark of the chain's output; true if it has advanced.
    pub(super) fn raise_output_mark(&mut self) -> bool {
        let watermark = self.chain.output_watermark();
        let has_advanced = self.output_mark < watermark && watermark < Watermark::MAX;
        if has_advanced {
            self.output_mark = watermark;
        }
        has_advanced
    }

    pub(super) async fn flush_output(&mut self) -> Result<()> {
        let mut ready = Vec::new();
        self.coalescer.flush(&mut ready)?;
        self.deliver(ready).await?;
        self.send_watermark().await
    }

    pub(super) async fn carry(&mut self, mut flow: Flow) -> Result<()> {
        flow.counters.filtered += self.drop_purged(&mut flow.failed)?;
        if self.shared.plan.facts.ratio_of_step {
            let counts = &mut self.shares.open.counts;
            for (step, rows) in &flow.reached {
                *counts.reached.entry(step.to_string()).or_default() += rows;
            }
            for (step, rows) in &flow.failed {
                *counts.failed.entry(step.id.to_string()).or_default() += rows.count();
            }
        }
        if let Some(counter) = &self.missing_rows {
            counter.add_failed(&flow.failed, &mut self.shares.open.counts);
            MissingRowCounter::add_gaps(&flow.gaps, &mut self.shares.open.counts);
        }
        let Flow { batches, failed, counters: mut delta, .. } = flow;
        if delta.produced > 0 {
            self.shared.ratio.produced(delta.produced, self.shared.now_us());
        }
        for (step, rows) in failed {
            delta.dead_letters += self.dead.typed(&step, rows).await?;
        }
        self.count(delta);
        let mut ready = Vec::new();
        for batch in batches {
            self.coalescer.push(batch, &mut ready)?;
        }
        self.deliver(ready).await?;
        if self.coalescer.is_empty() { self.send_watermark().await } else { Ok(()) }
    }

    /// Removes the failed rows that were purged from a rebuild, and returns their number.
    fn drop_purged(&self, failed: &mut [(StepInfo, Failed)]) -> Result<u64> {
        let Some(corrector) = &self.chain.corrector else { return Ok(0) };
        failed.iter_mut().map(|(step, rows)| corrector.drop_purged(&step.id, rows)).sum()
    }

    pub(super) async fn release_time_order(&mut self) -> Result<()> {
        let Some(order) = &mut self.time_order else { return Ok(()) };
        let due = order.release_all()?;
        self.send(due).await
    }

    async fn deliver(&mut self, batches: Vec<Batch>) -> Result<()> {
        let Some(order) = &mut self.time_order else { return self.send(batches).await };
        let mut due = Vec::new();
        for batch in batches {
            due.extend(order.push(batch)?);
        }
        self.send(due).await
    }

    async fn send(&mut self, batches: Vec<Batch>) -> Result<()> {
        for batch in batches {
            let (rows, began_us) = (batch.num_rows(), self.shared.now_us());
            let mut sent = self.output.send(batch).await?;
            self.gathers_until = None;
            if self.batch_size.took(rows, self.shared.now_us().saturating_sub(began_us)) {
                self.coalescer.aim(self.batch_size.rows().max(self.gathers));
            }
            let Sent { rows: rows_out, filtered, copies: expanded, .. } = sent;
            // An edge filters by its condition alone.
            let unmatched = filtered;
            let filtered = filtered + self.drop_purged(&mut sent.failed)?;
            let mut delta = RowCounters { rows_out, filtered, expanded, unmatched, ..RowCounters::default() };
            if let Some(counter) = &self.missing_rows {
                counter.add_failed(&sent.failed, &mut self.shares.open.counts);
            }
            for (step, rows) in sent.failed {
                delta.dead_letters += self.dead.typed(&step, rows).await?;
            }
            delta.bytes = self.output.take_bytes();
            self.count(delta);
            if self.output.wants_epoch() {
                self.shared.report(Report::Full);
            }
        }
        Ok(())
    }

    pub(super) async fn control(&mut self, frame: Frame) -> Result<()> {
        self.dead.control(&frame).await?;
        self.output.control(frame).await
    }

    async fn send_watermark(&mut self) -> Result<()> {
        match self.held_mark.take() {
            Some(watermark) => self.control(Frame::Watermark(watermark)).await,
            None => Ok(()),
        }
    }
}
