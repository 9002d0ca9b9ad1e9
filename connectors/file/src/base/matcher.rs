//! Matches files below a folder against a path by name alone, as [`listing`](crate::base::listing) does.

use conveyor_model::Result;
use glob::Pattern;

use crate::base::listing::{MATCH, RESERVED, is_internal, is_marker, is_pattern, means, pattern};

/// One part of a path.
enum Segment {
    /// A literal name.
    Name(String),
    /// One level with wildcards; `*` skips marker files.
    Level(Pattern, bool),
    /// `**` and the rest of the pattern, and whether it matches everything below.
    Below(Pattern, bool),
}

/// A path pattern, relative to its base folder.
pub(crate) struct Matcher {
    /// The folder, or the one file, without wildcards.
    pub(crate) base: String,
    /// There are no wildcards: it may also be the name of one file.
    pub(crate) plain: bool,
    rest: Vec<Segment>,
    /// Some part of the pattern matches hidden names.
    hidden: bool,
}

impl Matcher {
    /// Parses a location's path. A path without wildcards is treated as a folder.
    /// Fails with `BadInput` for a malformed glob.
    pub(crate) fn new(path: &str) -> Result<Self> {
        let mut parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let literal = parts.iter().take_while(|part| !is_pattern(part)).count();
        let base = parts[..literal].join("/");
        let plain = literal == parts.len();
        if plain {
            parts.push("**");
        }
        let mut rest = Vec::new();
        for (at, part) in parts.iter().enumerate().skip(literal) {
            rest.push(match *part {
                "**" => {
                    let open = parts.last() == Some(&"**");
                    let text = parts[at..].join("/") + if open { "/*" } else { "" };
                    Segment::Below(pattern(&text)?, open)
                }
                part if is_pattern(part) => Segment::Level(pattern(part)?, part == "*"),
                part => Segment::Name(part.to_owned()),
            });
            if *part == "**" {
                break;
            }
        }
        let hidden = parts[literal..].iter().any(|part| part.starts_with('.'));
        Ok(Self { base, plain, rest, hidden })
    }

    /// The components from the base to a path; `None` if the path is not below it.
    pub(crate) fn below<'a>(&self, path: &'a str) -> Option<Vec<&'a str>> {
        let rest = path.strip_prefix(&*self.base)?;
        let below = self.base.is_empty() || rest.is_empty() || rest.starts_with('/');
        below.then(|| rest.split('/').filter(|name| !name.is_empty()).collect())
    }

    /// Whether the pattern matches the file at a path.
    pub(crate) fn names_path(&self, path: &str) -> bool {
        self.below(path).is_some_and(|names| names.is_empty() && self.plain || self.names(&names))
    }

    /// Whether files below this folder, given as components from the base, may match.
    pub(crate) fn enters(&self, names: &[&str]) -> bool {
        for (at, name) in names.iter().enumerate() {
            let last = at + 1 == self.rest.len();
            match self.rest.get(at) {
                Some(Segment::Below(pattern, open)) => {
                    return names[at..].iter().all(|name| {
                        !(is_internal(name, pattern)
                            || *open && is_marker(name)
                            || !self.hidden && name.starts_with('.'))
                    });
                }
                Some(Segment::Level(..)) if *name == RESERVED => return false,
                Some(part) if last && part.is_called(name) => return names[at + 1..].iter().all(is_open),
                Some(part) if !last && part.takes(name) => {}
                _ => return false,
            }
        }
        true
    }

    /// Whether this file, given as components from the base, matches.
    pub(crate) fn names(&self, names: &[&str]) -> bool {
        for (at, part) in self.rest.iter().enumerate() {
            let Some(name) = names.get(at) else { return false };
            let is_last = at + 1 == self.rest.len() && names.len() > at + 1;
            if is_last && part.is_called(name) {
                // A folder whose literal name looks like a glob.
                return names[at + 1..].iter().all(is_open);
            }
            match part {
                Segment::Below(pattern, open) => {
                    let hidden = |name: &&str| is_internal(name, pattern) || *open && is_marker(name);
                    return !names[at..].iter().any(hidden)
                        && pattern.matches_with(&names[at..].join("/"), MATCH);
                }
                part if !part.takes(name) => return false,
                Segment::Level(..) if *name == RESERVED && at + 1 < names.len() => return false,
                _ => {}
            }
        }
        names.len() == self.rest.len()
    }
}

/// Whether a name is included when a whole folder is read.
fn is_open(name: &&str) -> bool {
    *name != RESERVED && !is_marker(name) && !name.starts_with('.')
}

impl Segment {
    /// Whether a name literally equals the glob.
    fn is_called(&self, name: &str) -> bool {
        matches!(self, Segment::Level(pattern, _) if pattern.as_str() == name)
    }

    fn takes(&self, name: &str) -> bool {
        match self {
            Segment::Name(wanted) => wanted == name,
            Segment::Level(pattern, whole) => means(pattern, name) && !(*whole && is_marker(name)),
            Segment::Below(..) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files below `/d` that a path matches.
    fn named(path: &str) -> Vec<&'static str> {
        let shape = Matcher::new(path).unwrap();
        let all = [
            "a.csv",
            ".a.csv",
            "_done",
            "x=1/b.csv",
            "_x=1/b.csv",
            "_tmp/b.csv",
            ".tmp/b.csv",
            "_conveyor/b.csv",
            "x/y/c.csv",
        ];
        let found = all.into_iter().filter(|file| {
            let base: Vec<&str> = shape.base.split('/').collect();
            let names: Vec<&str> = std::iter::once("d").chain(file.split('/')).collect();
            names.starts_with(&base) && {
                let names = &names[base.len()..];
                let entered = (1..names.len()).all(|depth| shape.enters(&names[..depth]));
                assert!(entered || !shape.names(names), "{path} names {file} and does not get there");
                shape.names(names)
            }
        });
        found.collect()
    }

    #[test]
    fn a_folder_and_wildcards_name_what_they_should() {
        let whole = ["a.csv", "x=1/b.csv", "_x=1/b.csv", "x/y/c.csv"];
        assert_eq!(named("/d"), whole);
        assert_eq!(named("d/**"), whole);
        assert_eq!(named("d/*"), ["a.csv"]);
        assert_eq!(named("d/*.csv"), ["a.csv"]);
        assert_eq!(named("d/*/*.csv"), ["x=1/b.csv", "_x=1/b.csv"]);
        assert_eq!(named("d/_*/*.csv"), ["_x=1/b.csv", "_tmp/b.csv"]);
        assert_eq!(named("d/.tmp/*.csv"), [".tmp/b.csv"]);
        assert_eq!(named("d/**/*.csv"), ["a.csv", "x=1/b.csv", "_x=1/b.csv", "_tmp/b.csv", "x/y/c.csv"]);
        assert_eq!(named("d/**/y/*"), ["x/y/c.csv"]);
        assert_eq!(named("d/x*/b.csv"), ["x=1/b.csv"]);
        let odd = Matcher::new("d/[x] y").unwrap();
        for (path, wanted) in [
            ("d/[x] y/a.csv", true),
            ("d/[x] y/z/a.csv", true),
            ("d/[x] y/_tmp", false),
            ("d/x y/a.csv", false),
        ] {
            assert_eq!(odd.names_path(path), wanted, "{path}");
            assert_eq!(
                odd.enters(&path.split('/').skip(1).take(1).collect::<Vec<_>>()),
                path.contains('['),
                "{path}"
            );
        }
    }
}
