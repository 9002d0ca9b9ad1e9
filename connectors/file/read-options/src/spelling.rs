//! The names of options for those of settings, and the reverse.

/// The settings that advice mentions or that DuckDB names otherwise, each with its options. Advice uses the first option.
const SPELLINGS: &[(&str, &[&str])] = &[
    ("comment", &["comment"]),
    ("compression", &["compression"]),
    ("dateOrder", &["date_order"]),
    ("decimal", &["decimal_separator"]),
    ("delimiter", &["delim", "sep"]),
    ("dropUnknown", &["drop_unknown"]),
    ("encoding", &["encoding"]),
    ("escape", &["escape"]),
    ("folderColumns", &["hive_partitioning"]),
    ("footer", &["footer"]),
    ("footerLines", &["footer_lines"]),
    ("header", &["header"]),
    ("lineEnds", &["line_ends"]),
    ("maxRecordBytes", &["max_line_size", "maximum_object_size"]),
    ("multiline", &["multiline"]),
    ("nameColumn", &["name_column"]),
    ("nullValues", &["nullstr"]),
    ("optionalColumns", &["optional_columns"]),
    ("pathColumn", &["filename"]),
    ("quote", &["quote"]),
    ("skipLines", &["skip"]),
    ("thousands", &["thousands"]),
    ("trim", &["trim"]),
];

pub(crate) fn setting_name(option: &str) -> String {
    match SPELLINGS.iter().find(|(_, options)| options.contains(&option)) {
        Some((setting, _)) => (*setting).to_owned(),
        None => camel_case(option),
    }
}

fn camel_case(option: &str) -> String {
    let mut words = option.split('_');
    let mut name = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        name.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        name.extend(letters);
    }
    name
}

/// The option that advice names in place of a setting.
pub fn option_name(setting: &str) -> Option<&'static str> {
    SPELLINGS.iter().find(|(name, _)| *name == setting).map(|(_, options)| options[0])
}

/// The call that advice shows in place of a setting with a value, which is given as a constant of SQL.
pub fn call_with(setting: &str, value: &str) -> Option<String> {
    let option = option_name(setting)?;
    Some(match (setting, value) {
        ("dateOrder", "'dmy'") => "read_csv(…, dateformat = '%d/%m/%Y')".to_owned(),
        ("dateOrder", _) => "read_csv(…, dateformat = '%m/%d/%Y')".to_owned(),
        ("dropUnknown", _) => format!("read_json(…, {option} = {value})"),
        _ => format!("read_csv(…, {option} = {value})"),
    })
}
