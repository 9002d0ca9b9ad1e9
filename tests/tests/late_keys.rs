//! Streams over files whose content changes after the start.

use std::fs;

use super::rig::{Form, Rig};

fn manifest(rig: &Rig, file: &str, schema: &str) {
    rig.manifest(&format!(
        "mode: streaming\ncheckpoint: {{interval: 100ms}}\nsource: {{name: in, file: {{{file}}}, schema: {{{schema}}}}}
sink: {{name: out, file: {{path: out, format: ndjson}}}}"
    ));
}

fn output(rig: &Rig) -> String {
    let files = fs::read_dir(rig.path("out")).into_iter().flatten().flatten().map(|entry| entry.path());
    files.filter(|path| path.extension() == Some("ndjson".as_ref())).flat_map(fs::read_to_string).collect()
}

#[test]
fn a_record_with_a_new_key_is_a_dead_letter_until_the_schema_has_it() {
    let (mut rig, usual) = (Rig::new(Form::Run, &[]), "{\"id\":1,\"o\":{\"a\":1}}\n".repeat(100));
    fs::write(rig.path("a.ndjson"), &usual).unwrap();
    manifest(&rig, "path: '*.ndjson'", "");
    rig.start();
    rig.wait("the first file", || (output(&rig) == usual).then_some(()));
    let new = "{\"id\":2,\"o\":{\"a\":1},\"new\":7}\n{\"id\":3,\"o\":{\"a\":1,\"b\":8}}\n";
    fs::write(rig.path("b.ndjson"), [new, &usual].concat().repeat(3)).unwrap();
    rig.wait("the second file", || (output(&rig).lines().count() >= 400).then_some(()));
    rig.drain();
    assert_eq!((output(&rig), rig.letters().len()), (usual.repeat(4), 6));
    manifest(&rig, "path: '*.ndjson'", "new: int64, o: 'struct<a: int64, b: int64>'");
    rig.replay();
    assert_eq!(["\"new\":7", "\"b\":8"].map(|value| output(&rig).matches(value).count()), [3, 3]);
}

#[test]
fn the_hole_in_a_truncated_log_is_skipped() {
    let mut rig = Rig::new(Form::Run, &[]);
    fs::write(rig.path("app.log"), "\0".repeat(9 << 20) + "{\"id\":1}\n").unwrap();
    manifest(&rig, "path: app.log, follow: true, format: ndjson", "id: int64");
    rig.start();
    rig.wait("the line", || (output(&rig) == "{\"id\":1}\n").then_some(()));
    rig.drain();
    assert_eq!(rig.letters().len(), 0);
}
