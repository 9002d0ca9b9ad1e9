//! Files of cases with their expected results. The tests of `planner`, `planner/query` and `planner/expr` read them at run time.
//!
//! ```text
//! -- A comment says what the case shows.
//! -- with: stream
//! FROM a WHERE x > 1
//! --> from a
//! --> filter x > 1
//! ```
//!
//! An empty line ends a case. `with:` lists its options; in a paragraph of only comments, it lists those of all cases up to the
//! next such line. YAML has `#` in place of `--`. `UPDATE_EXPECT=1` writes the results.
//!
//! For long inputs, `<<3|x@ >>` stands for `x0 x1 x2 `.

use std::fs;
use std::path::Path;

use expect_test::expect_file;

/// A longer line of a result loses its middle.
const MAX_LINE: usize = 400;

pub(crate) struct Case<'a> {
    pub(crate) text: String,
    pub(crate) options: Vec<&'a str>,
}

/// Compares each case in a folder of the crate's `tests/cases` with what `run` gives.
pub(crate) fn check(folder: &str, run: impl Fn(&Case<'_>) -> String) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases").join(folder);
    let entries = fs::read_dir(&folder).expect("a folder of cases");
    let mut paths: Vec<_> = entries.map(|entry| entry.expect("a file of cases").path()).collect();
    assert!(!paths.is_empty(), "{} is empty", folder.display());
    paths.sort();
    for path in paths {
        let comment = if path.extension().is_some_and(|extension| extension == "sql") { "--" } else { "#" };
        let file = fs::read_to_string(&path).expect("a file of cases");
        expect_file![path].assert_eq(&with_results(&file, comment, &run));
    }
}

/// The file with the actual results in place of the expected ones.
fn with_results(file: &str, comment: &str, run: &impl Fn(&Case<'_>) -> String) -> String {
    let result_prefix = format!("{comment}> ");
    let options_prefix = format!("{comment} with:");
    let mut common_options = Vec::new();
    let mut paragraphs = Vec::new();
    for paragraph in file.split("\n\n") {
        let lines: Vec<_> = paragraph.lines().filter(|line| !line.starts_with(&result_prefix)).collect();
        let listed = lines.iter().find_map(|line| line.strip_prefix(&options_prefix));
        let options: Vec<_> = listed.unwrap_or_default().split_whitespace().collect();
        let input: Vec<_> = lines.iter().copied().skip_while(|line| line.starts_with(comment)).collect();
        let mut written = lines.join("\n") + "\n";
        if !input.is_empty() {
            let options = [common_options.clone(), options].concat();
            for line in run(&Case { text: expanded(&input.join("\n")), options }).lines() {
                written += &format!("{result_prefix}{}\n", shortened(line));
            }
        } else if listed.is_some() {
            common_options = options;
        }
        paragraphs.push(written);
    }
    paragraphs.join("\n")
}

fn expanded(text: &str) -> String {
    let Some((before, rest)) = text.split_once("<<") else { return text.to_owned() };
    let (count, rest) = rest.split_once('|').expect("a repetition has a count");
    let (part, after) = rest.split_once(">>").expect("a repetition has an end");
    let count: usize = count.parse().expect("the count of a repetition");
    let parts: String = (0..count).map(|number| part.replace('@', &number.to_string())).collect();
    format!("{before}{parts}{}", expanded(after))
}

fn shortened(line: &str) -> String {
    let letters: Vec<_> = line.chars().collect();
    if letters.len() <= MAX_LINE {
        return line.to_owned();
    }
    let start = String::from_iter(&letters[..MAX_LINE / 4]);
    let end = String::from_iter(&letters[letters.len() - MAX_LINE / 4..]);
    format!("{start} … {end} ({} characters)", letters.len())
}
