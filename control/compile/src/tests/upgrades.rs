//! An unchanged manifest is no edit of the plan that an earlier release has stored.

use conveyor_model::facts::SqlDialect;

use super::world::World;
use crate::migration::{fingerprint, migrate};

#[tokio::test(start_paused = true)]
async fn gaining_the_postgres_dialect_is_no_edit_but_leaving_it_is() {
    let World { case, store, registry, old: mut duckdb, .. } = World::new(&[]).await;
    duckdb.facts.dialect = SqlDialect::DuckDb;
    let mut postgres = duckdb.clone();
    postgres.facts.dialect = SqlDialect::Postgres;
    assert_eq!(fingerprint(&duckdb).unwrap(), fingerprint(&postgres).unwrap());
    for (old, new) in [(&duckdb, &postgres), (&postgres, &duckdb)] {
        let stored = migrate(&store, &registry, &case.state, Some(old), new.clone(), case.accept).await;
        assert_eq!(stored.unwrap(), duckdb);
    }
}
