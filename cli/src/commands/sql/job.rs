//! The child process of `sql`: runs the script, and decides whether its result may be printed.

use std::path::Path;

use conveyor_engine::Summary;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::{Error, Result};

use crate::args::{DataDir, Files, Global, RunArgs, Values};
use crate::commands::dlq;
use crate::commands::run::{Ending, Input, Options, failed_rows, run_job};
use crate::manifests::Failure;
use crate::output::talk;
use crate::{codes, summary};

/// The number of dead letters that are shown before they are removed with the folder.
const SHOWN_LETTERS: usize = 3;

/// Runs a script in a temporary folder, which also gets the data directory.
pub(crate) async fn run(
    global: &Global,
    script: &Path,
    values: Values,
    registry: &Registry,
) -> Result<(), Failure> {
    let args = run_args(script, values);
    let outcome = run_job(Options { global, args: &args, input: Input::Query }, registry).await?;
    for pipeline in outcome.pipelines {
        if let Some(done) = &pipeline.summary
            && !done.dead_letters_by_code.is_empty()
        {
            if let Err(error) = dlq::show_first(SHOWN_LETTERS, &args.data, &pipeline.plan, registry).await {
                talk(format_args!("warning: the rows that failed cannot be shown: {error}"));
            }
            talk(summary::dead_letter_counts(done));
        }
        pipeline.warnings.iter().for_each(talk);
        decide(&pipeline.plan, pipeline.ending, pipeline.summary.as_ref())?;
    }
    Ok(())
}

fn run_args(script: &Path, values: Values) -> RunArgs {
    let files = Files { named: vec![script.to_owned()], values, ..Files::default() };
    let data = DataDir {
        flags: Default::default(),
        data_dir: script.with_file_name("data"),
        store: None,
        store_settings: Vec::new(),
    };
    RunArgs::plain(files, data)
}

/// `sql` keeps no dead letters, so it is stricter than `run`, and its advice cannot refer to them.
fn decide(plan: &Plan, ending: Ending, summary: Option<&Summary>) -> Result<()> {
    if let Ending::TooManyFailedRows(error) = ending {
        let otherwise = if error.code() == codes::DLQ_RATIO {
            "the script"
        } else {
            "leave them out with `read_csv('…', ignore_errors = true)`"
        };
        let advice = format!("no output was replaced. Fix the rows, or {otherwise}");
        return Err(error.help(advice).in_pipeline(&plan.pipeline));
    }
    ending.into_result(plan)?;
    if summary.is_some_and(|done| !failed_rows::unaccepted(plan, done).is_empty()) {
        return Err(Error::runtime(codes::ROWS_LEFT_OUT, "the result lacks the rows that failed").help(
            "accept that with `read_csv('…', ignore_errors = true)`, \
             or save the text as a script and use `conveyorctl run`, which keeps them",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifests;

    const LEFT_OUT: Result<(), &str> = Err(codes::ROWS_LEFT_OUT);

    /// Saves a query over three files of 100 rows. One row of `ragged` does not parse, and one `v` of `text` is
    /// no number. `{name}` reads a file, `{name?}` reads it with `ignore_errors`, and `{folder}` is their folder.
    fn save(folder: &Path, query: &str) -> RunArgs {
        let mut script = format!("COPY ({query}\n) TO '{{folder}}/out.csv'");
        let rows = String::from_iter((0..99).map(|id| format!("{id},1\n")));
        for (name, last) in [("good", "99,1"), ("ragged", "99,1,1"), ("text", "99,x")] {
            std::fs::write(folder.join(format!("{name}.csv")), format!("id,v\n{rows}{last}\n")).unwrap();
            let path = format!("'{{folder}}/{name}.csv'");
            script = script.replace(&format!("{{{name}}}"), &path);
            script =
                script.replace(&format!("{{{name}?}}"), &format!("read_csv({path}, ignore_errors = true)"));
        }
        let file = folder.join("query.sql");
        std::fs::write(&file, script.replace("{folder}", &folder.to_string_lossy())).unwrap();
        run_args(&file, Values::default())
    }

    async fn check(cases: &[(&str, Result<(), &str>)]) {
        let registry = conveyor_connectors::registry();
        let global = Global { verbose: 0, quiet: true, log_json: false, no_color: true };
        for (query, expected) in cases {
            let folder = tempfile::tempdir().unwrap();
            let args = save(folder.path(), query);
            let options = Options { global: &global, args: &args, input: Input::Query };
            let pipeline = Box::pin(run_job(options, &registry)).await.expect(query).pipelines.remove(0);
            let done = pipeline.summary.expect(query);
            assert!(!done.dead_letters_by_code.is_empty(), "no row has failed in {query}");
            let decision = decide(&pipeline.plan, pipeline.ending, Some(&done));
            assert_eq!(decision.map_err(|error| error.code()), *expected, "{query}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_option_accepts_failed_rows() {
        check(&[
            ("FROM {ragged?}", Ok(())),
            ("FROM {ragged} -- ignore_errors = true", LEFT_OUT),
            ("SELECT id, 'ignore_errors' AS word FROM {ragged}", LEFT_OUT),
            ("SELECT id AS ignore_errors FROM {ragged}", LEFT_OUT),
            ("FROM read_csv({ragged}, ignore_errors = false)", LEFT_OUT),
            ("SELECT 1 // range AS ignore_errors FROM range(100)", LEFT_OUT),
        ])
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_option_covers_only_its_own_source() {
        check(&[
            ("FROM {ragged?} UNION ALL FROM {good}", Ok(())),
            ("SELECT id FROM {ragged?} JOIN {good} USING (id)", Ok(())),
            ("FROM {ragged} UNION ALL FROM {good?}", LEFT_OUT),
            ("FROM {ragged} UNION ALL FROM {ragged?}", LEFT_OUT),
        ])
        .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_option_covers_a_step_if_all_its_sources_have_it() {
        check(&[
            ("SELECT v::INT AS v FROM {text?} ORDER BY id", Ok(())),
            ("SELECT sum(v::INT) AS v FROM {text?}", Ok(())),
            ("SELECT 1 // sum(id) AS v FROM {good?} GROUP BY id", Ok(())),
            ("SELECT t.v::INT + g.v AS v FROM {text?} t JOIN {good?} g USING (id)", Ok(())),
            ("SELECT t.v::INT + g.v AS v FROM {text} t JOIN {good?} g USING (id)", LEFT_OUT),
            ("SELECT sum(v::INT) AS v FROM {text}", Err("result-incomplete")),
            ("SELECT 1 // (v - 1) AS v FROM {good?}", Err(codes::DLQ_RATIO)),
        ])
        .await;
    }

    #[tokio::test]
    async fn only_a_finished_run_has_a_result() {
        let folder = tempfile::tempdir().unwrap();
        let args = save(folder.path(), "FROM {good}");
        let loaded = manifests::load(&args.files, &conveyor_connectors::registry(), true).await.unwrap();
        let code = |ending| decide(&loaded.compiled[0].plan, ending, None).map_err(|error| error.code());
        assert_eq!(code(Ending::Finished), Ok(()));
        assert_eq!(code(Ending::Drained), Err(codes::STOPPED));
        assert_eq!(code(Ending::Stopped), Err(codes::STOPPED));
        assert_eq!(code(Ending::Failed(Error::runtime(codes::STDOUT, "any text"))), Err(codes::STDOUT));
    }
}
