//! Nothing runs here: the crate is its list of features.
