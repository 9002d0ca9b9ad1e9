//! Parses manifests into objects: the schema tables, validation against them, and conversion to definitions.

pub(crate) mod accesses;
pub(crate) mod behaviour;
pub(crate) mod check;
pub(crate) mod defs;
mod other_tools;
mod pairs;
pub(crate) mod params;
pub(crate) mod read;
pub(crate) mod resource;
pub(crate) mod schemas;
pub(crate) mod service;
pub(crate) mod shape;
pub(crate) mod steps;
pub(crate) mod tables;
