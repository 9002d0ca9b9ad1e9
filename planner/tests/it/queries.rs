//! The steps of queries. Stored state is found by their ids and by the version of changes, so neither may change in an upgrade.

use std::fmt::Write;

use conveyor_model::source::Pushdown;
use conveyor_planner::lineage::Lineage;
use expect_test::expect_file;

use crate::support::*;

#[test]
fn ids_and_versions_stay() {
    let mut text = String::new();
    for (mode, steps) in [
        (
            "job",
            "sql: SELECT dest FROM flights WHERE dest NOT IN (SELECT origin FROM flights) ORDER BY distance",
        ),
        (
            "streaming",
            "sql: WITH hours AS (SELECT origin, window_end, median(distance) AS m FROM tumble(flights, INTERVAL '1 hour') GROUP BY ALL) \
             SELECT origin, m - lag(m) OVER (PARTITION BY origin ORDER BY window_end) AS rise FROM hours",
        ),
        (
            "streaming",
            "table: {key: [flight]}\n    - sql: SELECT a.origin, count(*) AS n FROM input a JOIN input b ON a.dest = b.origin \
             GROUP BY 1 ORDER BY n DESC LIMIT 3",
        ),
    ] {
        let manifest = pipeline(&format!("    - {steps}"))
            .replace("in.csv}", "in.csv}, eventTime: {column: time_hour}")
            .replace("mode: job", &format!("mode: {mode}\n  dialect: datafusion"));
        let [compiled, rescaled] =
            [2, 1].map(|parallelism| compiled_with(&manifest, Pushdown::Exact, parallelism));
        let [version, same] = [&compiled, &rescaled].map(|of| {
            of.plan.nodes.iter().find_map(|node| Some(node.steps.first()?.op.incremental()?.version))
        });
        assert_eq!(version, same);
        Lineage::of(&compiled.plan, &|_, _| Vec::new()).expect("each column has an origin");
        writeln!(text, "{steps}\nversion {version:?}\n{}", conveyor_planner::explain(&compiled)).unwrap();
    }
    expect_file!["snapshots/query-plans.txt"].assert_eq(&text);
}

#[test]
fn terms_without_columns_are_checked() {
    for query in [
        "FROM flights ORDER BY TERM",
        "FROM flights ORDER BY TERM LIMIT 10",
        "FROM flights ORDER BY day, TERM LIMIT 10",
        "FROM (FROM flights ORDER BY TERM) LIMIT 10",
        "SELECT DISTINCT ON (day) * FROM flights ORDER BY day, TERM",
        "SELECT DISTINCT ON (day) * FROM (FROM flights ORDER BY TERM)",
        "SELECT row_number() OVER (ORDER BY TERM) AS n FROM flights",
        "SELECT count(*) OVER (PARTITION BY TERM) AS n FROM flights",
        "SELECT first(day ORDER BY TERM) AS n FROM flights",
        "SELECT count(*) AS n FROM flights GROUP BY TERM",
    ] {
        let with = |term: &str| findings(&pipeline(&format!("    - sql: {}", query.replace("TERM", term))));
        assert!(with("random()").contains("ORDER BY md5("), "{query}: {}", with("random()"));
        assert!(with("nothing()").contains("unknown-function"), "{query}: {}", with("nothing()"));
        assert!(!with("abs(1)").contains("error["), "{query}: {}", with("abs(1)"));
    }
}
