//! Automated style checks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use conveyor_tests::source_text::{code_only, functions, strings_only, without_tests};
use conveyor_tests::workspace::{files, root, short};

fn rust_files() -> Vec<(PathBuf, String)> {
    let all = files(&["rs"]).expect("the tree can be listed");
    all.into_iter().map(|path| (path.clone(), read(&path))).collect()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", short(path)))
}

/// Code that never runs for users: integration tests, benches, this crate.
fn is_test_code(path: &Path) -> bool {
    let path = short(path);
    path.split('/')
        .any(|part| part == "tests" || part == "benches" || part == "tests.rs" || part == "testing")
}

/// The pairs of a crate's top-level modules that import each other, as `<crate> <module> <module>`.
fn cycles() -> Vec<String> {
    let mut imports = BTreeSet::new();
    for (path, text) in rust_files().into_iter().filter(|(path, _)| !is_test_code(path)) {
        let path = short(&path);
        let Some((package, file)) = path.split_once("/src/") else { continue };
        let first_word = |text: &str| {
            text.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect::<String>()
        };
        for rest in without_tests(&code_only(&text)).split("crate::").skip(1) {
            let list = rest.strip_prefix('{').and_then(|list| list.split(';').next());
            let used = list.map_or(vec![rest], |list| list.split(',').collect());
            imports.extend(
                used.into_iter().map(|used| (package.to_owned(), first_word(file), first_word(used))),
            );
        }
    }
    let both =
        imports.iter().filter(|(of, a, b)| a < b && imports.contains(&(of.clone(), b.clone(), a.clone())));
    both.map(|(of, a, b)| format!("{of} {a} {b}")).collect()
}

#[test]
fn no_further_modules_import_each_other() {
    let (list, actual) = (root().join("tests/module-cycles.txt"), cycles());
    let known = read(&list);
    let new = Vec::from_iter(actual.iter().filter(|cycle| !known.lines().any(|line| line == *cycle)));
    assert!(new.is_empty(), "move what both modules need into a third: {new:#?}");
    assert_eq!(
        Vec::from_iter(known.lines()),
        actual,
        "remove the cycles that are gone from {}",
        short(&list)
    );
}

#[test]
fn every_test_file_is_part_of_a_test_program() {
    let folder = root().join("tests").join("tests");
    let (main, manifest) = (read(&folder.join("main.rs")), read(&root().join("tests/Cargo.toml")));
    for entry in std::fs::read_dir(folder).expect("the tests can be listed") {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        assert!(
            name == "main"
                || manifest.contains(&format!("[[test]]\nname = \"{name}\""))
                || main.contains(&format!("mod {name};")),
            "add `mod {name};` to tests/tests/main.rs"
        );
    }
}

#[test]
fn every_file_says_what_it_is() {
    let silent: Vec<_> =
        rust_files().iter().filter(|(_, t)| !t.starts_with("//! ")).map(|(p, _)| short(p)).collect();
    assert!(silent.is_empty(), "these do not open with `//! ` and a sentence: {silent:?}");
}

