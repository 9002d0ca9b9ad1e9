//! Accepts `describe source NAME`, as `get` does, for `describe Source/NAME`; likewise `history` and `delete`.

use std::ffi::OsString;

use conveyor_api::objects::KINDS;

/// The command line with a kind and a name joined into one argument.
pub(crate) fn join_kind_and_name(line: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut line: Vec<OsString> = line.into_iter().collect();
    let word = |at: usize| line.get(at)?.to_str().filter(|word| !word.starts_with('-'));
    let joined = (1..line.len()).find(|at| word(*at).is_some()).and_then(|at| {
        let (verb, kind, name) = (word(at)?, word(at + 1)?, word(at + 2)?);
        let kind = KINDS.iter().find(|known| known.eq_ignore_ascii_case(kind.trim_end_matches('s')))?;
        ["describe", "history", "delete"].contains(&verb).then(|| (at + 1, format!("{kind}/{name}")))
    });
    if let Some((at, joined)) = joined {
        line[at] = joined.into();
        line.remove(at + 1);
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_kind_followed_by_a_name_is_joined() {
        let joined = |line: &str| {
            join_kind_and_name(line.split(' ').map(OsString::from)).join(std::ffi::OsStr::new(" "))
        };
        assert_eq!(joined("ctl -q delete sinks a/out -n b"), "ctl -q delete Sink/a/out -n b");
        for same in ["ctl describe source", "ctl describe source -n a", "ctl get source in"] {
            assert_eq!(joined(same), same);
        }
    }
}
