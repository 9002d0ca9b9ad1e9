//! A remote transform: a step whose key is a connector, and whose rows a user's service computes.

use arrow_schema::{FieldRef, Schema};
use conveyor_model::connector::{Descriptor, Purpose};
use conveyor_model::message::{KEY, TIMESTAMP, TOMBSTONE};
use conveyor_model::transform::RemoteStep;
use serde_json::Value as Json;

use super::prelude::*;
use crate::manifest::defs::ConnectorDef;
use crate::manifest::defs::Reference;

/// As written. It is planned from its service's answer, in `compile/typing/services.rs`.
#[derive(Debug)]
pub(crate) struct Remote {
    pub(crate) connector: ConnectorDef,
    pub(crate) descriptor: Descriptor,
    /// The output columns that the manifest declares.
    pub(crate) declared: Vec<FieldRef>,
    pub(crate) schema_ref: Option<Reference>,
    /// The settings that say which service it is. Others may change during a repair, after which dead letters must find the step.
    pub(crate) service: String,
}

impl Remote {
    /// The name that its settings suggest for the step, such as that of a function.
    pub(crate) fn suggested_name(&self) -> Option<&str> {
        self.descriptor
            .names_for(Purpose::StepName)
            .find_map(|setting| self.connector.config[setting].as_str())
    }
}

impl Definition for Remote {
    /// It has no keyword to be read by: see `manifest/service.rs`.
    fn read(_: &mut Checker<'_>, _: &Node) -> Option<Self> {
        None
    }

    fn identity(&self) -> Vec<&str> {
        vec![&self.service]
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        if cx.described.is_none() {
            cx.after = Rows::unknown();
        }
        cx.described.take().map(Op::from)
    }

    fn remote(&self) -> Option<&Remote> {
        Some(self)
    }
}

impl Operation for RemoteStep {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        for column in &self.reads {
            input.field(column)?;
        }
        let passed = tombstone_columns(input.schema);
        if passed.is_empty() {
            return Ok(self.output.clone());
        }
        Ok(Schema::new(Vec::from_iter(self.output.fields().iter().cloned().chain(passed))).into())
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        let passed = tombstone_columns(input).into_iter().map(|field| field.name().clone());
        *columns = self.reads.iter().cloned().chain(passed).collect();
    }

    fn describe(&self) -> String {
        // Edits are found by comparing these texts, so the order of the manifest must not show.
        let by_name: std::collections::BTreeMap<_, _> =
            self.config.as_object().into_iter().flatten().collect();
        let settings = by_name.into_iter().map(|(name, value)| match value {
            Json::String(text) => format!("{name}: {text}"),
            other => format!("{name}: {other}"),
        });
        format!("{} {{{}}}, sending {}", self.connector, list(settings), self.reads.join(", "))
    }
}

/// The hidden columns that pass a service together with tombstones.
fn tombstone_columns(input: &Schema) -> Vec<FieldRef> {
    let names = [KEY, TOMBSTONE, TIMESTAMP].into_iter().filter(|_| input.index_of(TOMBSTONE).is_ok());
    names.filter_map(|name| Some(input.fields().find(name)?.1.clone())).collect()
}
