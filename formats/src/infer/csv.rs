//! Inference from CSV.

use std::collections::{HashMap, HashSet};

use arrow::datatypes::FieldRef;
use conveyor_model::facts::message::TextColumn;
use conveyor_model::{Error, Result, advice};

use super::{Common, Inferred, JsonTypes, Members, Outliers, ShortDate, declare, notes};
use crate::codes;
use crate::csv::{
    CsvOptions, Ending, Fields, ending, is_blank, may_be_thousands, skip_lines, strip, unnamed, unquote,
};
use crate::text::date;
use crate::text::number::{self, float, not_finite, spelled};
use crate::text::time::date;
use crate::text::write::shown;

/// A record's values, if its quoting is valid: their text, and whether each is null in a non-text column.
pub(crate) fn values(csv: &CsvOptions, line: &[u8]) -> Option<Vec<(Vec<u8>, bool)>> {
    let mut values = Vec::new();
    let mut fields = Fields::new(csv, line, 0, line.len());
    while let Some(field) = fields.next() {
        let field = field.ok()?;
        let raw = &line[field.start..field.end];
        let mut text = Vec::with_capacity(raw.len());
        if field.escaped {
            unquote(csv, raw, &mut text);
        } else {
            text.extend_from_slice(raw);
        }
        let null = csv.null_values.iter().any(|n| n.as_bytes() == text);
        values.push((text, null));
    }
    Some(values)
}

/// Column names from the header line; an unnamed column is named by its number.
/// Fails with `BadInput` if the header is not UTF-8, or its quotes are wrong.
pub(crate) fn header_names(csv: &CsvOptions, line: &[u8]) -> Result<Vec<String>> {
    let broken = |why: String| {
        Error::bad_input(codes::CSV_HEADER, why).help(
            "fix the header, or set `header: false` if there is none, or `skipLines` if lines come before it",
        )
    };
    let values = values(csv, line).ok_or_else(|| broken("the quotes of the header are wrong".into()))?;
    let mut names = Vec::with_capacity(values.len());
    for (at, (text, _)) in values.into_iter().enumerate() {
        let name = match String::from_utf8(text) {
            Ok(name) if name.is_empty() => unnamed(at),
            Ok(name) => name,
            Err(_) => return Err(broken(format!("the name of column {} is not UTF-8", at + 1))),
        };

        names.push(name);
    }
    Ok(numbered(&names))
}

/// Gives each repetition of a name a suffix that makes it unique: `id`, `id_1`, `id_2`.
fn numbered(names: &[String]) -> Vec<String> {
    let (written, mut last) = (HashSet::<&String>::from_iter(names), HashMap::new());
    let mut unique = Vec::with_capacity(names.len());
    for name in names {
        let next =
            |after: &usize| (after + 1..).find(|number| !written.contains(&format!("{name}_{number}")));
        let number = last.get(name).and_then(next);
        last.insert(name, number.unwrap_or(0));
        unique.push(number.map_or_else(|| name.clone(), |number| format!("{name}_{number}")));
    }
    unique
}

/// What the sample shows about a column.
struct Column {
    name: String,
    common: Common,
    outliers: Outliers,
    /// The prefix and suffix around each value's number, if they are constant.
    unit: Unit,
    /// The form of its dates without a century, and the first of them.
    short: Option<(ShortDate, String)>,
    /// How many more values are such dates than are not.
    short_lead: isize,
    /// Some value has spaces around it.
    padded: bool,
}

#[derive(Debug, Default, PartialEq)]
enum Unit {
    #[default]
    Unseen,
    Same(Vec<u8>, Vec<u8>),
    Others,
}

impl Unit {
    fn add(&mut self, value: &[u8], csv: &CsvOptions) {
        let digit = |b: &u8| b.is_ascii_digit();
        let number = |text: &[u8]| {
            csv.number(text)
                .is_some_and(|number| float(&number, 0).is_some_and(|(_, end)| end == number.len()))
        };
        let found = match (value.iter().position(digit), value.iter().rposition(digit)) {
            (Some(first), Some(last)) if number(&value[first..=last]) => {
                let (before, behind) = (value[..first].trim_ascii(), value[last + 1..].trim_ascii());
                // Letters alone make a code, such as A12.
                let signs = ["$", "€", "£", "¥", "₹", "%", "°"];
                let sign = |text: &[u8]| signs.iter().any(|sign| text.starts_with(sign.as_bytes()));
                let word = value[last + 1..].starts_with(b" ") && behind.iter().all(u8::is_ascii_alphabetic);
                let unit = behind.len() < 8 && (sign(behind) || word && !behind.is_empty());
                if before.is_empty() && unit || behind.is_empty() && sign(before) {
                    Unit::Same(before.to_vec(), behind.to_vec())
                } else {
                    Unit::Others
                }
            }
            _ => Unit::Others,
        };
        *self = if *self == Unit::Unseen || *self == found { found } else { Unit::Others };
    }

