//! A stored restore record can be read back, and takes effect once.

use std::path::Path;

use conveyor_model::manifest::ManifestRef;
use conveyor_model::{Epoch, Watermark};
use conveyor_raft::ClusterState;
use parking_lot::Mutex;

use super::*;

/// A log that fails to answer every other command.
#[derive(Default)]
struct Moody(Mutex<(ClusterState, u32)>);

#[async_trait::async_trait]
impl Log for Moody {
    async fn propose(&self, command: Command) -> Result<Outcome> {
        let mut state = self.0.lock();
        state.1 += 1;
        if state.1.is_multiple_of(2) {
            return Err(Error::unavailable("no-leader", "nobody leads"));
        }
        Ok(state.0.apply(&command))
    }

    async fn read(&self, pipeline: &PipelineId) -> Result<Option<PipelineState>> {
        Ok(self.0.lock().0.pipelines().get(pipeline).cloned())
    }

    async fn list(&self) -> Result<Vec<(PipelineId, PipelineState)>> {
        Ok(Vec::new())
    }
}

fn order() -> RestoreIntent {
    let entry = |name: &str, over_deleted| Entry {
        namespace: "default".into(),
        name: name.into(),
        state: PipelineState {
            version: 3,
            plan: Some(ManifestRef { key: "plans/a".into(), sha256: "aa".into() }),
            incarnation: Incarnation(8),
            next_epoch: 5,
            watermark: Some(Watermark(7)),
            forgotten: Some(Epoch(2)),
            life: "0123456789abcdef0123456789abcdef".into(),
            ..PipelineState::default()
        },
        over_deleted,
    };
    let entries = vec![entry("orders", None), entry("flights", Some(Incarnation(2)))];
    RestoreIntent::new("backup 0011223344556677".into(), 1_700_000_000_000_000, entries)
}

#[test]
fn the_form_in_the_store_is_stable() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/restore-1.json");
    let written = order().to_json().expect("JSON");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&golden, &written).expect("a golden file");
    }
    let kept = std::fs::read(golden).expect("a golden file");
    assert_eq!(String::from_utf8_lossy(&written), String::from_utf8_lossy(&kept));
    assert_eq!(RestoreIntent::read(&kept).expect("read"), order());
    let later = String::from_utf8(kept).expect("text").replace("\"format\":1", "\"format\":2");
    assert_eq!(RestoreIntent::read(later.as_bytes()).expect_err("refused").code(), "restore-unreadable");
}

#[tokio::test(start_paused = true)]
async fn all_is_entered_however_moody_the_log_is_and_what_others_have_taken_is_named() {
    let log = Moody::default();
    // `flights` was never used here, so there is no deleted pipeline that it could follow. That does not matter.
    order().execute(&log, || ()).await.expect("all is entered");
    assert_eq!(log.0.lock().0.pipelines().len(), 2);
    let before = log.0.lock().0.clone();
    order().execute(&log, || ()).await.expect("the same again");
    assert_eq!(log.0.lock().0, before);

    // One of them is deleted on purpose: a note that was left in the store does not bring it back.
    let delete = Command::DeletePipeline {
        pipeline: PipelineId::new("default", "flights"),
        expect_version: 3,
        published: false,
    };
    assert_eq!(log.0.lock().0.apply(&delete), Outcome::Done);
    let error = order().execute(&log, || ()).await.expect_err("it has no place");
    assert_eq!(error.code(), "restore-overtaken");
    assert!(
        error.to_string().contains("default/flights") && !error.to_string().contains("orders"),
        "{error}"
    );
}
