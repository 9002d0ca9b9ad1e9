//! The imports that Confluent's registry has built in. Serializers therefore do not register them.
//!
//! Only what the wire format needs is declared: names, numbers and types.

/// The first field of the built-in decimal. Its own name marks it: a registered definition stays a struct.
pub(super) const UNSCALED: &str = "confluent.type.Decimal.unscaled";

const CONFLUENT: [(&str, &str); 2] = [
    (
        "type/decimal",
        "package confluent.type; message Decimal { bytes unscaled = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    (
        "meta",
        "package confluent; import 'google/protobuf/descriptor.proto';
         message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }",
    ),
];

/// What `confluent.Meta` can annotate, and the name of the option.
const ANNOTATED: [(&str, &str); 5] = [
    ("File", "file"),
    ("Message", "message"),
    ("Field", "field"),
    ("Enum", "enum"),
    ("EnumValue", "enum_value"),
];

/// The files of `google/type`: name, import from `google/protobuf`, definitions.
const GOOGLE: [(&str, &str, &str); 17] = [
    (
        "calendar_period",
        "",
        "enum CalendarPeriod { CALENDAR_PERIOD_UNSPECIFIED = 0; DAY = 1; WEEK = 2; FORTNIGHT = 3; MONTH = 4;
         QUARTER = 5; HALF = 6; YEAR = 7; }",
    ),
    (
        "color",
        "wrappers",
        "message Color { float red = 1; float green = 2; float blue = 3; google.protobuf.FloatValue alpha = 4; }",
    ),
    ("date", "", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "datetime",
        "duration",
        "message TimeZone { string id = 1; string version = 2; }
         message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5;
         int32 seconds = 6; int32 nanos = 7;
         oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }",
    ),
    (
        "dayofweek",
        "",
        "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4;
         FRIDAY = 5; SATURDAY = 6; SUNDAY = 7; }",
    ),
    ("decimal", "", "message Decimal { string value = 1; }"),
    (
        "expr",
        "",
        "message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }",
    ),
    ("fraction", "", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    (
        "interval",
        "timestamp",
        "message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }",
    ),
    ("latlng", "", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("localized_text", "", "message LocalizedText { string text = 1; string language_code = 2; }"),
    ("money", "", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
    (
        "month",
        "",
        "enum Month { MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6;
         JULY = 7; AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12; }",
    ),
    (
        "phone_number",
        "",
        "message PhoneNumber { message ShortCode { string region_code = 1; string number = 2; }
         oneof kind { string e164_number = 1; ShortCode short_code = 2; } string extension = 3; }",
    ),
    (
        "postal_address",
        "",
        "message PostalAddress { int32 revision = 1; string region_code = 2; string language_code = 3;
         string postal_code = 4; string sorting_code = 5; string administrative_area = 6; string locality = 7;
         string sublocality = 8; repeated string address_lines = 9; repeated string recipients = 10;
         string organization = 11; }",
    ),
    ("quaternion", "", "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }"),
    ("timeofday", "", "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }"),
];

/// The text of a built-in file.
pub(super) fn built_in(path: &str) -> Option<String> {
    let path = path.strip_suffix(".proto")?;
    let mut text = "syntax = 'proto3'; ".to_owned();
    if let Some(name) = path.strip_prefix("confluent/") {
        text += CONFLUENT.iter().find(|file| file.0 == name)?.1;
        for (target, option) in ANNOTATED.iter().filter(|_| name == "meta") {
            text += &format!(" extend google.protobuf.{target}Options {{ Meta {option}_meta = 1088; }}");
        }
        return Some(text);
    }
    let (_, import, definitions) =
        GOOGLE.iter().find(|file| path.strip_prefix("google/type/") == Some(file.0))?;
    if !import.is_empty() {
        text += &format!("import 'google/protobuf/{import}.proto'; ");
    }
    Some(format!("{text}package google.type; {definitions}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protobuf_schema::ProtoSchema;
    use crate::registry::Registered;

    #[test]
    fn all_built_in_files_compile_together() {
        let google = GOOGLE.iter().map(|file| format!("import 'google/type/{}.proto';", file.0));
        let confluent = CONFLUENT.iter().map(|file| format!("import 'confluent/{}.proto';", file.0));
        let mut found = Registered::default();
        found.schema =
            format!("syntax = 'proto3'; {} message M {{}}", google.chain(confluent).collect::<String>());
        assert_eq!(ProtoSchema::parse(&found).err(), None);
    }
}