    fn warning(&self, name: &str, csv: &CsvOptions) -> Option<String> {
        let Unit::Same(before, behind) = self else { return None };
        let unit = [before.as_slice(), behind].concat();
        let without = |text: &str, part: &str| format!("replace({text}, {}, '')", advice::literal(part));
        let mut number = without(&advice::identifier(name), &String::from_utf8_lossy(&unit));
        number = match csv.thousands {
            // Any kind of space.
            Some(b' ') => format!(r"regexp_replace({number}, '\s', '', 'g')"),
            Some(mark) => without(&number, &char::from(mark).to_string()),
            None => number,
        };
        if csv.decimal != b'.' {
            number = format!("replace({number}, '{}', '.')", char::from(csv.decimal));
        }
        Some(format!(
            "{}: its values are numbers with {}. To calculate with them, add the step `{}`",
            TextColumn::new(name),
            shown(&unit),
            advice::compute(name, &format!("CAST({number} AS DOUBLE)"))
        ))
    }
}

impl Column {
    fn new(name: String) -> Self {
        Self {
            name,
            common: Common::Nothing,
            outliers: Outliers::default(),
            unit: Unit::default(),
            short: None,
            short_lead: 0,
            padded: false,
        }
    }

    /// Explains why the column is text, if that is probably not intended.
    fn warning(&self, csv: &CsvOptions) -> Option<String> {
        let name = &self.name;
        match self.common {
            Common::Text => (self.outliers.warning(name, true))
                .or_else(|| self.unit.warning(name, csv))
                .or_else(|| self.century_warning(csv)),
            Common::Grouped => Some(format!(
                "{}: its digits with separators may be integers or codes. Set `{}` if they are numbers",
                TextColumn::new(name),
                advice::schema(name, "int64")
            )),
            _ => None,
        }
    }

    fn century_warning(&self, csv: &CsvOptions) -> Option<String> {
        let (name, (form, first)) = (&self.name, self.short.as_ref().filter(|_| self.short_lead > 0)?);
        let (format, other) = form.formats(csv.dates);
        let column = advice::identifier(name);
        let column = if self.padded { format!("trim({column})") } else { column };
        Some(format!(
            "{}: dates such as {first} have no century. To read them as 1970 to 2069, add the step `{}`{}",
            TextColumn::new(name),
            advice::compute(name, &format!("to_date({column}, '{format}')")),
            other.map_or(String::new(), |other| format!(", with '{other}' if the month comes first"))
        ))
    }

    fn add(&mut self, record: usize, value: &[u8], csv: &CsvOptions, unclear: bool) {
        self.padded |= value.trim_ascii().len() < value.len();
        let value = value.trim_ascii();
        let common = if unclear && may_be_thousands(value) { Common::Text } else { common(value, csv) };
        self.outliers.add(&common, record, value);
        match (common == Common::Text).then(|| ShortDate::of(value)).flatten() {
            Some(date) => {
                let (form, _) = self.short.get_or_insert_with(|| (date, shown(value)));
                *form = form.and(date);
                self.short_lead += 1;
            }
            None => self.short_lead -= isize::from(!value.is_empty()),
        }
        if common == Common::Text && self.unit != Unit::Others {
            self.unit.add(value, csv);
        } else if common != Common::Nothing {
            self.unit = Unit::Others;
        }
        self.common = std::mem::replace(&mut self.common, Common::Nothing).and(common);
    }
}

/// The schema of CSV.
/// Fails if the header is missing or invalid, or a declared column does not exist.
pub(crate) fn csv(
    csv: &CsvOptions,
    sample: &[u8],
    complete: bool,
    declared: &[FieldRef],
) -> Result<Inferred> {
    let mut columns: Option<Vec<Column>> = None;
    let (mut records, mut skipped, mut others) = (0, 0, None);
    for line in Lines::new(csv, sample, complete) {
        if columns.is_none() && csv.header {
            columns = Some(header_names(csv, line)?.into_iter().map(Column::new).collect());
            continue;
        }
        let Some(values) = values(csv, line) else {
            skipped += 1;
            continue;
        };
        let numbered = || (1..=values.len()).map(|n| Column::new(format!("column{n}"))).collect();
        let columns = columns.get_or_insert_with(numbered);
        // Trailing delimiters are ignored.
        let beyond = values.iter().skip(columns.len()).any(|(text, _)| !text.is_empty());
        if values.len() < columns.len() || beyond {
            others.get_or_insert(values.len());
            skipped += 1;
            continue;
        }
        records += 1;
        for (at, (column, (text, null))) in columns.iter_mut().zip(values).enumerate() {
            if !null {
                column.add(records, &text, csv, csv.unclear.contains(&at));
            }
        }
    }
    if let (0, Some(columns), Some(found)) = (records, &columns, others) {
        return Err(uneven(columns.len(), found));
    }
    let Some(mut columns) = columns else {
        return Err(Error::bad_input(codes::SCHEMA_UNKNOWN, "there is no record to infer the columns from")
            .help("check that the file is not empty, or that its first record is not too long"));
    };
    // Trailing delimiters on every line create phantom columns.
    let is_none = |(at, column): (usize, &Column)| {
        at > 0 && csv.header && column.common == Common::Nothing && column.name == unnamed(at)
    };
    while columns.iter().enumerate().next_back().is_some_and(is_none) {
        columns.pop();
    }
    let mut members = Members::default();
    let (mut warnings, mut grouped) = (Vec::new(), Vec::new());
    for column in columns {
        let warning = column.warning(csv).filter(|_| !declared.iter().any(|d| *d.name() == column.name));
        let Column { name, common, .. } = column;
        warnings.extend(warning.map(|warning| (name.clone(), warning)));
        if common == Common::Grouped {
            grouped.push(name.clone());
        }
        members.add(&name, common);
    }
    // Such columns become numbers if other files have numbers in them.
    let empty = members.empty().into_iter().chain(grouped).collect();
    let schema = declare(members.fields(), declared, false)?;
    Ok(Inferred {
        schema,
        notes: notes(records, skipped, complete),
        warnings,
        empty,
        json: JsonTypes::default(),
    })
}

