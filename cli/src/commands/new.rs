//! `new`: writes a folder with a small pipeline and its data.

use std::io::ErrorKind;
use std::path::Path;

use conveyor_model::{Error, Result};
use serde_json::json;

use crate::args::{Format, Global};
use crate::codes;
use crate::output::{self, talk};

const MANIFEST: &str = include_str!("new/pipeline.yaml.in");
const DATA: &str = include_str!("new/orders.csv");

/// Writes the folder `name` into the current directory, and prints its files and the next command.
pub(super) fn run(global: &Global, name: &str, format: Format) -> Result<()> {
    let files = create(Path::new("."), name)?;
    let next = format!("conveyorctl run {name}");
    if format != Format::Text {
        return output::documents(vec![json!({"name": name, "files": files, "next": next})], format);
    }
    files.iter().try_for_each(|file| output::line(file))?;
    if !global.quiet {
        talk(format_args!("run it with `{next}`; `conveyorctl dlq show` then lists the rows that failed"));
    }
    Ok(())
}

/// Returns the files that were written, relative to `parent`.
fn create(parent: &Path, name: &str) -> Result<[String; 2]> {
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
    let root = folder.to_string_lossy();
    // A JSON string is also a YAML string.
    let manifest = MANIFEST
        .replacen("$OUTPUT", &json!(format!("{root}/out")).to_string(), 1)
        .replacen("$INPUT", &json!(format!("{root}/orders.csv")).to_string(), 1)
        .replacen("$NAME", &json!(name).to_string(), 1);
    std::fs::create_dir(&folder).map_err(failed)?;
    let files = [("pipeline.yaml", manifest.as_str()), ("orders.csv", DATA)];
    files.iter().try_for_each(|(file, text)| std::fs::write(folder.join(file), text)).map_err(failed)?;
    Ok(files.map(|(file, _)| format!("{name}/{file}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_existing_folder_is_not_overwritten() {
        let parent = tempfile::tempdir().unwrap();
        let [manifest, _] = create(parent.path(), "demo").unwrap().map(|file| parent.path().join(file));
        std::fs::write(&manifest, "edited").unwrap();
        assert_eq!(create(parent.path(), "demo").unwrap_err().code(), "folder-exists");
        assert_eq!(std::fs::read_to_string(&manifest).unwrap(), "edited");
    }

    #[test]
    fn an_invalid_name_writes_nothing() {
        let parent = tempfile::tempdir().unwrap();
        for name in ["", "My Pipeline", "a/b", ".", "demo-", &"a".repeat(64)] {
            assert_eq!(create(parent.path(), name).unwrap_err().code(), "name-invalid", "{name}");
        }
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
    }
}
