//! Applies, resets and rollbacks that could lose rows or leave a cluster half changed.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use anyhow::Result;
use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::servers::free_address;
use tempfile::TempDir;

/// A cluster, and the address to which clients post rows.
struct Setup {
    cluster: Cluster,
    folder: TempDir,
    address: SocketAddr,
}

impl Setup {
    fn new(sidecars: u32) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let cluster = Cluster::start(&Options { routers: 1, sidecars, ..Options::default() }, folder.path())?;
        Ok(Self { cluster, folder, address: free_address()? })
    }

    /// Runs a command that must end with `code`, and returns its messages.
    #[track_caller]
    fn ctl(&self, code: i32, line: &str) -> String {
        let mut command = self.cluster.ctl(&line.split(' ').collect::<Vec<_>>()).expect("a binary");
        let done = command.current_dir(self.folder.path()).output().expect("it starts");
        let said = String::from_utf8_lossy(&done.stderr).into_owned();
        assert_eq!(done.status.code(), Some(code), "{line}: {said}");
        said
    }

    fn write(&self, kind: &str, name: &str, spec: &str) -> Result<()> {
        let text = format!(
            "{{apiVersion: etl.router/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
        );
        Ok(fs::write(self.folder.path().join(format!("{name}.yaml")), text)?)
    }

    /// Writes `p.yaml` with more keys in its spec and in its sink.
    fn pushed(&self, spec: &str, sink: &str) -> Result<()> {
        let spec = format!(
            "{spec} checkpoint: {{interval: 200ms}}, sink: {{name: out, file: {{{sink} path: out, format: ndjson}}}}, \
             source: {{name: in, http: {{listen: '{}'}}, schema: {{v: int64}}}}",
            self.address
        );
        self.write("Pipeline", "p", &spec)
    }

    fn post(&self, value: u32) -> Result<()> {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", "-H", "content-type: application/json", "-d"]);
        curl.args([format!("{{\"v\":{value}}}"), format!("http://{}/", self.address)]);
        self.cluster.wait("an acknowledgement", |_| curl.output().ok()?.status.success().then_some(()))
    }

    fn published(&self, text: &str) -> Result<()> {
        self.cluster.wait(text, |_| {
            let mut files = fs::read_dir(self.folder.path().join("out")).ok()?.flatten();
            files
                .any(|file| fs::read_to_string(file.path()).is_ok_and(|rows| rows.contains(text)))
                .then_some(())
        })
    }
}

#[test]
fn a_reset_keeps_rows_that_clients_have_posted() -> Result<()> {
    let it = Setup::new(1)?;
    it.pushed("", "")?;
    it.ctl(0, "apply p.yaml --wait 60s");
    it.post(11)?;
    it.ctl(0, "apply p.yaml --reset --wait 60s");
    it.post(22)?;
    it.pushed("", "existing: replace,")?;
    assert!(it.ctl(2, "apply p.yaml --reset").contains("reset-loses-rows"));
    // The setting would also act on the earlier reset.
    it.ctl(0, "apply p.yaml");
    assert!(it.cluster.wait_phase("p", "failed")?.to_string().contains("cannot read its rows again"));
    it.pushed("", "")?;
    it.ctl(0, "apply p.yaml --wait 60s");
    it.post(33)?;
    ["33", "22", "11"].into_iter().try_for_each(|value| it.published(value))
}

#[test]
fn totals_survive_a_refused_reset_and_an_edit_that_never_started() -> Result<()> {
    let it = Setup::new(1)?;
    let totals = |more: &str| {
        format!("steps: [{{name: t, aggregate: {{emit: updates, compute: {{n: count(*){more}}}}}}}],")
    };
    it.pushed(&totals(", total: sum(v)"), "")?;
    it.ctl(0, "apply p.yaml --wait 60s");
    it.post(700)?;
    assert!(it.ctl(2, "apply p.yaml --reset").contains("reset-loses-rows"));
    it.pushed(&(totals("") + " placement: {labels: {name: none}},"), "")?;
    it.ctl(0, "apply p.yaml");
    it.cluster.wait_phase("p", "pending")?;
    assert!(!it.ctl(0, "rollback p --to 1").contains("warning"));
    it.post(9)?;
    it.published("709")?;

    it.pushed(&totals(""), "")?;
    it.ctl(0, "apply p.yaml --wait 60s");
    it.post(1)?;
    assert!(it.ctl(2, "rollback p --to 1").contains("state-would-be-lost"));
    assert!(it.ctl(0, "rollback p --to 1 --accept-state-loss").contains("warning"));
    Ok(())
}

