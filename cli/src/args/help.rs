//! Formats help: grouped commands, options under headings, at most 80 columns, and usage lines without what
//! the environment may supply. [`command`] builds the command line with all of this applied.

mod examples;
mod short_run;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory as _, Subcommand as _};

use super::{Args, SchemaCommand};

/// Width of help text, in columns.
pub(crate) const WIDTH: usize = 80;

/// The command groups that `--help` lists.
const GROUPS: [(&str, &[&str]); 4] = [
    (
        "On this machine",
        &[
            "new",
            "import",
            "run",
            "sql",
            "validate",
            "test",
            "plan",
            "doctor",
            "verify",
            "cutover",
            "graph",
            "lineage",
            "get",
            "schema",
            "test-service",
        ],
    ),
    (
        "In a cluster",
        &[
            "apply",
            "describe",
            "history",
            "pause",
            "resume",
            "drain",
            "rollback",
            "savepoint",
            "offsets",
            "delete",
            "top",
            "tap",
            "logs",
            "dashboard",
            "cluster",
            "backup",
            "api",
        ],
    ),
    ("Rows that failed or were removed", &["dlq", "trash"]),
    ("Set-up", &["router", "sidecar", "certs", "context", "completion"]),
];

/// Options shared by many commands, with their headings.
const HEADINGS: [(&str, &[&str]); 4] = [
    ("Which cluster", &["context", "endpoint", "ca", "token_file"]),
    ("Data directory", &["data_dir", "store", "store_settings"]),
    (
        "Certificates and tokens",
        &["tls_ca", "tls_cert", "tls_key", "http_tls_cert", "http_tls_key", "tokens", "insecure"],
    ),
    ("Messages", &["verbose", "quiet", "log_json", "events", "no_color"]),
];

/// Other tools' names for our commands.
const SYNONYMS: [(&str, &[&str]); 17] = [
    ("new", &["init", "example", "scaffold"]),
    ("get", &["status", "list", "ls", "ps", "state"]),
    ("describe", &["show", "info", "inspect"]),
    ("run", &["start", "exec", "execute", "launch"]),
    ("pause", &["stop", "suspend", "halt"]),
    ("resume", &["restart", "unpause", "continue"]),
    ("delete", &["rm", "remove", "destroy", "uninstall"]),
    ("apply", &["create", "deploy", "submit", "install", "update"]),
    ("validate", &["check", "lint"]),
    ("plan", &["diff", "explain", "preview"]),
    ("history", &["versions", "revisions", "rollout"]),
    ("tap", &["watch", "peek", "follow"]),
    ("logs", &["log", "journal"]),
    ("top", &["stats", "metrics", "monitor"]),
    ("dlq", &["replay", "errors", "dead-letters", "deadletters", "purge"]),
    ("context", &["config", "login", "use"]),
    ("certs", &["cert", "tls"]),
];

/// The command line, with its help formatted.
pub(crate) fn command() -> Command {
    let named = SchemaCommand::augment_subcommands(Command::new("schema"));
    let command =
        Args::command().mut_subcommand("schema", |verb| verb.subcommands(named.get_subcommands().cloned()));
    let command = super::embedding::Embedding::add_to(command);
    let command = with_usage(command.term_width(WIDTH), "conveyorctl").mut_args(under_heading);
    let command = short_run::shorten(examples::add_to(command));
    let header = command.get_styles().get_header();
    let mut verbs = String::new();
    for (title, names) in GROUPS {
        verbs.push_str(&format!("{header}{title}:{header:#}\n"));
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let literal = command.get_styles().get_literal();
            verbs.push_str(&format!("  {literal}{name:<12}{literal:#}  {about}\n"));
        }
        verbs.push('\n');
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} \
         {{usage}}\n\n{verbs}{header}Options:{header:#}\n{{options}}\n\n`conveyorctl COMMAND --help` shows the \
         options of a command."
    );
    command.help_template(StyledStr::from(template))
}

fn under_heading(option: Arg) -> Arg {
    let heading = HEADINGS.iter().find(|(_, ids)| ids.contains(&option.get_id().as_str()));
    match heading {
        Some((heading, _)) => option.help_heading(*heading),
        None => option,
    }
}

/// Sets a custom usage line on all subcommands: clap's shows options from the environment as required.
fn with_usage(command: Command, path: &str) -> Command {
    command.mut_subcommands(|verb| {
        let path = format!("{path} {}", verb.get_name());
        if verb.has_subcommands() {
            return with_usage(verb, &path);
        }
        let verb = verb.mut_args(under_heading);
        // Commands that take manifests set their own usage.
        if verb.get_overridden_usage().is_some() {
            return verb;
        }
        let line = usage(&verb, &path);
        verb.override_usage(line)
    })
}

fn usage(verb: &Command, path: &str) -> String {
    let mut text = path.to_owned();
    let name = |option: &Arg| {
        let names = option.get_value_names().unwrap_or_default();
        names.first().map_or_else(|| option.get_id().to_string().to_uppercase(), ToString::to_string)
    };
    let needed = |option: &&Arg| option.is_required_set() && option.get_env().is_none();
    for option in verb.get_arguments().filter(|o| !o.is_positional()).filter(needed) {
        text.push_str(&format!(" --{} <{}>", option.get_long().unwrap_or_default(), name(option)));
    }
    for place in verb.get_positionals() {
        let name = name(place);
        text.push_str(&if place.is_required_set() { format!(" <{name}>") } else { format!(" [{name}]") });
    }
    text.push_str(" [OPTIONS]");
    text
}

