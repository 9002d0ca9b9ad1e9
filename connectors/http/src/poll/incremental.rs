//! The setting `incremental`: where the cursor comes from, and how a request carries it.

use std::time::Duration;

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::{Error, Result};
use serde_json::{Number, Value};

use crate::endpoint::Access;
use crate::paging::{Address, Continuation};
use crate::{codes, invalid};

const PLACEHOLDER: &str = "{cursor}";
/// Maximum records in a look-back. The value and hash of each are stored in each checkpoint.
pub(super) const MOST_AHEAD: usize = 10_000;

/// The setting `incremental`.
#[derive(Debug, Clone, Settings)]
pub(super) struct Incremental {
    /// The cursor: a field of each JSON record that increases, written like `records`. A number, a date or a timestamp.
    #[setting(default)]
    pub(super) column: String,
    #[setting(flatten)]
    pub(super) token: Continuation,
    /// The query parameter, or `/path` in `body`, that gets the cursor.
    pub(super) param: Option<String>,
    /// A text around the cursor, such as `Modified ge {cursor}`.
    template: Option<String>,
    /// The value for the first poll.
    pub(super) start: Option<String>,
    /// The field that distinguishes records with the same cursor value. By default their whole text is compared.
    pub(super) id: Option<String>,
    /// Compares the values as text, byte by byte.
    #[setting(default = false)]
    pub(super) text: bool,
    /// Also finds records that appear this late.
    pub(super) look_back: Option<Duration>,
    /// For `lookBack`: the unit of a numeric `column`.
    unit: Option<Unit>,
}

#[derive(Debug, Clone, Copy, Settings)]
enum Unit {
    Seconds,
    Milliseconds,
    Microseconds,
}

impl Incremental {
    /// Whether the cursor is a value without an order, which only the server understands.
    pub(super) fn is_token(&self) -> bool {
        self.token.name().is_some()
    }

    /// Fails with `BadInput` if the settings do not fit each other.
    pub(super) fn validate(&self, has_paging: bool) -> Result<()> {
        self.token.check()?;
        let looks_back = self.look_back.is_some();
        let (why, help) = if self.is_token() != self.column.is_empty() {
            ("`incremental` needs exactly one cursor", "set `column`, `next`, `nextField` or `nextHeader`")
        } else if self.param.is_none() && (self.is_token() || self.template.is_some()) {
            ("the cursor would not be sent", "set `incremental.param`")
        } else if self.template.as_ref().is_some_and(|text| !text.contains(PLACEHOLDER)) {
            ("`incremental.template` has no `{cursor}`", "write it like `Modified ge {cursor}`")
        } else if self.template.is_some() && self.start.is_none() {
            ("the first poll has no value for `incremental.template`", "set `incremental.start`")
        } else if looks_back && (self.is_token() || self.text) {
            ("`lookBack` needs a cursor that is a time", "name one in `incremental.column`, without `text`")
        } else if looks_back && self.id.is_none() {
            ("`lookBack` must recognize the records that it reads again", "set `incremental.id`")
        } else if looks_back && self.param.is_some() && !has_paging {
            (
                "without `paging`, the records of `lookBack` could fill every response",
                "set `paging`; `{by: link}` also fits a server that returns all records at once",
            )
        } else {
            return Ok(());
        };
        Err(invalid(why).help(help))
    }

    /// What each poll delivers, for the plan.
    pub(super) fn guarantee(&self) -> String {
        match (self.token.name(), self.look_back) {
            (Some(name), _) => {
                format!("what the server has after the last `{name}`, which is committed with the rows")
            }
            (None, None) => format!("new records by `{}`", self.column),
            (None, Some(span)) => format!(
                "new records by `{}` once, also if they are {span:?} late, within the newest {MOST_AHEAD}",
                self.column
            ),
        }
    }

    /// `lookBack` in billionths of a numeric column.
    /// Fails with `BadInput` if the unit is not known.
    pub(super) fn numeric_span(&self) -> Result<u128> {
        let Some(span) = self.look_back else { return Ok(0) };
        let unit = self.unit.ok_or_else(|| {
            invalid(format!("`lookBack` is a time, but `{}` has numbers", self.column))
                .help("set `incremental.unit`, for example to `seconds`")
        })?;
        let per_second = match unit {
            Unit::Seconds => 1,
            Unit::Milliseconds => 1_000,
            Unit::Microseconds => 1_000_000,
        };
        Ok(span.as_nanos() * per_second)
    }

    /// Puts the cursor into a request.
    /// Fails with `BadInput` if it does not fit its place.
    pub(super) fn place(&self, access: &Access, address: Address, cursor: &str) -> Result<Address> {
        let Some(param) = &self.param else { return Ok(address) };
        let Some(template) = &self.template else {
            let is_number = !self.text && cursor.parse::<Number>().is_ok();
            let value = if is_number { cursor } else { &Value::from(cursor).to_string() };
            return address.with(access, param, value);
        };
        // Each query language has its own escapes.
        let is_ordered = !self.text && !self.is_token();
        let is_plain = |c: &char| c.is_alphanumeric() || "-_.:+/=".contains(*c) || *c == ' ' && is_ordered;
        if let Some(c) = cursor.chars().find(|c| !is_plain(c)) {
            let what = format!(
                "the cursor contains {c:?}, which could change the meaning of `incremental.template`"
            );
            return Err(
                Error::bad_input(codes::HTTP_CURSOR, what).help("choose a number or a time as the cursor")
            );
        }
        if access.url.query_pairs().any(|(name, _)| name == **param) {
            return Err(invalid(format!("`incremental.template` would replace `{param}` in `url`"))
                .help("move its conditions into the template"));
        }
        let text = Value::from(template.replace(PLACEHOLDER, cursor)).to_string();
        let mut placed = address.with(access, param, &text)?;
        if address.body_with(param).is_none() {
            // In OData, `+` is not a space.
            let pair = placed.url.split_off(placed.url.rfind(['?', '&']).unwrap_or_default());
            placed.url.push_str(&pair.replace('+', "%20").replace("%24", "$"));
        }
        Ok(placed)
    }
}
