//! Advice and warnings for manifests that probably do not do what was meant.

use crate::support::{findings, pipeline};

#[test]
fn a_column_of_the_same_compute_needs_a_second_step() {
    let found = findings(&pipeline("    - compute: {dist: distance * 2, far: dist > 5}"));
    assert!(found.contains("`dist` is computed in this step") && found.contains("move `far` to a second"), "{found}");
    let found = findings(&pipeline("    - compute: {distanc: distanc * 2}"));
    assert!(found.contains("did you mean `distance`?"), "{found}");
}