#[test]
fn nothing_is_left_half_done() {
    let marks = ["TODO", "FIXME", "XXX", "HACK"].map(|m| format!("{m}:"));
    let calls = ["todo", "unimplemented", "dbg"].map(|c| format!("{c}!("));
    let mut wrong = Vec::new();
    for (path, text) in rust_files() {
        let code = code_only(&text);
        for (number, line) in text.lines().enumerate() {
            let comment = line.find("//").map_or("", |at| &line[at..]);
            let bare = ["TODO", "FIXME"]
                .iter()
                .any(|m| comment.split(|c: char| !c.is_alphanumeric()).any(|w| w == *m));
            // This file names what it looks for.
            if (bare || marks.iter().any(|m| comment.contains(m))) && !path.ends_with("tidy.rs") {
                wrong.push(format!("{}:{}: a note instead of the work", short(&path), number + 1));
            }
        }
        for (number, line) in code.lines().enumerate() {
            if calls.iter().any(|c| line.contains(c.as_str())) || line.contains("#[ignore") {
                wrong.push(format!("{}:{}: `{}`", short(&path), number + 1, line.trim()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn nothing_is_unwrapped_outside_tests() {
    let mut wrong = Vec::new();
    for (path, text) in rust_files().into_iter().filter(|(path, _)| !is_test_code(path)) {
        for (number, line) in without_tests(&code_only(&text)).lines().enumerate() {
            if line.contains(".unwrap()") || line.contains(".expect(\"\")") {
                wrong.push(format!("{}:{}: say why it cannot fail, with expect", short(&path), number + 1));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn error_codes_are_constants() {
    let uses = [
        "bad_input(",
        "runtime(",
        "Error::unavailable(",
        "Error::fenced(",
        "Error::corrupt(",
        "Error::exhausted(",
        "Error::new(",
        "error_help(",
        "code() ==",
        "code() !=",
        "code ==",
        "code !=",
    ];
    let mut wrong = Vec::new();
    for (path, text) in rust_files() {
        if path.ends_with("src/codes.rs") {
            for (name, value) in
                text.lines().filter_map(|line| line.split_once("const ")?.1.split_once(": &str = "))
            {
                assert_eq!(
                    format!("\"{}\";", name.to_lowercase().replace('_', "-")),
                    value,
                    "{}",
                    short(&path)
                );
            }
        }
        if is_test_code(&path)
            || path.ends_with("testing.rs")
            || short(&path).contains("examples/")
            || short(&path).contains("conformance")
        {
            continue;
        }
        let code = code_only(text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default());
        for (at, found) in uses.iter().flat_map(|call| code.match_indices(call)) {
            let after = text[at + found.len()..].trim_start();
            let after = after
                .strip_prefix("Kind::")
                .and_then(|rest| rest.split_once(','))
                .map_or(after, |(_, rest)| rest);
            if after.trim_start().starts_with('"') {
                wrong.push(format!("{}:{}", short(&path), code[..at].lines().count()));
            }
        }
    }
    assert!(wrong.is_empty(), "declare these codes in the crate's `codes.rs`: {wrong:#?}");
}

#[test]
fn no_file_names_a_place_on_one_machine() {
    let places = ["root", "work", "home"].map(|p| format!("/{p}/"));
    let mut wrong = Vec::new();
    for path in files(&["rs", "md", "toml", "yaml", "yml", "py", "proto", "sh", "service"])
        .expect("the tree can be listed")
    {
        for (number, line) in read(&path).lines().enumerate() {
            let starts = |place: &String| {
                line.match_indices(place.as_str()).any(|(at, _)| {
                    // `https://example/work/x` and `{root}/work/` are not absolute paths.
                    !line[..at].ends_with(|c: char| {
                        c.is_alphanumeric() || ['.', '}', '_', '-', '*', '>', '/'].contains(&c)
                    })
                })
            };
            if places.iter().any(starts) {
                wrong.push(format!("{}:{}: {}", short(&path), number + 1, line.trim()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn no_merge_is_left_undone() {
    let marks = ["<", ">"].map(|sign| format!("{} ", sign.repeat(7)));
    let all = files(&["rs", "md", "yaml", "yml", "toml", "proto", "py", "sh", "json"])
        .expect("the tree can be listed");
    let marked = |path: &PathBuf| read(path).lines().any(|line| marks.iter().any(|m| line.starts_with(m)));
    let found: Vec<_> = all.iter().filter(|path| marked(path)).map(|path| short(path)).collect();
    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn links_in_the_docs_lead_somewhere() {
    let mut wrong = Vec::new();
    for path in files(&["md"]).expect("the tree can be listed") {
        let text = read(&path);
        for target in links(&text) {
            let file = target.split('#').next().unwrap_or_default();
            let outside = target.contains("://") || target.starts_with("mailto:") || file.is_empty();
            if !outside && !path.parent().unwrap_or(root()).join(file).exists() {
                wrong.push(format!("{}: {target}", short(&path)));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Targets of `[text](target)`, without those in code blocks.
fn links(text: &str) -> Vec<String> {
    let prose: Vec<&str> = text.split("```").step_by(2).collect();
    let mut found = Vec::new();
    for part in prose {
        for piece in part.split("](").skip(1) {
            found.extend(piece.split(')').next().map(str::to_string));
        }
    }
    found
}

/// Banned words and their replacements, from `tests/words.txt`.
fn unused_words() -> Vec<(String, String)> {
    let list = read(&root().join("tests/words.txt"));
    let lines = list.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    let pairs = lines.map(|line| line.split_once(" | ").expect("WORD | INSTEAD"));
    pairs.map(|(word, instead)| (word.to_owned(), instead.to_owned())).collect()
}

/// The banned words in a text, with their lines.
fn quaint(text: &str, words: &[(String, String)]) -> Vec<(usize, String)> {
    let apart = |c: Option<char>| c.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != '-');
    let mut found = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let line = line.to_lowercase();
        for (word, instead) in words {
            let stands = line.match_indices(word.as_str()).any(|(at, _)| {
                apart(line[..at].chars().next_back()) && apart(line[at + word.len()..].chars().next())
            });
            if stands {
                found.push((number + 1, format!("write {instead} for `{word}`")));
            }
        }
    }
    found
}

#[test]
fn docs_help_and_messages_use_plain_words() {
    let words = unused_words();
    let mut wrong = Vec::new();
    let mut look = |path: &Path, text: &str| {
        let found = quaint(text, &words).into_iter();
        wrong.extend(found.map(|(line, what)| format!("{}:{line}: {what}", short(path))));
    };
    for path in files(&["md"]).expect("the tree can be listed") {
        let record = ["/adr/", "/results/", "examples/"].iter().any(|part| short(&path).contains(part));
        if !record {
            look(&path, &read(&path));
        }
    }
    for (path, text) in rust_files().into_iter().filter(|(path, _)| !is_test_code(path)) {
        // Unit tests are at the end of a file.
        let text = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        look(&path, &strings_only(text));
        // An option's doc comment is its help text.
        if short(&path).starts_with("cli/src/args") {
            let help = |line: &str| {
                if line.trim_start().starts_with("///") { line.to_owned() } else { String::new() }
            };
            look(&path, &text.lines().map(help).collect::<Vec<_>>().join("\n"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn quaint_words_are_found_whole() {
    let words = [("anew".to_owned(), "again".to_owned())];
    assert_eq!(quaint("a\nit starts Anew.\nsinanew anew-ish", &words).len(), 1);
    assert_eq!(strings_only("let a = \"b\"; // \"c\"\nf('d')").trim(), "\"b\"");
}

/// Rows of a table whose second column is a file and whose third is a function in it, or more files.
#[test]
fn files_and_functions_that_guides_name_exist() {
    let mut seen = 0;
    for guide in ["ARCHITECTURE.md", "CONTRIBUTING.md"] {
        for line in read(&root().join(guide)).lines().filter(|line| line.starts_with("| ")) {
            let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
            let quoted = |cell: &str| -> Vec<String> {
                cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
            };
            let paths = cells.iter().flat_map(|cell| quoted(cell)).filter(|name| {
                let file = [".rs", ".toml", ".md", ".txt", ".py"].iter().any(|end| name.ends_with(end));
                file && !name.contains("NAME") && !name.contains(' ') && !name.starts_with('.')
            });
            for path in paths {
                assert!(root().join(&path).is_file(), "{guide} names {path}");
                seen += 1;
            }
            if let [_, file, function] = cells.as_slice()
                && let ([file], [function]) = (quoted(file).as_slice(), quoted(function).as_slice())
                && file.ends_with(".rs")
            {
                let named = functions(&code_only(&read(&root().join(file)))).contains(function);
                assert!(named, "{guide}: there is no function {function} in {file}");
            }
        }
    }
    assert!(seen > 40, "{seen}");
}

#[test]
fn links_are_found_outside_code() {
    assert_eq!(links("see [a](b.md#c) and\n```\n[x](y)\n```\n[d](e)"), ["b.md#c", "e"]);
}
