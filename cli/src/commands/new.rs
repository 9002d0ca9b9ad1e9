//! `new`: writes a folder with a small pipeline and its data, and for `new service` with a function.

use std::io::ErrorKind;
use std::path::Path;

use conveyor_model::{Error, Result};
use serde_json::json;

use crate::args::{Format, Global, Language, NewArgs};
use crate::codes;
use crate::output::{self, talk};

const MANIFEST: &str = include_str!("new/pipeline.yaml.in");
const DATA: &str = include_str!("new/orders.csv");
const SERVICE_MANIFEST: &str = include_str!("new/service.yaml.in");
const PYTHON: &str = include_str!("new/transform.py");
const GO: &str = include_str!("../../../sdk/go/internal/template/main.go");
const GO_MOD: &str = include_str!("../../../sdk/go/go.mod");
const GO_SUM: &str = include_str!("../../../sdk/go/go.sum");
/// A project gets its own copy of the Go SDK, which is in no registry.
const GO_SDK: [(&str, &str); 6] = [
    ("sdk/go.mod", GO_MOD),
    ("sdk/go.sum", GO_SUM),
    ("sdk/exchange.go", include_str!("../../../sdk/go/exchange.go")),
    ("sdk/server.go", include_str!("../../../sdk/go/server.go")),
    ("sdk/service.go", include_str!("../../../sdk/go/service.go")),
    ("sdk/wire.go", include_str!("../../../sdk/go/wire.go")),
];

/// Writes a folder into the current directory, and prints its files and the next command.
pub(super) fn run(global: &Global, args: &NewArgs) -> Result<()> {
    let (name, language) = chosen(args)?;
    let files = create(Path::new("."), name, language)?;
    let next = format!("conveyorctl run {name}");
    if args.output != Format::Text {
        return output::documents(vec![json!({"name": name, "files": files, "next": next})], args.output);
    }
    files.iter().try_for_each(|file| output::line(file))?;
    if !global.quiet {
        let first = match language {
            None => String::new(),
            Some(Language::Python) => {
                "install pyarrow with `python3 -m pip install pyarrow`, then ".to_owned()
            }
            Some(Language::Go) => format!("compile it with `go -C {name} build`, then "),
        };
        talk(format_args!(
            "{first}run it with `{next}`; `conveyorctl dlq show` then lists the rows that failed"
        ));
    }
    Ok(())
}

/// The folder's name, and the language of its service if it has one.
fn chosen(args: &NewArgs) -> Result<(&str, Option<Language>)> {
    if args.name == "service" {
        let language = args.language.unwrap_or(Language::Python);
        return Ok((args.project.as_deref().unwrap_or("service"), Some(language)));
    }
    if args.project.is_some() || args.language.is_some() {
        return Err(Error::bad_input(
            codes::NAME_INVALID,
            "only `new service` takes a second name or a language",
        )
        .help("write `conveyorctl new NAME`, or `conveyorctl new service NAME --language go`"));
    }
    Ok((&args.name, None))
}

/// The files of a project in the folder `root`, with their contents.
fn contents(name: &str, root: &str, language: Option<Language>) -> Vec<(&'static str, String)> {
    // A JSON string is also a YAML string.
    let path = |file: &str| json!(format!("{root}/{file}")).to_string();
    let (template, service, code) = match language {
        None => (MANIFEST, String::new(), Vec::new()),
        Some(Language::Python) => {
            let service = format!("python: {{file: {}, function: add_gross}}", path("transform.py"));
            (SERVICE_MANIFEST, service, vec![("transform.py", PYTHON.to_owned())])
        }
        Some(Language::Go) => {
            let head = format!(
                "module example/{name}\n\nrequire conveyor/service v0.0.0\n\nreplace conveyor/service => ./sdk"
            );
            let module = GO_MOD.replacen("module conveyor/service", &head, 1);
            let mut code =
                vec![("main.go", GO.to_owned()), ("go.mod", module), ("go.sum", GO_SUM.to_owned())];
            code.extend(GO_SDK.map(|(file, text)| (file, text.to_owned())));
            (SERVICE_MANIFEST, format!("command: {{run: [go, run, .], dir: {}}}", json!(root)), code)
        }
    };
    // From the last to the first, because a path may contain a placeholder.
    let mut manifest = template.replacen("$OUTPUT", &path("out"), 1);
    if language.is_some() {
        manifest = manifest.replacen("$SERVICE", &service, 1);
    }
    let manifest =
        manifest.replacen("$INPUT", &path("orders.csv"), 1).replacen("$NAME", &json!(name).to_string(), 1);
    [("pipeline.yaml", manifest), ("orders.csv", DATA.to_owned())].into_iter().chain(code).collect()
}

/// Returns the files that were written, relative to `parent`.
fn create(parent: &Path, name: &str, language: Option<Language>) -> Result<Vec<String>> {
    if !conveyor_planner::is_name(name) {
        let why = format!("`{}` is not a valid pipeline name", name.escape_debug());
        return Err(Error::bad_input(codes::NAME_INVALID, why)
            .help("use 1 to 63 lower-case letters, digits and `-`, with no `-` at either end"));
    }
    let failed = |e: std::io::Error| match e.kind() {
        ErrorKind::AlreadyExists => {
            Error::bad_input(codes::FOLDER_EXISTS, format!("`{name}` already exists"))
                .help("nothing was overwritten: choose another name, or move it away")
        }
        _ => Error::bad_input(codes::FOLDER_UNWRITABLE, format!("the folder `{name}` cannot be written"))
            .because(e)
            .help("run the command in a directory where you have write permission"),
    };
    let folder = std::path::absolute(parent.join(name)).map_err(failed)?;
    let files = contents(name, &folder.to_string_lossy(), language);
    std::fs::create_dir(&folder).map_err(failed)?;
    for (file, text) in &files {
        let path = folder.join(file);
        std::fs::create_dir_all(path.parent().unwrap_or(&folder)).map_err(failed)?;
        std::fs::write(path, text).map_err(failed)?;
    }
    Ok(files.iter().map(|(file, _)| format!("{name}/{file}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_folder_is_not_overwritten() {
        let parent = tempfile::tempdir().unwrap();
        let manifest = parent.path().join(&create(parent.path(), "demo", None).unwrap()[0]);
        std::fs::write(&manifest, "edited").unwrap();
        assert_eq!(create(parent.path(), "demo", None).unwrap_err().code(), "folder-exists");
        assert_eq!(std::fs::read_to_string(&manifest).unwrap(), "edited");
    }

    #[test]
    fn an_invalid_name_writes_nothing() {
        let parent = tempfile::tempdir().unwrap();
        for name in ["", "My Pipeline", "a/b", ".", "demo-", &"a".repeat(64)] {
            assert_eq!(create(parent.path(), name, None).unwrap_err().code(), "name-invalid", "{name}");
        }
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
    }
}
