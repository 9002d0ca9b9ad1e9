//! The whole kill matrix in one command:
//! `cargo run -p conveyor-tests --bin trials -- kill-matrix --kills 200 --seed 1`. With `--windows`, the pipeline joins, aggregates and ranks.
//!
//! Prints the tables of `tests/results/kill-matrix.md`. Ends with an error at the first difference, naming seed and moment.

use anyhow::{Context, Result, bail};
use conveyor_tests::kill::{self, Reference, Steps};
use conveyor_tests::report::markdown;
use conveyor_tests::traffic::{Mode, Shape};

struct Settings {
    steps: Steps,
    kills: usize,
    seed: u64,
    rows: usize,
    /// Only crash points with this prefix; `None` for no crash points.
    points: Option<String>,
}

fn settings() -> Result<Settings> {
    let mut settings =
        Settings { steps: Steps::Dedupe, kills: 200, seed: 1, rows: 200_000, points: Some(String::new()) };
    let mut arguments = std::env::args().skip(2);
    while let Some(flag) = arguments.next() {
        let mut value = || arguments.next().with_context(|| format!("{flag} needs a value"));
        match flag.as_str() {
            "--kills" => settings.kills = value()?.parse().context("--kills takes a number")?,
            "--seed" => settings.seed = value()?.parse().context("--seed takes a number")?,
            "--rows" => settings.rows = value()?.parse().context("--rows takes a number")?,
            "--crash-points" => settings.points = Some(value()?),
            "--windows" => settings.steps = Steps::Windows,
            "--no-crash-points" => settings.points = None,
            _ => bail!(
                "unknown flag {flag}; known: --kills N --seed N --rows N --windows --crash-points PREFIX --no-crash-points"
            ),
        }
    }
    Ok(settings)
}

pub(crate) fn run() -> Result<()> {
    let settings = settings()?;
    let mut rows = Vec::new();
    let mut references = Vec::new();
    for mode in [Mode::Streaming, Mode::Job] {
        let reference =
            Reference::shaped(settings.steps, mode, Shape::default(), settings.rows, settings.seed)?;
        eprintln!("{mode:?}: undisturbed in {:.1} s", reference.took.as_secs_f64());
        references.push((mode, reference));
    }
    for (mode, reference) in &references {
        // The streaming run is the main test; the job adds single-file sinks and the last epoch.
        let kills = if *mode == Mode::Streaming { settings.kills } else { settings.kills.div_ceil(4) };
        let began = kill::now();
        let done = kill::random_kills(reference, kills, settings.seed)?;
        rows.push(vec![
            format!("{mode:?}"),
            done.kills.to_string(),
            done.before_publishing.to_string(),
            done.rounds.to_string(),
            "0".into(),
            format!("{:.0} s", began.elapsed().as_secs_f64()),
        ]);
        eprintln!("{mode:?}: {} kills, no difference", done.kills);
    }
    let head = [
        "mode",
        "kills",
        "of them before anything was published",
        "pipelines compared",
        "rows lost or doubled",
        "time",
    ];
    println!("{}", markdown(&head, &rows));
    if let Some(prefix) = &settings.points {
        // Every crash point runs the pipeline to its end twice, so it gets less to read.
        let rows = (settings.rows / 5).max(1);
        let small = [Mode::Streaming, Mode::Job].map(|mode| {
            Reference::shaped(settings.steps, mode, Shape::default(), rows, settings.seed)
                .map(|reference| (mode, reference))
        });
        let small = small.into_iter().collect::<Result<Vec<_>>>()?;
        println!("{}", crash_points(&small, prefix)?);
    }
    Ok(())
}

/// Every crash point in both modes, on its first pass and on a later one.
fn crash_points(references: &[(Mode, Reference)], prefix: &str) -> Result<String> {
    let mut rows = Vec::new();
    for point in kill::crash_points()?.into_iter().filter(|p| p.starts_with(prefix)) {
        let mut row = vec![format!("`{point}`")];
        for (mode, reference) in references {
            for count in [1, 4] {
                let died = kill::crash_at(reference, &point, count)?;
                eprintln!(
                    "{point}:{count} {mode:?}: {}",
                    if died { "died, same output" } else { "not reached" }
                );
                row.push(if died { "same output".into() } else { "not reached".into() });
            }
        }
        rows.push(row);
    }
    let head = ["crash point", "streaming, 1st passing", "streaming, 4th", "job, 1st", "job, 4th"];
    Ok(markdown(&head, &rows))
}
