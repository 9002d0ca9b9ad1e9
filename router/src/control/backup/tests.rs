//! Backups of every version are readable, and corruption is distinguished from a newer format.

use std::path::Path;

use conveyor_model::Incarnation;
use conveyor_model::log::Phase;

use super::*;

/// Backups as versions have written them. The first one is from before the field `by_engine`.
const GOLDEN: [&str; 3] = ["before-the-release", "first-release", "newest"];

fn golden(name: &str) -> Value {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("testdata/backups/{name}.json"));
    serde_json::from_slice(&std::fs::read(path).expect("a golden file")).expect("JSON")
}

fn code(document: Value) -> &'static str {
    Backup::read(document).expect_err("refused").code()
}

/// The same document with a checksum that holds.
fn signed(mut document: Value) -> Value {
    document["sha256"] = checksum(&document).expect("JSON").into();
    document
}

#[test]
fn backups_of_all_versions_are_read() {
    for name in GOLDEN {
        let document = golden(name);
        let backup = Backup::read(document.clone()).unwrap_or_else(|e| panic!("{name}: {e}"));
        let [gone, job, stream] = &backup.pipelines[..] else { panic!("{name}: three pipelines") };
        assert_eq!((gone.state.plan.as_ref(), gone.state.incarnation), (None, Incarnation(2)), "{name}");
        assert_eq!((job.state.phase, job.state.is_settled()), (Phase::Finished, true), "{name}");
        assert_eq!(stream.state.committed.as_ref().map(|c| c.epoch.0), Some(41), "{name}");
        assert_eq!((stream.state.phase, stream.state.by_engine), (Phase::Paused, false), "{name}");
        let life = if name == "newest" { "0123456789abcdef0123456789abcdef" } else { "" };
        assert_eq!(job.state.life, life, "{name}");
        assert_eq!(json(&backup).expect("JSON"), document, "{name}: it is kept as it was written");
    }
}

#[test]
fn pipelines_are_written_as_they_always_were() {
    let mut document = golden("newest");
    let read = Backup::read(document.clone()).expect("read");
    let pipelines = read.pipelines.iter().map(|saved| (saved.id(), saved.state.clone())).collect();
    let written = Backup::write(&read.cluster, read.taken_at_us, pipelines, &StoredObjects::default());
    document["format"] = NEWEST.into();
    document["objects"] = json!([]);
    assert_eq!(
        serde_json::to_string(&written.expect("written")).expect("JSON"),
        signed(document).to_string()
    );
}

#[test]
fn damage_is_told_apart_from_what_a_later_version_has_written() {
    for name in GOLDEN {
        let text = golden(name).to_string();
        let damaged = |from: &str, to: &str| {
            let other = text.replacen(from, to, 1);
            assert_ne!(other, text, "{name}: {from}");
            Backup::parse(other.as_bytes()).expect_err("refused").code()
        };
        assert_eq!(damaged("\"next_epoch\":42", "\"next_epoch\":43"), "backup-damaged");
        assert_eq!(damaged("conveyor", "conveyer"), "backup-damaged");
        assert_eq!(damaged("takenAtUs", "takenAt"), "backup-damaged");
        assert_eq!(damaged("\"pending\":null,", ""), "backup-damaged", "a field is missing");
        assert_eq!(damaged("\"pending\":null", "\"pending\":null,\"more\":1"), "backup-damaged");
        assert_eq!(
            Backup::parse(&text.as_bytes()[..text.len() / 2]).expect_err("cut").code(),
            "backup-damaged"
        );

        // With a checksum that holds, nothing is damaged.
        let mut later = golden(name);
        later["pipelines"][1]["state"]["moreThanIsKnown"] = 1.into();
        assert_eq!(code(signed(later)), "backup-format", "{name}: a field more");
        let mut later = golden(name);
        later["pipelines"][1]["state"]["history"][0]["what"] = "unheard_of".into();
        assert_eq!(code(signed(later)), "backup-format", "{name}: a value more");
        let mut later = golden(name);
        later["format"] = 4.into();
        assert_eq!(code(signed(later)), "backup-format", "{name}: a higher format");
    }
    for strange in ["[]", "", "{}", "7"] {
        assert_eq!(
            Backup::parse(strange.as_bytes()).expect_err("refused").code(),
            "backup-damaged",
            "{strange}"
        );
    }
}

#[test]
fn tools_may_sort_the_fields() {
    fn sorted(value: Value) -> Value {
        match value {
            Value::Object(fields) => {
                let mut fields: Vec<_> =
                    fields.into_iter().map(|(name, value)| (name, sorted(value))).collect();
                fields.sort_by(|a, b| a.0.cmp(&b.0));
                Value::Object(fields.into_iter().collect())
            }
            Value::Array(items) => items.into_iter().map(sorted).collect(),
            other => other,
        }
    }
    for name in GOLDEN {
        let other = sorted(golden(name));
        assert_ne!(other.to_string(), golden(name).to_string());
        let read = Backup::read(other).unwrap_or_else(|e| panic!("{name}: {e}"));
        assert_eq!(read.pipelines, Backup::read(golden(name)).expect("read").pipelines);
    }
}
