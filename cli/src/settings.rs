//! Process settings, from flags, the environment and a file, in that order of precedence.
//!
//! A setting is an option with an environment variable. A value from the settings file becomes the option's
//! default, so that any other source overrides it, and every value goes through the option's own parser.

#[cfg(test)]
mod table;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, Command, FromArgMatches as _};
use conveyor_model::Error;
use conveyor_planner::{Document, Setting};

use crate::args::embedding::Embedding;
use crate::args::{Args, SchemaCommand, help};
use crate::codes;
use crate::manifests::Failure;
use crate::output::{self, talk};

/// The commands that read a settings file.
const VERBS: [&str; 3] = ["router", "sidecar", "run"];

/// The option that names the settings file.
const FILE: &str = "config";

/// Largest settings file, in bytes.
const MAX_BYTES: u64 = 1 << 20;

/// Why there is nothing to run.
enum EarlyExit {
    Usage(clap::Error),
    Settings(Failure),
}

/// Parses the command line, environment and settings file, printing any error.
///
/// # Errors
/// The exit code, also if help was requested.
pub(crate) fn parse(line: Vec<OsString>) -> Result<(Args, Embedding), u8> {
    resolve(&line).map_err(|refused| match refused {
        EarlyExit::Usage(mut error) => {
            help::suggest(&mut error, &line);
            output::help(&error.render(), error.use_stderr(), &line);
            u8::try_from(error.exit_code()).unwrap_or(crate::exit::BAD_INPUT)
        }
        EarlyExit::Settings(Failure::Error(error)) => crate::exit::report(&error),
        EarlyExit::Settings(Failure::Diagnostics(all) | Failure::Unreachable(all)) => {
            all.iter().for_each(|d| talk(format_args!("{d}\n")));
            crate::exit::BAD_INPUT
        }
    })
}

/// The command line, with the defaults from the environment and from a settings file.
fn command_for(line: &[OsString]) -> Result<Command, EarlyExit> {
    let mut command = help::command();
    if std::env::var_os("HTTP_PORT").is_none() && std::env::var_os("GRAPHQL_PORT").is_some() {
        command =
            command.mut_subcommand("router", |of| of.mut_arg("http_port", |port| port.env("GRAPHQL_PORT")));
    }
    match settings_file(&command, line) {
        Some((verb, path)) => with_file(command, verb, &path).map_err(EarlyExit::Settings),
        None => Ok(command),
    }
}

fn resolve(line: &[OsString]) -> Result<(Args, Embedding), EarlyExit> {
    let matches = match (command_for(line)?.try_get_matches_from(line), without_kind(line)) {
        (Ok(matches), _) => matches,
        // Accept `describe pipeline NAME`, as `get` and other tools do.
        (Err(error), Some(shorter)) => {
            command_for(line)?.try_get_matches_from(shorter).map_err(|_| EarlyExit::Usage(error))?
        }
        (Err(error), None) => return Err(EarlyExit::Usage(error)),
    };
    let mut args = Args::from_arg_matches(&matches).map_err(EarlyExit::Usage)?;
    if let Some(schema) = matches.subcommand_matches("schema").filter(|schema| schema.subcommand().is_some())
    {
        let command = SchemaCommand::from_arg_matches(schema).map_err(EarlyExit::Usage)?;
        args.command = crate::args::Command::Schemas(command);
    }
    Ok((args, Embedding::of(&matches).map_err(EarlyExit::Usage)?))
}

/// The commands that take one pipeline.
const ABOUT_PIPELINES: [&str; 10] =
    ["delete", "describe", "drain", "graph", "history", "logs", "pause", "resume", "rollback", "tap"];

/// The line without the word `pipeline` before a pipeline's name.
fn without_kind(line: &[OsString]) -> Option<Vec<OsString>> {
    let verb = line.iter().position(|word| ABOUT_PIPELINES.iter().any(|verb| word == verb))?;
    let kind = line.iter().skip(verb).position(|word| word == "pipeline" || word == "pipelines")? + verb;
    Some([&line[..kind], &line[kind + 1..]].concat())
}

