//! Generates the documentation's table of settings from the command line definition.

use clap::{Arg, CommandFactory as _};

use super::{VERBS, key, settings_of};
use crate::args::Args;
use crate::args::embedding::Embedding;

/// A command with the options that select a cluster; all cluster commands have the same ones.
const CLIENT: &str = "describe";

/// The table's row for one option.
struct Row {
    option: Arg,
    key: String,
    of: Vec<&'static str>,
}

/// A Markdown table with a row per setting: flag, variable, settings file key, commands, default and
/// description.
pub(super) fn table() -> String {
    let mut text =
        String::from("| flag | variable | in the file | of | default | what |\n|---|---|---|---|---|---|\n");
    for row in rows() {
        let default = default_of(&row.option);
        let default = if default.is_empty() { default } else { format!("`{default}`") };
        let help = row.option.get_help().map(ToString::to_string).unwrap_or_default();
        let what = help.split_once(". ").map_or(help.trim_end_matches('.'), |(first, _)| first);
        text.push_str(&format!(
            "| `--{}` | `{}` | {} | {} | {} | {} |\n",
            row.option.get_long().unwrap_or_default(),
            row.option.get_env().unwrap_or_default().to_string_lossy(),
            if row.key.is_empty() { String::new() } else { format!("`{}`", row.key) },
            row.of.join(", "),
            default.replace("`false`", ""),
            what.replace('|', "\\|"),
        ));
    }
    text
}

/// The default as it is typed, or an empty string.
fn default_of(option: &Arg) -> String {
    let values: Vec<_> = option.get_default_values().iter().map(|v| v.to_string_lossy()).collect();
    values.join(",")
}

fn rows() -> Vec<Row> {
    let command = Embedding::add_to(Args::command());
    let mut rows: Vec<Row> = Vec::new();
    for verb in VERBS {
        let Some(of) = command.find_subcommand(verb) else { continue };
        let file = of.get_arguments().filter(|o| o.get_id() == super::FILE).cloned();
        for option in file.chain(settings_of(of)) {
            let key = if option.get_id() == super::FILE { String::new() } else { key(&option) };
            let same = |row: &&mut Row| row.option.get_env() == option.get_env();
            match rows.iter_mut().find(same) {
                // Commands share a row as long as the default is the same.
                Some(row) if default_of(&row.option) == default_of(&option) => row.of.push(verb),
                _ => rows.push(Row { option, key, of: vec![verb] }),
            }
        }
    }
    if let Some(client) = command.find_subcommand(CLIENT) {
        rows.extend(settings_of(client).into_iter().map(|option| Row {
            option,
            key: String::new(),
            of: vec!["clients"],
        }));
    }
    rows
}