/// Suggests the intended command when an unknown one was typed.
pub(crate) fn suggest(error: &mut clap::Error, line: &[std::ffi::OsString]) {
    let (ErrorKind::InvalidSubcommand, Some(ContextValue::String(typed))) =
        (error.kind(), error.get(ContextKind::InvalidSubcommand))
    else {
        return;
    };
    let typed = typed.clone();
    let root = command();
    let mut within = &root;
    for word in line.iter().skip(1).filter_map(|word| word.to_str()).take_while(|word| *word != typed) {
        within = within.find_subcommand(word).unwrap_or(within);
    }
    let names: Vec<&str> =
        within.get_subcommands().filter(|verb| !verb.is_hide_set()).map(Command::get_name).collect();
    let synonyms = SYNONYMS.iter().filter(|(verb, _)| names.contains(verb));
    let verb_of =
        |word: &str| synonyms.clone().find(|(_, others)| others.contains(&word)).map(|(verb, _)| *verb);
    let manifest = typed.ends_with(".yaml") || typed.ends_with(".yml");
    let meant = match verb_of(&typed) {
        None if manifest && names.contains(&"run") => Some("run"),
        None => nearest(&typed, &names).or_else(|| {
            // Also match misspellings of other tools' names.
            let words = synonyms.clone().flat_map(|(_, others)| others.iter().copied());
            conveyor_expr::nearest(&typed, words.filter(|word| word.len() > 4)).and_then(verb_of)
        }),
        known => known,
    };
    match meant {
        Some(verb) => {
            let verbs = ContextValue::Strings(vec![verb.to_owned()]);
            error.insert(ContextKind::SuggestedSubcommand, verbs);
        }
        None => drop(error.remove(ContextKind::SuggestedSubcommand)),
    }
}

/// The command with the fewest wrong letters, at most half of them. Ties go to the one with the same start.
fn nearest<'a>(typed: &str, names: &[&'a str]) -> Option<&'a str> {
    let near = conveyor_expr::nearest(typed, names.iter().copied());
    let swapped = || {
        // In a three-letter word, one transposition would exceed the limit.
        let mut letters: Vec<char> = typed.chars().collect();
        letters.sort_unstable();
        names.iter().copied().find(|name| {
            let mut of: Vec<char> = name.chars().collect();
            of.sort_unstable();
            of == letters
        })
    };
    let begins = || names.iter().copied().find(|name| typed.len() > 2 && name.starts_with(typed));
    swapped().or(near).or_else(begins)
}

/// Wraps long lines, indenting to the start of their last column. Escape sequences have no width.
pub(crate) fn fitted(text: &str) -> String {
    let mut all = String::with_capacity(text.len() + 64);
    for (number, line) in text.split('\n').enumerate() {
        if number > 0 {
            all.push('\n');
        }
        if visible_width(line) <= WIDTH { all.push_str(line) } else { all.push_str(&wrap(line)) }
    }
    all
}

/// Number of visible characters.
fn visible_width(text: &str) -> usize {
    let mut seen = 0;
    let mut escaped = false;
    for c in text.chars() {
        match c {
            '\u{1b}' => escaped = true,
            'm' if escaped => escaped = false,
            _ if escaped => {}
            _ => seen += 1,
        }
    }
    seen
}

/// Splits a text into words. `[env: NAME=]` is kept as one, so that it can be searched for.
fn words(text: &str) -> Vec<&str> {
    let mut all = Vec::new();
    let mut left = text.trim();
    while !left.is_empty() {
        let bracket = left.starts_with('[').then(|| left.find(']').map(|at| at + 1)).flatten();
        let end = bracket.or_else(|| left.find(' ')).unwrap_or(left.len());
        all.push(&left[..end]);
        left = left[end..].trim_start();
    }
    all
}

fn wrap(line: &str) -> String {
    let begin = line.len() - line.trim_start().len();
    // The last column starts after two spaces.
    let column = line[begin..].find("  ").map(|at| {
        let gap = &line[begin + at..];
        begin + at + gap.len() - gap.trim_start().len()
    });
    let indent = column.map_or(begin, |at| visible_width(&line[..at]));
    let (indent, mut text) = match column {
        // A long option leaves too little room after it.
        Some(at) if indent > WIDTH / 2 => (10, format!("{}\n{}", line[..at].trim_end(), " ".repeat(10))),
        Some(at) => (indent, line[..at].to_owned()),
        None => (indent, line[..begin].to_owned()),
    };
    let mut used = indent;
    for word in words(&line[column.unwrap_or(begin)..]) {
        let wide = visible_width(word);
        if used > indent && used + 1 + wide > WIDTH {
            text.push('\n');
            text.push_str(&" ".repeat(indent));
            used = indent;
        } else if used > indent {
            text.push(' ');
            used += 1;
        }
        text.push_str(word);
        used += wide;
    }
    text
}

#[cfg(test)]
#[path = "help/tests.rs"]
mod tests;
