//! URLs and query parameters that are secrets, against servers that repeat them.

use std::path::Path;

use serde_json::json;

use super::peer::{Api, Message};
use super::{QUICK, TO_FILES, id, lines, put, written};
use crate::rig::{Form, MANIFEST, Rig, assert_each_once};

/// Panics if a file below the folder has the word that all secrets of these tests have, unless it is a secret's own file.
fn assert_nothing_stored(folder: &Path) {
    for path in std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()) {
        if path.is_dir() {
            assert_nothing_stored(&path);
        } else if path.extension().is_none_or(|end| end != "secret") {
            let bytes = std::fs::read(&path).expect("a file");
            assert!(!String::from_utf8_lossy(&bytes).contains("sesame"), "{}", path.display());
        }
    }
}

#[test]
fn a_poll_resumes_when_its_url_becomes_a_secret_and_when_that_is_renewed() {
    // The key that is valid, and the first page that fails.
    let api = Api::start(("plain", 1), |(key, failing), request| {
        let page = request.param("page").unwrap_or(0);
        let own = format!("/{key}/rows?sign={key}%2B");
        if !request.target().starts_with(&own) || page >= *failing {
            return Some(Message::answer(400, format!("cannot serve {} with {key}+", request.target())));
        }
        let answer = Message::answer(200, json!([{"id": page}]));
        Some(if page < 3 {
            answer.with("link", format!("<{own}&page={}>; rel=next", page + 1))
        } else {
            answer
        })
    });
    let rig = Rig::new(Form::Run, &[]);
    let url = |key: &str| format!("http://{}/{key}/rows?sign={key}%2B", api.address);
    let manifest = |url: &str| {
        let source = format!("source: {{name: in, http: {{url: {url}, paging: {{by: link}}}}}}");
        rig.manifest(&format!("mode: job\n{QUICK}\n{source}\n{TO_FILES}"));
    };
    manifest(&format!("'{}'", url("plain")));
    rig.refused(&["run", MANIFEST]);
    manifest("{secret: {file: url.secret}}");
    for (key, failing) in [("plain", 2), ("old-sesame", 3)] {
        *api.state() = (key, failing);
        put(&rig, "url.secret", &url(key));
        let said = rig.refused(&["run", MANIFEST]);
        assert!(
            said.contains("the secret URL `url.secret` answers 400") && !said.contains("sesame"),
            "{said}"
        );
        assert_eq!(said.contains("has a new value"), key != "plain", "{said}");
        assert_each_once(written(&rig).iter().map(id), failing as u64);
    }
    assert_nothing_stored(&rig.path(""));
    *api.state() = ("new-sesame", 4);
    put(&rig, "url.secret", &url("new-sesame"));
    rig.ok(&["run", MANIFEST]);
    assert_each_once(written(&rig).iter().map(id), 4);
}

#[test]
fn a_sink_fills_in_its_url_and_hides_the_secret_query() {
    let api = Api::start(Vec::new(), |taken, request| {
        let Some(path) = request.target().strip_suffix("?api_key=open%2Fsesame") else {
            return Some(Message::answer(401, ""));
        };
        if path == "/rows/1" {
            return Some(Message::answer(422, format!("open/sesame may not write {}", request.target())));
        }
        taken.push(path.to_owned());
        Some(Message::answer(303, "").with("location", "/receipts/1"))
    });
    let rig = Rig::new(Form::Run, &[("API_KEY", "open/sesame")]);
    put(&rig, "in.ndjson", &format!("{}{{\"id\":9}}\n", lines(0..3)));
    let manifest = |query: &str, settings: &str| {
        let http = format!("url: 'http://{}/rows/{{key}}{query}', format: object, {settings}", api.address);
        let source = "source: {name: in, file: {path: in.ndjson}}";
        rig.manifest(&format!("mode: job\n{QUICK}\n{source}\nsink: {{name: out, http: {{{http}}}}}"));
    };
    manifest("?api_key=plain", "");
    let said = rig.ok(&["plan", MANIFEST]).stderr;
    let advice =
        said.split('`').find(|part| part.starts_with("secretQuery: ")).unwrap_or_else(|| panic!("{said}"));
    manifest("", advice);
    let said = rig.ok(&["run", MANIFEST]).stderr;
    assert!(!said.contains("sesame") && !said.contains("literally"), "{said}");
    api.state().sort();
    assert_eq!(*api.state(), ["/rows/0", "/rows/2"]);
    let letters = json!(rig.letters()).to_string();
    assert!(
        letters.contains("*** may not write /rows/1?api_key=***") && letters.contains("http-url-value"),
        "{letters}"
    );
    assert_nothing_stored(&rig.path(""));
}
