//! Help as it is shown: verbs in groups, options under headings, lines of at most 80 columns, and usage without what the environment may
//! give. [`command`] is the command line that has all of this.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory as _};

use super::Args;

/// Columns of a line of help.
pub const WIDTH: usize = 80;

/// The verbs as `--help` lists them.
const GROUPS: [(&str, &[&str]); 4] = [
    ("On this machine", &["new", "run", "validate", "plan", "doctor", "graph", "get", "schema"]),
    (
        "In a cluster",
        &[
            "apply", "describe", "history", "pause", "resume", "drain", "rollback", "delete", "top", "tap",
            "logs", "cluster", "backup", "api",
        ],
    ),
    ("Rows that failed", &["dlq"]),
    ("Set-up", &["router", "sidecar", "certs", "context", "completion"]),
];

/// Options that many verbs have, and the heading that they stand under.
const HEADINGS: [(&str, &[&str]); 4] = [
    ("Which cluster", &["context", "endpoint", "ca", "token_file"]),
    ("Data directory", &["data_dir", "store", "store_settings"]),
    ("Certificates and tokens", &["tls_ca", "tls_cert", "tls_key", "tokens", "insecure"]),
    ("Messages", &["verbose", "quiet", "log_json", "no_color"]),
];

/// What other tools call a verb.
const SYNONYMS: [(&str, &[&str]); 17] = [
    ("new", &["init", "example", "scaffold"]),
    ("get", &["status", "list", "ls", "ps", "state"]),
    ("describe", &["show", "info", "inspect"]),
    ("run", &["start", "exec", "execute", "launch"]),
    ("pause", &["stop", "suspend", "halt"]),
    ("resume", &["restart", "unpause", "continue"]),
    ("delete", &["rm", "remove", "destroy", "uninstall"]),
    ("apply", &["create", "deploy", "submit", "install", "update"]),
    ("validate", &["check", "lint", "verify", "test"]),
    ("plan", &["diff", "explain", "preview"]),
    ("history", &["versions", "revisions", "rollout"]),
    ("tap", &["watch", "peek", "follow"]),
    ("logs", &["log", "journal"]),
    ("top", &["stats", "metrics", "monitor"]),
    ("dlq", &["replay", "errors", "dead-letters", "deadletters", "purge"]),
    ("context", &["config", "login", "use"]),
    ("certs", &["cert", "tls"]),
];

/// The command line with its help in order.
pub fn command() -> Command {
    let command = with_usage(Args::command().term_width(WIDTH), "conveyorctl").mut_args(under_heading);
    let header = command.get_styles().get_header();
    let mut verbs = String::new();
    for (title, names) in GROUPS {
        verbs.push_str(&format!("{header}{title}:{header:#}\n"));
        for name in names {
            let about = command.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let literal = command.get_styles().get_literal();
            verbs.push_str(&format!("  {literal}{name:<10}{literal:#}  {about}\n"));
        }
        verbs.push('\n');
    }
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{verbs}{header}Options:{header:#}\n{{options}}\n\n`conveyorctl COMMAND --help` \
         has the options of a command."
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

/// Gives all verbs below a command a usage line of their own: clap's names what the environment gives as if it had to be typed.
fn with_usage(command: Command, path: &str) -> Command {
    command.mut_subcommands(|verb| {
        let path = format!("{path} {}", verb.get_name());
        if verb.has_subcommands() {
            return with_usage(verb, &path);
        }
        let verb = verb.mut_args(under_heading);
        // Those that take manifests say it themselves.
        let own = verb.clone().render_usage().to_string().contains(" -f <");
        if own { verb } else { verb.clone().override_usage(usage(&verb, &path)) }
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

/// Names the verb that was probably meant, where there is none of the name that was typed.
pub fn suggest(error: &mut clap::Error, line: &[std::ffi::OsString]) {
    let (ErrorKind::InvalidSubcommand, Some(ContextValue::String(typed))) =
        (error.kind(), error.get(ContextKind::InvalidSubcommand))
    else {
        return;
    };
    let typed = typed.clone();
    let root = Args::command();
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
            // Also a misspelt word of other tools.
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

/// The verb with the fewest letters that are wrong, at most half of them; of equally near ones that which begins in the same way.
fn nearest<'a>(typed: &str, names: &[&'a str]) -> Option<&'a str> {
    let near = conveyor_expr::nearest(typed, names.iter().copied());
    let swapped = || {
        // Of three letters two that have changed places are many.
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

/// A text with its long lines broken, below where their last column begins. Escape sequences take no room.
pub fn fitted(text: &str) -> String {
    let mut all = String::with_capacity(text.len() + 64);
    for (number, line) in text.split('\n').enumerate() {
        if number > 0 {
            all.push('\n');
        }
        if visible_width(line) <= WIDTH { all.push_str(line) } else { all.push_str(&wrap(line)) }
    }
    all
}

/// Characters that are seen.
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

/// The words of a text; `[env: NAME=]` is one, as it is looked for.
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
    // The last column begins behind two spaces.
    let column = line[begin..].find("  ").map(|at| {
        let gap = &line[begin + at..];
        begin + at + gap.len() - gap.trim_start().len()
    });
    let indent = column.map_or(begin, |at| visible_width(&line[..at]));
    let (indent, mut text) = match column {
        // Too little room is left behind a long option.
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
