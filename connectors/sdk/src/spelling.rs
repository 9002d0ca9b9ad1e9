//! Matches the columns of rows with those of a table, so that `Name` is written to `name`.

/// The name among `theirs` that is equal apart from its case, if neither side has another such name. Otherwise `name` itself.
pub fn in_table<'n>(name: &'n str, own: &[&str], theirs: &[&'n str]) -> &'n str {
    let is_alike = |other: &&&str| other.to_lowercase() == name.to_lowercase();
    let mut found = theirs.iter().filter(is_alike);
    let first = found.next().copied();
    first.filter(|_| found.next().is_none() && own.iter().filter(is_alike).count() == 1).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_follows_only_one_that_is_certainly_meant() {
        assert_eq!(in_table("Zip", &["Zip"], &["name", "zip"]), "zip");
        assert_eq!(in_table("Zip", &["Zip", "ZIP"], &["zip"]), "Zip");
        assert_eq!(in_table("Zip", &["Zip"], &["zip", "ZIP"]), "Zip");
    }
}