/// The error for when no record has as many values as the header has names.
fn uneven(names: usize, values: usize) -> Error {
    let columns = if names == 1 { "one column".to_owned() } else { format!("{names} columns") };
    let message = format!("the header names {columns}, but the records have {values} values");
    let help = if names == 1 {
        "set `skipLines: 1` if it is a title above the header, or another `delimiter` if this one is part of the \
         values"
    } else if values == names + 1 {
        "name the first column too (R: `write.csv(…, row.names = FALSE)`), or set `header: false` and `skipLines: 1`"
    } else {
        "set `skipLines` to the number of lines above the header, if there are any; or check `delimiter` and `quote`"
    };
    Error::bad_input(codes::CSV_COLUMNS, message).help(help)
}

/// A sample's records without line breaks, including the header but not comments or blank lines. A record
/// truncated by the sample is omitted.
pub(crate) struct Lines<'a> {
    csv: &'a CsvOptions,
    rest: &'a [u8],
    complete: bool,
    columns: Option<usize>,
    /// The first record.
    first: &'a [u8],
}

impl<'a> Lines<'a> {
    pub(crate) fn new(csv: &'a CsvOptions, sample: &'a [u8], complete: bool) -> Self {
        let start = skip_lines(sample, csv.skip_lines).unwrap_or(sample.len());
        Self { csv, rest: &sample[start..], complete, columns: None, first: &[] }
    }
}

impl<'a> Iterator for Lines<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        while !self.rest.is_empty() {
            let (line, next) = match ending(self.csv, self.rest, self.columns, usize::MAX - 1, self.complete)
            {
                Ending::Line(end) => (&self.rest[..end], end + 1),
                Ending::Text => (self.rest, self.rest.len()),
                Ending::Unseen => return None,
            };
            self.rest = &self.rest[next..];
            let line = strip(line.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(line));
            // Concatenated files repeat their headers.
            let again = self.csv.header && self.columns > Some(1) && line == self.first;
            if again || is_blank(self.csv, line, self.columns.unwrap_or(0)) || self.csv.is_comment(line) {
                continue;
            }
            if self.columns.is_none() {
                self.columns = values(self.csv, line).map(|v| v.len());
                self.first = line;
            }
            return Some(line);
        }
        None
    }
}

/// A value's type, by the same rules that decoding uses.
pub(super) fn common(value: &[u8], csv: &CsvOptions) -> Common {
    match value {
        [] => Common::Nothing,
        _ if value.eq_ignore_ascii_case(b"true") || value.eq_ignore_ascii_case(b"false") => Common::Bool,
        _ if not_finite(value).is_some() => Common::NotFinite,
        _ if date(value).is_some() => Common::Date,
        _ => {
            let time = Common::time(value).or_else(|| localized_time(value, csv));
            time.or_else(|| number(value, csv)).unwrap_or(Common::Text)
        }
    }
}

fn localized_time(value: &[u8], csv: &CsvOptions) -> Option<Common> {
    let found = date::spelled(value, csv.dates)?;
    Some(if found.timed { Common::instant(found.instant, found.zoned) } else { Common::Date })
}

fn number(value: &[u8], csv: &CsvOptions) -> Option<Common> {
    let number = csv.number(value)?;
    // What only looks like grouped thousands may be a code or a telephone number.
    let grouped = csv.thousands.is_some() && !number.contains(&b'.') && number.len() < value.len();
    let token = spelled(&number)?;
    if token.iter().all(|b| b.is_ascii_digit() || *b == b'-')
        && let Ok(number) = number::whole(&token)
        && (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&number)
    {
        return Some(if grouped { Common::Grouped } else { Common::int(number) });
    }
    float(&token, 0).map(|_| Common::Float)
}