#[test]
fn a_cluster_without_sidecars_takes_all_pipelines_or_none_and_backs_up_its_objects() -> Result<()> {
    let it = Setup::new(0)?;
    let spec = |steps: &str| {
        format!(
            "source: {{name: in, generator: {{}}}}, steps: [{steps}], sink: {{name: out, blackhole: {{}}}}"
        )
    };
    it.write("Pipeline", "b", &spec(""))?;
    it.ctl(0, "apply b.yaml");
    it.write("Pipeline", "a", &spec("{aggregate: {emit: updates, compute: {n: count(*)}}}"))?;
    it.write("Pipeline", "b", &spec("{filter: absent > 0}"))?;
    it.ctl(2, "apply a.yaml b.yaml");
    assert_eq!(it.cluster.get("/v1/pipelines")?["items"].as_array().map(Vec::len), Some(1));
    it.write("Pipeline", "b", &spec("{filter: id > 0}"))?;
    it.ctl(0, "apply a.yaml b.yaml");
    assert_eq!(it.cluster.status("a")?["version"], 1);
    assert_eq!(it.cluster.status("b")?["version"], 2);

    assert_eq!(it.cluster.get("/v1/cluster/backup")?["format"], 3);
    it.write("Sink", "s", "blackhole: {}")?;
    it.ctl(0, "apply s.yaml");
    assert_eq!(it.cluster.get("/v1/cluster/backup")?["objects"].as_array().map(Vec::len), Some(1));
    Ok(())
}

/// Lets a pipeline archive a file for each day, each in a checkpoint of its own. Day 1 creates the pipeline.
fn archive(it: &Setup, days: std::ops::Range<u32>) -> Result<()> {
    fs::create_dir_all(it.folder.path().join("in"))?;
    let spec = "mode: job, laterRuns: incremental, source: {name: in, file: {path: 'in/*.ndjson'}}, \
                sink: {name: out, file: {path: out, format: ndjson, existing: replace}}";
    it.write("Pipeline", "p", spec)?;
    for day in days {
        fs::write(it.folder.path().join(format!("in/{day}.ndjson")), format!("{{\"v\":{day}}}\n"))?;
        it.ctl(0, if day == 1 { "apply p.yaml --wait 60s" } else { "resume p --wait 60s" });
        it.published(&format!(":{day}"))?;
        it.cluster.wait_phase("p", "finished")?;
    }
    Ok(())
}

#[test]
fn a_job_does_not_resume_into_an_older_copy_of_its_output() -> Result<()> {
    let it = Setup::new(1)?;
    let shell = |line: &str| {
        conveyor_tests::failure::succeed(Command::new("sh").args(["-c", line]).current_dir(it.folder.path()))
    };
    archive(&it, 1..2)?;
    shell("cp -r out backup")?;
    archive(&it, 2..3)?;
    shell(r#"rm -r out && mv backup out && echo '{"v":3}' > in/3.ndjson"#)?;
    for words in [["resume", "p"], ["apply", "p.yaml"]] {
        let done = it.cluster.ctl(&words)?.current_dir(it.folder.path()).output()?;
        assert!(
            !done.status.success() && String::from_utf8_lossy(&done.stderr).contains("output-gone"),
            "{done:?}"
        );
    }
    it.ctl(0, "apply p.yaml --accept-state-loss --wait 60s");
    it.published(":3")?;
    it.ctl(0, "apply p.yaml --reset --wait 60s");
    it.published(":2")
}
