//! Suggests equivalents for functions and operators of other engines and languages.

/// Names of functions, and the expression that does the same. `t` stands for a time, `s` for text, `n` for a number, `c` for a condition.
pub const FUNCTIONS: &[(&[&str], &str)] = &[
    (&["dow"], "date_part('dow', t)"),
    (&["doy"], "date_part('doy', t)"),
    (&["format_datetime", "formatdatetime", "date_to_string"], "to_char(t, '%Y-%m-%d')"),
    (&["parse_datetime", "str_to_date"], "to_timestamp(s, '%Y-%m-%d')"),
    (&["todate"], "CAST(t AS DATE)"),
    (&["datetime", "todatetime"], "CAST(s AS TIMESTAMP)"),
    (&["dateadd", "timestampadd", "adddate"], "t + INTERVAL '1 day'"),
    (&["subdate"], "t - INTERVAL '1 day'"),
    (&["unix_timestamp"], "to_unixtime(t)"),
    (&["iif", "ifelse"], "CASE WHEN c THEN s ELSE 'other' END"),
    (&["ifnull", "isnull", "zeroifnull"], "coalesce(s, 'none')"),
    (&["tolower"], "lower(s)"),
    (&["toupper"], "upper(s)"),
    (&["locate", "charindex", "indexof"], "strpos(s, 'part')"),
    (&["startswith"], "starts_with(s, 'part')"),
    (&["endswith"], "ends_with(s, 'part')"),
    (&["regexp_substr"], "regexp_match(s, '[0-9]+')[1]"),
    (&["regexp_contains", "rlike"], "regexp_like(s, '[0-9]+')"),
    (&["str", "string", "tostring", "text"], "CAST(n AS VARCHAR)"),
    (&["int", "integer", "toint", "long", "bigint"], "CAST(s AS BIGINT)"),
    (&["float", "double", "tofloat", "number"], "CAST(s AS DOUBLE)"),
    (&["json_value", "get_json_object", "json_extract_scalar", "jsonb_extract_path_text"], "s ->> '$.a.b'"),
    (&["json_query", "jsonb_extract_path", "parse_json", "json_parse", "from_json"], "s -> '$.a.b'"),
    (&["encode_json", "to_json_string", "to_jsonb"], "to_json(s)"),
    (&["pow"], "power(n, 2)"),
    (&["sha1", "hash", "xxhash"], "sha256(s)"),
];

/// What does the same as a function of this name, if that is known.
pub(crate) fn function(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    FUNCTIONS.iter().find(|(names, _)| names.contains(&name.as_str())).map(|(_, form)| *form)
}
