//! The pure parts of the controller: bundles, decisions and statuses.

mod runs;

use conveyor_api::open::PipelineSummary;
use conveyor_api::views::Finding;
use serde_json::json;

use super::decide::{Ids, Step};
use super::status::Report;
use super::*;
use crate::conditions::timestamp;

fn put(cache: &mut Cache, kind: Kind, name: &str, spec: Value) {
    let metadata = json!({"namespace": "shop", "name": name, "creationTimestamp": timestamp(0)});
    cache.put(kind, kind.typed(json!({"metadata": metadata, "spec": spec})));
}

fn wanted(mut spec: Value) -> Wanted {
    (spec["source"], spec["sink"]) = (json!({"generator": {}}), json!({"blackhole": {}}));
    let mut cache = Cache::default();
    put(&mut cache, Kind::PIPELINE, "p", spec);
    let resource = cache.get(Kind::PIPELINE, "shop", "p").unwrap().clone();
    Wanted {
        bundle: Arc::new(Bundle::of(&resource, &cache)),
        resource,
        sidecars: 2,
        revision: None,
        run: None,
        history: Arc::default(),
        problem: None,
    }
}

/// The pipeline after its first apply.
fn seen(first: &Wanted, phase: &str, reason: &str) -> PipelineSummary {
    let summary = json!({
        "namespace": "shop", "name": "p", "version": 1, "incarnation": 1, "sidecars": [],
        "phase": phase, "reason": reason, "managedBy": "kubernetes",
    });
    recorded(serde_json::from_value(summary).unwrap(), first.apply(None, 0).unwrap().ids)
}

fn recorded(mut seen: PipelineSummary, ids: Ids) -> PipelineSummary {
    seen.done.extend(ids.into_iter().map(|(name, id)| (name.to_owned(), id)));
    seen
}

#[test]
fn routers_get_the_zone_of_sql_and_not_that_of_the_schedule() {
    let mut spec = json!({"mode": "job", "schedule": "@daily", "timeZone": "Asia/Tokyo"});
    let scheduled = wanted(spec.clone());
    assert!(!scheduled.manifest().contains("Zone"), "{}", scheduled.manifest());
    spec["sqlTimeZone"] = "Europe/Berlin".into();
    let zoned = wanted(spec);
    let sent = zoned.manifest();
    let zones = Vec::from_iter(sent.lines().filter(|line| line.contains("Zone")));
    assert!(
        matches!(zones[..], [only] if only.contains("timeZone") && only.contains("Europe/Berlin")),
        "{sent}"
    );
    assert_ne!(zoned.bundle.hash, scheduled.bundle.hash);
}

#[test]
fn a_bundle_follows_names_through_transforms_and_takes_only_its_own_secrets() {
    let mut cache = Cache::default();
    let bundle = |cache: &Cache| Bundle::of(cache.get(Kind::PIPELINE, "shop", "p").unwrap(), cache);
    let file = |name| json!({"file": {"path": format!("{}/{name}", crate::cluster::SECRETS_FOLDER)}});
    let mask = json!({"mask": {"key": {"secret": {"name": "s", "key": "k"}}}});
    put(
        &mut cache,
        Kind::PIPELINE,
        "p",
        json!({"source": file("bank_a_b"), "steps": ["t"], "sink": {"ref": "out"}}),
    );
    put(&mut cache, Kind::TRANSFORM, "t", json!({"steps": [{"use": "t"}, {"lookup": {"table": "l"}}, mask]}));
    assert!(bundle(&cache).problem.unwrap().message.ends_with("EtlLookup l, EtlSink out"));
    put(&mut cache, Kind::LOOKUP, "l", file("shop_a_b"));
    put(&mut cache, Kind::SINK, "out", json!({}));
    assert!(bundle(&cache).problem.unwrap().message.starts_with("EtlSink out: spec: one of"));
    put(&mut cache, Kind::SINK, "out", json!({"blackhole": {}}));
    assert_eq!(bundle(&cache).problem, None);
    assert_eq!(Vec::from_iter(bundle(&cache).secrets), ["shop_a_b", "shop_s_k"]);
}

#[test]
fn a_credential_has_a_copy_for_each_server() {
    let key = |url: &str| {
        let sink = json!({"http": {"url": url, "token": {"secret": {"name": "api", "key": "k"}}}});
        let mut cache = Cache::default();
        put(&mut cache, Kind::PIPELINE, "p", json!({"source": {"generator": {}}, "sink": sink}));
        let bundle = Bundle::of(cache.get(Kind::PIPELINE, "shop", "p").unwrap(), &cache);
        let key = bundle.secrets.last().unwrap().replace("shop_api_", "");
        assert!(bundle.text_with(None, |_| {}).contains(&key));
        key
    };
    assert_eq!(key("https://a.invalid/x"), key("https://a.invalid/y?z"));
    assert_ne!(key("https://a.invalid/x"), key("https://b.invalid/x"));
}

