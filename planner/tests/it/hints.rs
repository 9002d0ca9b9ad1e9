//! Advice and warnings for manifests that probably do not do what was meant.

use crate::support::{findings, pipeline};

#[test]
fn a_column_of_the_same_compute_needs_a_second_step() {
    let found = findings(&pipeline("    - compute: {dist: distance * 2, far: dist > 5}"));
    assert!(
        found.contains("`dist` is computed in this step") && found.contains("move `far` to a second"),
        "{found}"
    );
    let found = findings(&pipeline("    - compute: {distanc: distanc * 2}"));
    assert!(found.contains("did you mean `distance`?"), "{found}");
}

#[test]
fn text_that_is_not_filled_in_is_warned_of() {
    let with = |filter: &str, path: &str| {
        findings(&pipeline(&format!("    - filter: {filter}")).replace("out.csv", &format!("'{path}'")))
    };
    for (filter, path, said) in [
        ("origin = '${FROM}'", "out", "`${FROM}` is taken literally"),
        ("day > 1", "out/${stage:-dev}/x", "`${stage}` is taken literally"),
        ("day > 1", "$HOME/x", "`$HOME` is taken literally"),
        ("day > 1", "~/x", "`~` is taken literally"),
        ("day > 1", "out/{origin}/x", "`{origin}` in `path` is taken literally"),
        ("day > 1", "out/{{ date }}", "use `partitionBy`"),
    ] {
        let found = with(filter, path);
        assert!(found.starts_with("warning[taken-literally]") && found.contains(said), "{found}");
        assert_eq!(found.matches("warning[").count(), 1, "{found}");
    }
    for (filter, path) in [
        ("regexp_replace(origin, '(?P<first>.)(.)', '${2}${first}') = 'x'", "out"),
        ("origin ~ '^[A-Z]{3}$'", "a~/$b/{}"),
    ] {
        assert_eq!(with(filter, path), "");
    }
}

#[test]
fn masked_columns_are_warned_of_if_failing_rows_are_kept() {
    let text = pipeline("    - mask: {tailnum: hash, flight: redact}");
    let found = findings(&text);
    assert!(
        found.starts_with("warning[unmasked-dead-letters]: dead letters can hold `tailnum`, `flight`"),
        "{found}"
    );
    assert_eq!(findings(&format!("{text}  dlq: {{enabled: false}}\n")), "");
}
