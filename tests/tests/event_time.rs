//! Event time from expressions and steps, nanoseconds, calendar windows, and the recovery from a row of the future.

use std::fs;

use anyhow::{Result, ensure};
use conveyor_tests::binary;
use tempfile::TempDir;

const STREAM: &str = "run p.yaml --drain-when-idle 200ms";
const FINAL: &str = "run p.yaml --drain-when-idle 200ms --final";
const JOB: &str = "run p.yaml";

struct Project(TempDir);

impl Project {
    fn new(files: &[(&str, &str)]) -> Result<Self> {
        let project = Self(tempfile::tempdir()?);
        files.iter().try_for_each(|(name, text)| project.put(name, text))?;
        Ok(project)
    }

    fn put(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.0.path().join(name), text)?)
    }

    /// Runs a command on a pipeline with these keys, and returns all that it printed.
    fn run(&self, command: &str, code: i32, spec: &str) -> Result<String> {
        let rest = "parallelism: 2, dlq: {maxRatio: 1.0}, sink: {name: out, file: {path: out/, format: csv}}";
        self.put(
            "p.yaml",
            &format!(
                "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec: {{{spec}, {rest}}}\n"
            ),
        )?;
        let output = binary::command()?.current_dir(&self.0).args(command.split(' ')).output()?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.code() == Some(code), "{spec}: {said}");
        Ok(said)
    }

    fn rows(&self) -> Result<Vec<String>> {
        let mut all = Vec::new();
        for file in fs::read_dir(self.0.path().join("out"))? {
            let path = file?.path();
            if path.extension().is_some_and(|extension| extension == "csv") {
                all.extend(fs::read_to_string(path)?.lines().skip(1).map(str::to_owned));
            }
        }
        all.sort();
        Ok(all)
    }
}

fn source(path: &str, time: &str) -> String {
    format!(
        "source: {{name: in, file: {{path: '{path}', pollInterval: 50ms}}, eventTime: {{column: {time}}}}}"
    )
}

fn count(window: &str) -> String {
    format!("{{name: w, aggregate: {{window: {{{window}}}, compute: {{n: 'count(*)'}}}}}}")
}

/// Sources `l` and `r`, and their join on `k`.
fn joined(mode: &str, settings: &str) -> String {
    let [left, right] = ["l", "r"].map(|name| {
        format!("{{name: {name}, file: {{path: {name}.csv}}, schema: {{t: 'timestamp(ns)'}}, eventTime: {{column: t}}}}")
    });
    format!(
        "mode: {mode}, sources: [{left}, {right}], \
         steps: [{{from: l, join: {{with: r, on: [k], select: {{id: other}}, {settings}}}}}, {{select: [id, other]}}]"
    )
}

