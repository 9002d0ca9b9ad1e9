//! Stray files in a folder: a watching source skips and reports them, and a job names them in its error.

use std::fs;
use std::process::Command;

use conveyor_tests::binary;

#[test]
fn a_watched_folder_goes_on_and_a_job_says_how_to_leave_a_file_out() {
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path();
    fs::create_dir(here.join("in")).expect("a folder");
    fs::write(here.join("in/1.csv"), "a,b\n1,x\n").expect("a file");
    let run = |mode: &str, flags: &[&str]| {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {mode}}}\nspec:\n  mode: {mode}\n  checkpoint: {{interval: \
             200ms}}\n  source: {{name: in, file: {{path: in, pollInterval: 100ms}}}}\n  sink: {{name: out, file: {{path: {mode}, format: \
             csv}}}}\n"
        );
        fs::write(here.join("p.yaml"), text).expect("a manifest");
        let mut command: Command = binary::command().expect("a binary");
        let output = command.current_dir(here).args(["run", "-f", "p.yaml"]).args(flags).output();
        let output = output.expect("it starts");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (code, said) = run("streaming", &["--drain-when-idle", "1s"]);
    assert_eq!(code, Some(0), "{said}");
    fs::write(here.join("in/notes.txt"), "remember\n").expect("a file");
    fs::write(here.join("in/2.csv"), "a,b\n2,y\n").expect("a file");
    let (code, said) = run("streaming", &["--drain-when-idle", "1s"]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("has set 1 files aside") && said.contains("notes.txt"), "{said}");
    let files = fs::read_dir(here.join("streaming")).expect("an output").flatten().map(|entry| entry.path());
    let rows = files.filter(|path| path.is_file()).map(|path| fs::read_to_string(path).expect("a file"));
    assert_eq!(rows.map(|text| text.lines().count() - 1).sum::<usize>(), 2);

    let (code, said) = run("job", &[]);
    assert!(code == Some(2) && said.contains("notes.txt") && said.contains("in/*.csv"), "{said}");
}