/// The command and its settings file, as far as the rest of the line can be parsed.
fn settings_file(command: &Command, line: &[OsString]) -> Option<(&'static str, PathBuf)> {
    // Parsing ends at the first unknown flag, so `command` must have all flags.
    let matches = command.clone().ignore_errors(true).try_get_matches_from(line).ok()?;
    let (verb, of) = matches.subcommand()?;
    let verb = VERBS.into_iter().find(|known| *known == verb)?;
    of.get_one::<PathBuf>(FILE).map(|path| (verb, path.clone()))
}

/// Applies the file's settings as defaults of a subcommand's options.
fn with_file(mut command: Command, verb: &str, path: &Path) -> Result<Command, Failure> {
    let text = read(path)?;
    let options = command.find_subcommand(verb).map(settings_of).unwrap_or_default();
    let document = Document { name: path.display().to_string(), text };
    let known: Vec<String> = options.iter().map(key).collect();
    let option = |name: &str| options.iter().find(|o| key(o) == name);
    let check = |s: &Setting| option(&s.name).map_or(Ok(()), |option| check_value(option, s));
    let all = conveyor_planner::settings(&document, &known, &check).map_err(Failure::Diagnostics)?;
    for setting in all {
        let Some(option) = option(&setting.name) else { continue };
        let id = option.get_id().clone();
        // Read once at startup, so what the parser keeps can live as long as the process.
        let values: Vec<&'static str> = setting.values.into_iter().map(|v| &*v.leak()).collect();
        command = command.mut_subcommand(verb, |of| {
            of.mut_arg(id, |option| {
                // A list is passed as one value, which the option splits as it does an environment variable.
                let option = option.required(false);
                if values.len() == 1 {
                    option.default_value(values[0])
                } else {
                    option.default_values(values)
                }
            })
        });
    }
    Ok(command)
}

fn read(path: &Path) -> Result<String, Error> {
    let unreadable = |e: std::io::Error| {
        Error::bad_input(codes::SETTINGS_FILE, "the settings file cannot be read")
            .in_split(path.display())
            .because(e)
    };
    let size = std::fs::metadata(path).map_err(unreadable)?.len();
    if size > MAX_BYTES {
        let why = format!("the settings file has {size} bytes; the limit is {MAX_BYTES}");
        return Err(Error::bad_input(codes::SETTINGS_FILE, why).in_split(path.display()));
    }
    std::fs::read_to_string(path).map_err(unreadable)
}

/// The options of a command that are settings.
fn settings_of(verb: &Command) -> Vec<Arg> {
    verb.get_arguments().filter(|o| o.get_env().is_some() && o.get_id() != FILE).cloned().collect()
}

/// The name of an option in a settings file: the flag's, in camel case.
fn key(option: &Arg) -> String {
    let mut key = String::new();
    let mut upper = false;
    for c in option.get_long().unwrap_or_default().chars() {
        match c {
            '-' => upper = true,
            c => {
                key.push(if upper { c.to_ascii_uppercase() } else { c });
                upper = false;
            }
        }
    }
    key
}

/// Whether an option accepts these values.
fn check_value(option: &Arg, setting: &Setting) -> Result<(), String> {
    let name = &setting.name;
    if matches!(option.get_action(), ArgAction::SetTrue) {
        let truth = matches!(setting.values.as_slice(), [value] if value == "true" || value == "false");
        return if truth { Ok(()) } else { Err(format!("`{name}` must be true or false")) };
    }
    if setting.values.len() != 1 && option.get_value_delimiter().is_none() {
        return Err(format!("`{name}` takes one value"));
    }
    let long = option.get_long().unwrap_or_default().to_owned().leak();
    let alone = Arg::new("value").long(&*long).value_parser(option.get_value_parser().clone());
    let alone = alone.value_delimiter(option.get_value_delimiter()).action(ArgAction::Append);
    let line = setting.values.iter().map(|value| format!("--{long}={value}"));
    let probe = Command::new("settings").no_binary_name(true).arg(alone);
    match probe.try_get_matches_from(line) {
        Ok(_) => Ok(()),
        Err(error) => {
            let text = error.to_string();
            let first = text.lines().next().unwrap_or_default();
            Err(first.trim_start_matches("error: ").replace(&format!("--{long} <value>"), name))
        }
    }
}

#[cfg(test)]
#[path = "settings/tests.rs"]
mod tests;
