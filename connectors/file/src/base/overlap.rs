//! Detects from settings and symlinks alone whether a sink and a source, or two sinks, use the same files.

use std::path::{Path as FsPath, PathBuf};

use glob::Pattern;

use crate::base::listing::{MATCH, is_pattern};
use crate::base::store::{local, unescape};

/// The canonical form of a path or URL, including the endpoint if one is set. `None` if it is not a valid
/// path.
pub(crate) fn name(endpoint: Option<&str>, path: &str) -> Option<String> {
    let path = path.strip_prefix("file://").map(unescape).unwrap_or_else(|| path.to_owned());
    if path.contains("://") {
        let endpoint = endpoint.unwrap_or_default();
        return Some(format!("{}/{}", endpoint.trim_end_matches('/'), path.trim_end_matches('/')));
    }
    local(&linked(FsPath::new(&path))).ok().map(|location| format!("/{}", location.path))
}

/// Resolves symlinks in the existing part of a path.
fn linked(path: &FsPath) -> PathBuf {
    let Ok(whole) = std::path::absolute(path) else { return path.to_owned() };
    let found = whole
        .ancestors()
        .find_map(|known| Some((known.canonicalize().ok()?, whole.strip_prefix(known).ok()?)));
    found.map_or_else(
        || whole.clone(),
        |(real, rest)| if rest.as_os_str().is_empty() { real } else { real.join(rest) },
    )
}

/// Whether a source with this pattern, canonicalized by [`name`], reads the file of this name.
pub(crate) fn covers(pattern: &str, name: &str) -> bool {
    if !pattern.split('/').any(is_pattern) {
        return name == pattern || FsPath::new(name).starts_with(pattern);
    }
    // Literal names may contain glob characters.
    let same = pattern.split('/').zip(name.split('/')).take_while(|(part, name)| part == name).count();
    let rest = |path: &str| path.split('/').skip(same).collect::<Vec<_>>().join("/");
    let (pattern, name) = (rest(pattern), &rest(name));
    if pattern.is_empty() {
        return true;
    }
    let all = if pattern == "**" || pattern.ends_with("/**") { format!("{pattern}/*") } else { pattern };
    Pattern::new(&all).is_ok_and(|pattern| pattern.matches_with(name, MATCH))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_file_has_one_name() {
        let plain = name(None, "/data/out/x.csv");
        for other in
            ["/data/out/./x.csv", "/data/in/../out/x.csv", "file:///data/out/x.csv", "/data//out/x.csv"]
        {
            assert_eq!(name(None, other), plain, "{other}");
        }
        let folder = tempfile::tempdir().expect("a folder");
        let real = folder.path().canonicalize().expect("it is there").join("real");
        std::fs::create_dir(&real).expect("a folder");
        let link = folder.path().join("link");
        std::os::unix::fs::symlink(&real, &link).expect("a link");
        let of = |path: &FsPath| name(None, &path.join("new/x.csv").display().to_string());
        assert_eq!(of(&link), of(&real));
        let here = Some("http://127.0.0.1:9000");
        assert_ne!(name(here, "s3://b/x.csv"), name(None, "s3://b/x.csv"));
    }

    #[test]
    fn a_source_covers_what_its_path_matches() {
        for pattern in ["/a", "/a/b", "/a/b/x.csv", "/a/*/*.csv", "/a/**", "/**/x.csv"] {
            assert!(covers(pattern, "/a/b/x.csv"), "{pattern}");
        }
        assert!(
            covers("/a/[x] y", "/a/[x] y/b.csv")
                && covers("/[x] a/*.csv", "/[x] a/b.csv")
                && covers("/a/x [1].csv", "/a/x [1].csv")
        );
        for pattern in ["/a/c", "/a/b/x", "/a/*.csv", "/a/b/*.json", "/a/b/x.csv/y"] {
            assert!(!covers(pattern, "/a/b/x.csv"), "{pattern}");
        }
    }
}