#[test]
fn event_time_comes_from_a_field_an_expression_or_the_first_steps() -> Result<()> {
    let events = [1, 8, 12, 3].map(|second| {
        let at = format!("1970-01-01T00:00:{second:02}Z");
        format!(r#"{{"unix": {second}, "head": {{"at": "{at}"}}, "line": "GET {at}"}}"#) + "\n"
    });
    for (time, steps) in [
        ("head.at", ""),
        ("to_timestamp_seconds(unix), late: dlq", ""),
        ("unix", "{compute: {unix: to_timestamp_seconds(unix)}},"),
        ("at", "{filter: unix > 0}, {compute: {at: 'substr(line, 5)'}}, {cast: {at: timestamp}},"),
    ] {
        let project = Project::new(&[("1.ndjson", &events.concat())])?;
        let said = project.run(
            STREAM,
            0,
            &format!("{}, steps: [{steps} {}]", source("*.ndjson", time), count("size: 10s")),
        )?;
        assert_eq!(project.rows()?, ["1970-01-01T00:00:00Z,1970-01-01T00:00:10Z,2"], "{time}");
        assert!(said.contains("late 1"), "{said}");
    }
    let project = Project::new(&[("1.csv", "id,unix\n1,7\n")])?;
    let after_state = "steps: [{dedupe: {key: [id]}}, {compute: {at: to_timestamp_seconds(unix)}}]";
    assert!(
        project.run(JOB, 2, &format!("{}, {after_state}", source("1.csv", "at")))?.contains("first steps")
    );
    project.run(JOB, 0, &format!("mode: job, {}", source("1.csv", "to_timestamp_seconds(unix)")))?;
    assert_eq!(project.rows()?, ["1,7"], "a sink gets no further column");
    Ok(())
}

#[test]
fn joins_compare_nanoseconds_and_outer_ones_keep_rows_without_a_time() -> Result<()> {
    // Around 1970, in three microseconds that are a millisecond apart. The id is the time.
    let times = |step: usize| -> Vec<i64> {
        (0..1000).rev().step_by(step).flat_map(|ns| [ns, ns - 1_000_000, ns + 1_000_000]).collect()
    };
    let file = |times: &[i64]| {
        let second = |ns: i64| if ns < 0 { "1969-12-31T23:59:59" } else { "1970-01-01T00:00:00" };
        let rows =
            times.iter().map(|&ns| format!("a,{ns},{}.{:09}Z\n", second(ns), ns.rem_euclid(1_000_000_000)));
        format!("k,id,t\n{}a,5,\n", rows.collect::<String>())
    };
    let (left, right) = (times(70), times(210));
    for (settings, reach) in
        [("type: left, asOf: true", -9_000_000..=0), ("type: full, within: 1ms", -1_000_000..=1_000_000)]
    {
        let project = Project::new(&[("l.csv", &file(&left)), ("r.csv", &file(&right))])?;
        project.run(JOB, 0, &joined("job", settings))?;
        let is_as_of = settings.contains("asOf");
        let mut expected = vec!["5,".to_owned()];
        expected.extend((!is_as_of).then(|| ",5".to_owned()));
        for l in &left {
            let found = right.iter().filter(|&r| reach.contains(&(r - l)));
            let newest = found.clone().max();
            expected.extend(found.filter(|&r| !is_as_of || Some(r) == newest).map(|r| format!("{l},{r}")));
            expected.extend(newest.is_none().then(|| format!("{l},")));
        }
        expected.sort();
        assert_eq!(project.rows()?, expected, "{settings}");
    }
    Ok(())
}

#[test]
fn late_versions_are_counted() -> Result<()> {
    let right = "k,id,t\na,1,2024-05-09T00:00:00Z\nb,2,2024-05-01T00:00:00Z\n";
    let project = Project::new(&[("l.csv", "k,id,t\nb,3,2024-05-20T00:00:00Z\n"), ("r.csv", right)])?;
    assert!(project.run(FINAL, 0, &joined("streaming", "asOf: true"))?.contains("1 rows came too late"));
    assert_eq!(project.rows()?, ["3,2"]);
    Ok(())
}

#[test]
fn sessions_compare_nanoseconds_also_after_a_restart() -> Result<()> {
    let project = Project::new(&[("1.csv", "id,t\n1,2024-05-01T00:00:00.000000700Z\n")])?;
    let spec = format!("{}, steps: [{}, {{select: [n]}}]", source("*.csv", "t"), count("gap: 1s"));
    project.run(STREAM, 0, &spec)?;
    project.put("2.csv", "id,t\n2,2024-05-01T00:00:01.000000699Z\n3,2024-05-01T00:00:02.000000699Z\n")?;
    project.run(FINAL, 0, &spec)?;
    assert_eq!(project.rows()?, ["1", "2"]);
    Ok(())
}

#[test]
fn windows_follow_the_calendar() -> Result<()> {
    for (window, expected) in [
        ("size: 1mo, zone: America/New_York", "2024-02-01T05,2024-03-01T05,1"),
        ("size: 1q, zone: America/New_York", "2024-01-01T05,2024-04-01T04,1"),
        ("size: 1y, offset: 3mo", "2023-04-01T00,2024-04-01T00,1"),
        ("size: 2mo, every: 1mo, offset: 14d", "2024-01-15T00,2024-03-15T00,1 2024-02-15T00,2024-04-15T00,1"),
        ("size: 1w", "2024-02-26T00,2024-03-04T00,1"),
        ("size: 1w, offset: -1d, zone: Asia/Tokyo", "2024-02-24T15,2024-03-02T15,1"),
    ] {
        let project = Project::new(&[("1.csv", "id,t\n1,2024-03-01T03:00:00Z\n")])?;
        project.run(JOB, 0, &format!("mode: job, {}, steps: [{}]", source("1.csv", "t"), count(window)))?;
        assert_eq!(project.rows()?.join(" ").replace(":00:00Z", ""), expected, "{window}");
    }
    Ok(())
}

#[test]
fn max_ahead_undoes_a_row_from_the_future_and_repeats_no_result() -> Result<()> {
    let join = "{join: {with: in, on: [id], within: 1m, select: {id: n}}}";
    for (steps, expected) in [
        (format!("{{dedupe: {{key: [id], within: 1h}}}}, {}", count("size: 1h")), "1 1 2"),
        (count("gap: 30m"), "1 1 3"),
        (join.to_owned(), "1 2 4 5 5 5 5"),
    ] {
        let project = Project::new(&[("1.csv", "id,t\n1,2024-05-01T08:00:00Z\n2,2204-05-01T08:00:00Z\n")])?;
        let spec = |time| format!("{}, steps: [{steps}, {{select: [n]}}]", source("*.csv", time));
        project.run(STREAM, 0, &spec("t"))?;
        let rows = [
            "3,2024-05-01T08:00:30Z",
            "4,2024-05-01T09:00:00Z",
            "5,2024-05-01T09:01:00Z",
            "5,2024-05-01T09:01:00Z",
        ];
        project.put("2.csv", &format!("id,t\n{}\n", rows.join("\n")))?;
        let said = project.run(STREAM, 0, &spec("t, maxAhead: 1h"))?;
        // Row 3, on both inputs of the join.
        assert!(said.contains(if steps == join { "late 2" } else { "late 1" }), "{said}");
        project.run(FINAL, 0, &spec("t, maxAhead: 1h"))?;
        assert_eq!(project.rows()?.join(" "), expected, "{steps}");
    }
    Ok(())
}

#[test]
fn the_last_value_can_be_null() -> Result<()> {
    let project = Project::new(&[("1.csv", "n,v\n1,x\n2,\n")])?;
    let query =
        "SELECT last_value(v ORDER BY n) AS a, last_value(v ORDER BY n) RESPECT NULLS AS b FROM input";
    project.run(
        JOB,
        0,
        &format!("mode: job, source: {{file: {{path: 1.csv}}}}, steps: [{{sql: '{query}'}}]"),
    )?;
    assert_eq!(project.rows()?, ["x,"]);
    Ok(())
}

#[test]
fn a_union_changes_no_value() -> Result<()> {
    let fine = "id,v,t\n1,9007199254740993,\n2,,2024-05-01T00:00:00.000000001Z\n3,7,2024-05-01T00:00:00.000001Z\n4,,\n";
    let project = Project::new(&[("a.csv", fine), ("b.csv", "id,v,t\n5,0.5,2024-05-01T00:00:00Z\n")])?;
    project.run(
        JOB,
        0,
        "mode: job, sources: [{name: a, file: {path: a.csv}}, {name: b, file: {path: b.csv}}]",
    )?;
    assert_eq!(project.rows()?.iter().map(|row| &row[..1]).collect::<String>(), "345");
    Ok(())
}

#[test]
fn messages_name_what_is_missing() -> Result<()> {
    let test = "apiVersion: etl.router/v1\nkind: Test\nmetadata: {name: t}\nspec: {pipeline: p, given: {in: [{id: 1}]}}\n";
    let project = Project::new(&[("1.csv", "id,t\n1,2024-03-01T03:00:00Z\n"), ("t.yaml", test)])?;
    let said = project.run("test p.yaml t.yaml", 0, "source: {name: in, file: {path: 1.csv}}")?;
    assert!(said.contains("no `expect`"), "{said}");
    let lists = "{name: c, compute: {l: '[id]'}}, {join: {with: c, on: [l], within: 1h}}";
    for (steps, help) in [
        (
            count("size: 1h") + ", {top: {key: [window_start], orderBy: [n], limit: 1}}",
            "group by `window_end`",
        ),
        (count("size: 1mo, every: 1d"), "both be months"),
        (lists.to_owned(), "cannot be a key of a join"),
    ] {
        let said = project.run(JOB, 2, &format!("{}, steps: [{steps}]", source("1.csv", "t")))?;
        assert!(said.contains(help), "{said}");
    }
    Ok(())
}