#[test]
fn the_secrets_of_the_operator_are_not_copied() {
    let of = |manager| Some(json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": manager}}}));
    assert!(secrets::usable(of("Helm")).is_ok());
    assert!(secrets::usable(of(crate::kubernetes::MANAGER)).is_err());
}

#[test]
fn reset_and_consent_are_valid_once() {
    let first = wanted(json!({"reset": "a"}));
    assert!(!first.apply(None, 0).unwrap().reset);
    let running = seen(&first, "running", "");
    assert_eq!(first.apply(Some(&running), 0), None);
    let second = wanted(json!({"reset": "b", "acceptStateLoss": "b"})).apply(Some(&running), 0).unwrap();
    assert!(second.reset && second.accept_state_loss);
    let edited = wanted(json!({"reset": "b", "acceptStateLoss": "b", "parallelism": 3}));
    let third = edited.apply(Some(&recorded(running, second.ids)), 0).unwrap();
    assert!(!third.reset && !third.accept_state_loss);
}

#[test]
fn a_restart_pauses_and_resumes_once() {
    let (first, second) = (wanted(json!({"restart": "a"})), wanted(json!({"restart": "b"})));
    assert_eq!(first.step(&seen(&first, "running", ""), 0), None);
    assert_eq!(second.step(&seen(&first, "running", ""), 0), Some(Step::Pause));
    assert_eq!(second.step(&seen(&first, "draining", ""), 0), None);
    let Some(Step::Resume(ids)) = second.step(&seen(&first, "failed", ""), 0) else { panic!("not resumed") };
    assert_eq!(second.step(&recorded(seen(&first, "running", ""), ids), 0), None);
}

#[test]
fn only_what_a_caller_paused_is_resumed() {
    let (plain, suspended) = (wanted(json!({})), wanted(json!({"suspend": true})));
    assert!(suspended.apply(None, 0).unwrap().deferred);
    assert_eq!(suspended.step(&seen(&plain, "running", ""), 0), Some(Step::Pause));
    assert_eq!(suspended.step(&seen(&plain, "paused", "paused by admin"), 0), None);
    assert_eq!(plain.step(&seen(&plain, "paused", "paused by admin"), 0), Some(Step::Resume(Vec::new())));
    assert_eq!(plain.step(&seen(&plain, "paused", "too many rows fail [dlq-ratio]"), 0), None);
}

#[test]
fn missed_runs_count_as_one() {
    let job = wanted(json!({"mode": "job", "schedule": "* * * * *"}));
    assert_eq!([59, 60].map(|now| job.apply(None, now).unwrap().deferred), [true, false]);
    let finished = seen(&job, "finished", "");
    let Some(Step::Resume(ids)) = job.step(&finished, 610) else { panic!("not started") };
    let finished = recorded(finished, ids);
    assert_eq!((job.step(&finished, 659), job.next_run(Some(&finished))), (None, Some(660)));
}

#[test]
fn only_streaming_pipelines_follow_the_sidecars() {
    for (mode, follows) in [("streaming", true), ("job", false)] {
        let before = wanted(json!({"mode": mode, "parallelismPerSidecar": 2}));
        let (running, after) = (seen(&before, "running", ""), Wanted { sidecars: 3, ..before });
        assert_eq!((after.apply(Some(&running), 0).is_some(), after.parallelism()), (follows, Some(6)));
    }
}

#[test]
fn a_pipeline_stays_in_the_cluster_that_has_its_state() {
    let mut cache = Cache::default();
    ["a", "b"].into_iter().for_each(|name| put(&mut cache, Kind::CLUSTER, name, json!({})));
    let found =
        |bound, named| home(&cache, "shop", bound, named).map(|(key, why)| (key.1, why.is_some())).ok();
    assert_eq!(found("", None), None);
    assert_eq!(found("shop/a", None), Some(("a".to_owned(), false)));
    assert_eq!(found("shop/a", Some("shop/b")), Some(("a".to_owned(), true)));
    assert_eq!(found("shop/gone", Some("shop/b")), None);
}

#[test]
fn pods_are_reported_only_where_they_can_be_the_cause() {
    let plain = wanted(json!({}));
    for (phase, reason) in [("running", "Running"), ("pending", "PodsBlocked"), ("failed", "Failed")] {
        let (seen, mut status) = (seen(&plain, phase, ""), Value::Null);
        Report { seen: Some(&seen), pods: Some("exceeded quota"), ..Report::default() }.write(
            &mut status,
            &plain,
            0,
        );
        assert_eq!(status["conditions"][0]["reason"], reason);
    }
}

#[test]
fn a_failed_pipeline_is_tried_once_on_new_sidecars() {
    let [old, new] = ["a", "b"].map(|hash| Wanted { revision: Some(hash.to_owned()), ..wanted(json!({})) });
    let failed = seen(&old, "failed", "");
    assert_eq!(old.step(&failed, 0), None);
    assert_eq!(new.apply(Some(&failed), 0), None);
    assert_eq!(new.step(&seen(&old, "finished", ""), 0), None);
    let Some(Step::Resume(ids)) = new.step(&failed, 0) else { panic!("not resumed") };
    assert_eq!(new.step(&recorded(failed, ids), 0), None);
}

fn finding(code: &str, help: &str) -> Finding {
    let finding = json!({
        "severity": "warning", "code": code, "message": "", "help": help, "length": 1, "path": "", "line": 1, "column": 1,
    });
    serde_json::from_value(finding).unwrap()
}

#[test]
fn only_its_own_name_lets_a_new_pipeline_repeat_rows() {
    let is_checked =
        |consent, seen| wanted(json!({"acceptStateLoss": consent})).apply(seen, 0).unwrap().must_not_repeat;
    assert_eq!(["", "old", "p"].map(|consent| is_checked(consent, None)), [true, true, false]);
    let running = seen(&wanted(json!({})), "running", "");
    assert!(!is_checked("old", Some(&running)));
    let problem = |code| Problem::of_repetition(&[finding(code, "")], "p");
    assert!(problem("rows-again").unwrap().message.ends_with(r#"`spec.acceptStateLoss: "p"`"#));
    assert_eq!(problem("other"), None);
}

#[test]
fn missing_input_is_told_by_code_and_field() {
    let count = |code: &str, path: &str| {
        let found = Finding {
            severity: "error".to_owned(),
            path: path.to_owned(),
            message: "in/lookups/[no-files].csv".to_owned(),
            ..finding(code, "")
        };
        Bundle::default().sources_without_files("", &[found])
    };
    assert_eq!(count("no-files", "spec.source.file"), 1);
    assert_eq!(count("no-files", "spec.steps[0].lookup.file"), 0);
    assert_eq!(count("path-not-allowed", "spec.source.file"), 0);
}

#[test]
fn advice_names_the_fields_of_the_cluster() {
    let refused = finding("path-not-allowed", "allow a folder with the routers' --allow-folder");
    assert!(Bundle::default().describe("", &refused).contains("with `volumes` and `volumeMounts`"));
}

#[test]
fn each_night_is_an_instance_and_none_is_skipped() {
    const DAY: i64 = 86_400;
    let mut job = wanted(json!({
        "mode": "job", "schedule": "@daily", "steps": [{"filter": "day = ${params.day}"}],
        "params": {"day": {"type": "date"}}, "values": {"day": "${schedule.previousDate}"},
    }));
    job.choose_run([].iter(), 1);
    assert!(job.apply(None, 1).unwrap().deferred);
    let (mut all, now) = (Vec::new(), 3 * DAY);
    for day in ["1970-01-01", "1970-01-02", "1970-01-03"] {
        job.choose_run(all.iter(), now);
        let name = format!("p--day-{day}");
        assert!(job.manifest().contains(&name) && job.manifest().contains(&format!("day: \"{day}\"")));
        assert!(!job.apply(None, now).unwrap().deferred);
        let night = |phase| PipelineSummary { name: name.clone(), ..seen(&job, phase, "") };
        let Some(Step::Resume(ids)) = job.step(&night("running"), now) else { panic!("not recorded") };
        let [failed, finished] = ["failed", "finished"].map(|phase| recorded(night(phase), ids.clone()));
        let same_day = job.run.unwrap() + DAY - 1;
        job.choose_run(all.iter().chain([&failed]), same_day);
        assert_eq!((job.id().name, job.step(&failed, same_day)), (name, None));
        all.push(finished);
    }
    job.choose_run(all.iter(), now);
    assert_eq!((job.apply(all.last(), now), job.next_run(all.last())), (None, Some(4 * DAY)));
}

#[test]
fn a_savepoint_is_restored_once_and_not_by_a_new_pipeline() {
    let restore = |spec, seen| wanted(spec).apply(seen, 0).and_then(|apply| apply.restore);
    assert_eq!(restore(json!({"savepoint": "good"}), None), None);
    let fork = restore(json!({"savepoint": "other/good@2", "acceptDuplicates": "other/good"}), None).unwrap();
    assert_eq!((fork.savepoint.as_str(), fork.accept_duplicates), ("other/good", false));
}
