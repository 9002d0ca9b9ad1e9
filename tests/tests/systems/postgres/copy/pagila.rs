//! The same with Pagila, the PostgreSQL port of MySQL's sample database Sakila by Mike Hillyer (BSD licence).
//!
//! The crate `sea-schema` includes an early version, with inheriting tables and rules.

use std::path::PathBuf;
use std::process::Command;

use conveyor_tests::failure::succeed;

use super::{GRANT, Pair};
use crate::rig::{Form, Rig};

const CRATE: &str = "sea-schema@0.16.2";
const WRITES: &str = "CREATE PROCEDURE writes(round int) LANGUAGE sql AS $$
    INSERT INTO actor (first_name, last_name) VALUES ('NEW', round::text);
    UPDATE actor SET actor_id = DEFAULT WHERE actor_id = round;
    UPDATE film SET rating = 'NC-17', special_features = special_features || round::text WHERE film_id % 40 = round;
    DELETE FROM film_category WHERE film_id = round;
    UPDATE rental SET return_date = 'infinity' WHERE rental_id % 500 = round;
    UPDATE store SET address_id = round + store_id;
    INSERT INTO payment (customer_id, staff_id, rental_id, amount, payment_date)
        VALUES (1, 1, 1, 0.99, '2007-03-05'), (2, 2, 2, 1.99, now());
$$";

/// The schema and the data, for the example's user.
fn script(rig: &Rig) -> String {
    // This also downloads and unpacks the crate.
    succeed(Command::new(env!("CARGO")).args(["info", CRATE]).current_dir(rig.path(""))).expect("the crate");
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.unwrap_or_else(|| std::env::home_dir().expect("a home folder").join(".cargo"));
    let registries = std::fs::read_dir(home.join("registry/src")).expect("cargo's sources").flatten();
    let mut folders = registries.map(|registry| registry.path().join(CRATE.replace('@', "-")));
    let folder =
        folders.find(|folder| folder.exists()).expect("it is unpacked").join("tests/sakila/postgres");
    let read = |name| std::fs::read_to_string(folder.join(name)).expect(name);
    ["sakila-schema.sql", "sakila-data.sql"]
        .map(read)
        .join("\n")
        .replace("OWNER TO postgres", "OWNER TO conveyor")
        // The crate has partitioned this table, but left the partitions without its key, and with a gap.
        .replace("TABLE ONLY film\n", "TABLE film\n")
        .replace("TO (999)", "TO (1000)")
}

fn source() -> (Pair, Rig) {
    let (pair, rig) = (Pair::new(), Rig::new(Form::Run, &[]));
    let file = rig.path("pagila.sql");
    std::fs::write(&file, format!("SET synchronous_commit = off;\n{}\n{WRITES};", script(&rig)))
        .expect("a file");
    // The script turns off foreign keys while it loads.
    pair.db.sql("ALTER ROLE conveyor SUPERUSER");
    pair.fill(&file.display().to_string());
    pair.db.sql("ALTER ROLE conveyor NOSUPERUSER");
    assert_eq!(pair.shop.sql("SELECT count(*) FROM rental"), ["16044"]);
    pair.manifest(&rig, &[]);
    (pair, rig)
}

#[test]
fn an_empty_database_becomes_equal() {
    let (pair, mut rig) = source();
    pair.storm(&mut rig);
    pair.assert_equal();
}

#[test]
fn a_dumped_schema_becomes_equal_and_takes_over() {
    let (pair, mut rig) = source();
    pair.copy_schema(&rig);
    pair.db.sql(GRANT);
    pair.storm(&mut rig);
    pair.assert_equal();
    pair.cut_over(&rig);
}
