//! Every row once, when the connection is cut or the server killed at each request of a commit or a rollback.
//!
//! `SYSTEMS_EVERY_STEP=1` cuts at all requests of the sink, and `2` kills at all of them too. By default only
//! those that end a transaction are tried.

use std::collections::BTreeSet;

use serde_json::json;

use super::database::Database;
use super::relay::{Fault, Moment, Relay, Step};
use crate::rig::{Form, Rig, assert_each_once, number};

/// Of each four rows, `picky` rejects one in the dry run, and one only at the commit, whose session has no staged rows.
const TABLES: &str = "
    CREATE TABLE t (id int); CREATE TABLE plain (id int); CREATE TABLE picky (id int);
    CREATE UNIQUE INDEX ON picky ((id::text));
    CREATE FUNCTION pick() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.id % 4 = 1 OR NEW.id % 4 = 2 AND to_regclass('pg_temp.conveyor_staged') IS NULL THEN RAISE 'no'; END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER pick BEFORE INSERT ON picky FOR EACH ROW EXECUTE FUNCTION pick()";

struct Rounds {
    db: Database,
    rig: Rig,
    relay: Relay,
    rows: u64,
}

impl Rounds {
    /// Passes four more rows through both sinks, and returns whether the fault's request occurred.
    fn run(&mut self, fault: Option<Fault>) -> bool {
        let was_given = fault.is_some();
        let kills = fault.as_ref().is_some_and(|fault| fault.kill.is_some());
        let (first, last) = (self.rows, self.rows + 3);
        self.rows += 4;
        self.relay.state().armed = fault;
        let done =
            format!("EXISTS (TABLE plain OFFSET {last}) AND EXISTS (SELECT FROM picky WHERE id = {last})");
        // An empty epoch may meet the fault first, so this is repeated below.
        let insert = format!("INSERT INTO t SELECT generate_series({first}, {last}) EXCEPT TABLE t");
        drop(self.db.try_rows(&insert));
        let is_done = || self.db.try_rows(&format!("SELECT {done}")).is_ok_and(|rows| rows == ["t"]);
        self.rig.wait("the rows or the fault", || (self.relay.state().fired || is_done()).then_some(()));
        let occurred = was_given && self.relay.state().armed.take().is_none();
        if occurred {
            self.rig.wait("the fault", || std::mem::take(&mut self.relay.state().fired).then_some(()));
        }
        if occurred && kills {
            self.db.service.kill().expect("the server has ended");
            self.db.resume();
        }
        self.db.sql(&insert);
        self.db.wait(&self.rig, &done);
        occurred
    }
}

fn is_commit(step: &Step) -> bool {
    step.request.starts_with("INSERT INTO \"public\".\"conveyor_ledger\"") && step.request.ends_with("COMMIT")
}

#[test]
fn each_row_is_written_once_whichever_request_fails() {
    let db = Database::with(TABLES);
    let (mut rig, relay) = (Rig::new(Form::Run, &[]), Relay::start(db.service.address));
    let source = db.settings(
        json!({"query": "TABLE t", "incremental": "id", "pollInterval": "30ms", "lateCommits": "0s"}),
    );
    let url = format!("postgres://postgres@{}/postgres", relay.address);
    let [plain, picky] = ["plain", "picky"]
        .map(|table| db.settings(json!({"url": url, "table": table, "setAsideRefused": true})));
    rig.manifest(&format!(
        "mode: streaming\ncheckpoint: {{interval: 100ms}}\ndlq: {{maxRatio: 1}}\nsource: {{name: in, postgres: {source}}}
sinks: [{{name: plain, postgres: {plain}}}, {{name: picky, postgres: {picky}}}]"
    ));
    rig.start();
    let mut rounds = Rounds { db, rig, relay, rows: 0 };
    rounds.run(None);
    let (every, all) = (number("SYSTEMS_EVERY_STEP", 0), std::mem::take(&mut rounds.relay.state().seen));
    let chosen = |step: &&Step| {
        let of_rows = !step.after.starts_with("SELECT EXISTS") && !step.after.contains("CREATE TABLE");
        every > 0
            || is_commit(step) && of_rows
            || step.request.starts_with("ROLLBACK TO append")
            || step.request.ends_with("off; COMMIT")
    };
    let mut hit = BTreeSet::new();
    for step in all.iter().filter(chosen) {
        for moment in [Moment::Before, Moment::During, Moment::After] {
            let with_kill =
                every > 1 || is_commit(step) && step.after == "RELEASE append" && moment != Moment::During;
            for kill in [false, true].into_iter().filter(|kill| !kill || with_kill) {
                let fault =
                    Fault { step: step.clone(), moment, kill: rounds.db.service.process().filter(|_| kill) };
                let occurred = rounds.run(Some(fault));
                println!(
                    "{moment:?}, kill {kill}, occurred {occurred}: {:.60} after {:.40}",
                    step.request, step.after
                );
                hit.extend(occurred.then_some((step.request.as_str(), kill)));
            }
        }
    }
    for (words, kill) in
        [("); COMMIT", true), ("); COMMIT", false), ("ROLLBACK TO append", false), ("off; COMMIT", false)]
    {
        assert!(hit.iter().any(|of| of.0.contains(words) && of.1 == kill), "{words}, {kill}: {hit:?}");
    }
    let Rounds { db, mut rig, rows, .. } = rounds;
    rig.drain();
    let ids = |query: &str| db.sql(query).into_iter().map(|id| id.parse::<u64>().unwrap());
    assert_each_once(ids("TABLE plain"), rows);
    let letters = rig.letters().into_iter().map(|letter| {
        let row: serde_json::Value = serde_json::from_str(letter["row_json"].as_str().unwrap()).unwrap();
        row["id"].as_u64().unwrap()
    });
    assert_each_once(
        ids("TABLE picky").chain(ids("SELECT data->>'id' FROM conveyor_ledger_refused")).chain(letters),
        rows,
    );
    assert_eq!(db.sql("SELECT count(*) * 2 FROM picky"), [rows.to_string()]);
}
