//! What most steps import.

pub(crate) use std::collections::BTreeSet;
pub(crate) use std::sync::Arc;

pub(crate) use arrow_schema::{DataType, FieldRef, SchemaRef};
pub(crate) use conveyor_model::step::{Op, Step};
pub(crate) use conveyor_model::types::like;

pub(crate) use super::StateVerdict;
pub(crate) use super::{Definition, Link, Operation, StepKind};
pub(crate) use crate::diagnostic::{At, Located};
pub(crate) use crate::manifest::check::Checker;
pub(crate) use crate::manifest::read::{
    boolean, duration, fields, integer, key_of, located, names, number, pairs, picks, text, word,
};
pub(crate) use crate::manifest::shape::{Forms, Shape, Table, key, required};
pub(crate) use crate::manifest::tables::{NAMES, PICK, TYPES};
pub(crate) use crate::steps::context::lower::Context;
pub(crate) use crate::steps::context::output::columns_of;
pub(crate) use crate::steps::context::output::{Fields, Input, TypeError, column, type_error};
pub(crate) use crate::steps::context::rows::Rows;
pub(crate) use crate::steps::context::timeline::Timeline;
pub(crate) use crate::text::{list, lowercase, short};
pub(crate) use crate::types::type_name;
pub(crate) use crate::yaml::Node;
