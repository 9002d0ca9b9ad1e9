//! Converts plans to and from JSON. The functions are not generic, so their large code is compiled once, and for size.

use conveyor_model::plan::Plan;
use serde_json::{Result, Value};

/// The stored form of a plan.
pub fn to_value(plan: &Plan) -> Result<Value> {
    serde_json::to_value(plan)
}

/// The plan that has this stored form.
pub fn from_value(stored: Value) -> Result<Plan> {
    serde_json::from_value(stored)
}
