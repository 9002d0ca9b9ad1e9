//! Pagination: finds an API's next page, and notices pages that repeat or stay unread.

mod address;
mod keys;
mod signs;
#[cfg(test)]
mod tests;
mod trail;

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Result};
use reqwest::Url;
use serde::{Deserialize, Serialize};

pub(super) use self::address::{Address, Continuation};
use self::keys::Keys;
use self::signs::Signs;
use self::trail::Trail;
use super::body::{Bodies, Format, Records};
use super::client::{Request, Response, Target};
use super::endpoint::Access;
use super::{invalid, json};
use crate::codes;

const SET_MORE: &str = "if the body has a flag for further pages, name it in `paging.more`";
/// This many similar pages in a row give a warning. Fewer may be chance.
const SIMILAR_WARNING: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum By {
    Link,
    Token,
    Page,
    Offset,
}

/// The setting `paging`.
#[derive(Debug, Clone, Settings)]
pub(super) struct Paging {
    /// `link` follows the URL in `next` or in the `Link` header. `token` sends the value in `next`. `page` and `offset` count pages or
    /// records until a page is empty or not found.
    by: By,
    #[setting(flatten)]
    from: Continuation,
    /// Where a JSON body has a flag that is `false` on the last page, written like `records`.
    more: Option<String>,
    /// The query parameter, or `/path` in `body`, for the token, page or offset. By default the value of `by`.
    param: Option<String>,
    /// Number of the first page (1 by default) or offset of the first record (0 by default).
    #[setting(max = 1_000_000_000)]
    first: Option<u64>,
    /// The field that identifies a record, written like `records`. A page that begins with the same ids as the one before is a repeat,
    /// even if other fields have changed.
    id: Option<String>,
    /// How many pages in a row may look like a repeat of the one before, with some fields changed, before that is an error.
    #[setting(default = 1000, min = 1)]
    max_similar_pages: u64,
    /// How many empty pages in a row may name a next page before that is an error.
    #[setting(default = 1000, min = 1)]
    max_empty_pages: u64,
    /// Whether a restart resumes at the saved page. Otherwise the interrupted poll starts over and delivers its rows twice.
    #[setting(default = true, only = Source)]
    pub(super) resume: bool,
}

/// A page to read. Stored as part of the position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Page {
    #[serde(flatten)]
    address: Address,
    /// Its number or offset, if pages are counted.
    number: u64,
    /// Hash of the records of the page before it.
    before: Option<u64>,
    #[serde(default, skip_serializing_if = "Trail::is_empty")]
    trail: Trail,
}

/// What follows from a page.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// `None` after the last page.
    pub(super) next: Option<Page>,
    /// The page came before, so its records must not be used again.
    pub(super) is_repeat: bool,
    /// Why this may not be the last page, although no other will be read; or why it may be a repeat.
    pub(super) doubt: Option<Doubt>,
}

#[derive(Debug)]
pub(super) struct Doubt {
    pub(super) evidence: Evidence,
    pub(super) what: String,
    pub(super) help: String,
}

/// How clearly a server says that there are more records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    Weak,
    Total,
    Link,
    Flag,
}

impl Doubt {
    fn weak(what: impl Into<String>, help: &str) -> Self {
        Self { evidence: Evidence::Weak, what: what.into(), help: help.to_owned() }
    }

    /// Fails with `BadInput` if records after this page clearly stay unread. Where paging has worked so far, another link or token on
    /// the last page may be meant for a later poll.
    pub(super) fn refuse(&self, page: &Page) -> Result<()> {
        if self.evidence < if page.is_first() { Evidence::Total } else { Evidence::Flag } {
            return Ok(());
        }
        Err(Error::bad_input(codes::HTTP_PAGING, format!("records would be left out: {}", self.what))
            .help(format!("{}; to read only this much, set `allowPartial: true`", self.help)))
    }

    pub(super) fn warning(&self) -> String {
        format!("{}; {}", self.what, self.help)
    }
}

impl Page {
    /// The first page of a URL.
    pub(super) fn first(access: &Access, mut address: Address, paging: Option<&Paging>) -> Result<Self> {
        let mut number = 0;
        if let Some(paging) = paging.filter(|paging| paging.counts()) {
            number = paging.first.unwrap_or((paging.by == By::Page).into());
            address = address.with(access, paging.param(), &number.to_string())?;
        }
        Ok(Self { address, number, before: None, trail: Trail::default() })
    }

    pub(super) fn request(&self) -> Request {
        let Address { url, body } = self.address.clone();
        body.into_iter().fold(Request::get(Target::Stored(url)), Request::posting)
    }

    pub(super) fn is_first(&self) -> bool {
        self.before.is_none()
    }

    /// Hides what has become a secret since the page was stored.
    pub(super) fn conceal(&mut self, access: &Access) {
        self.address.url = access.hidden.conceal(&self.address.url);
    }

    /// The statuses that mean that this page lies beyond the last.
    pub(super) fn ends_on(&self, paging: Option<&Paging>) -> &'static [u16] {
        match self.trail.more {
            _ if self.is_first() || !paging.is_some_and(Paging::counts) => &[],
            Some(true) => &[],
            Some(false) => &[400, 404, 416, 422],
            None => &[404],
        }
    }

    /// The outcome of a status in [`Self::ends_on`].
    pub(super) fn beyond_last(&self, answer: &Response) -> Outcome {
        let what = format!(
            "page {} is taken for the last, because the next answers {}",
            self.trail.pages,
            answer.reason()
        );
        let is_expected = answer.status == 404 && self.trail.more == Some(false);
        Outcome { doubt: (!is_expected).then(|| Doubt::weak(what, SET_MORE)), ..Outcome::default() }
    }

    /// What follows from this page, which has `count` records.
    /// Fails with `BadInput` if paging makes no progress although there are more records, or leads to another server.
    pub(super) fn outcome(
        &self,
        paging: Option<&Paging>,
        (answer, bodies): (&Response, &Bodies),
        records: &Records,
        count: usize,
    ) -> Result<Outcome> {
        let signs = Signs::of(answer, bodies.records_place());
        match paging {
            Some(paging) => paging.outcome(self, answer, &signs, records, count),
            None => Ok(Outcome { doubt: self.unread(&signs, count), ..Outcome::default() }),
        }
    }

    /// The signs that this page is not the last.
    fn unread(&self, signs: &Signs, count: usize) -> Option<Doubt> {
        let (evidence, what) = match (&signs.flag, &signs.next) {
            (Some((_, false)), _) => return None,
            (Some((flag, true)), _) => {
                (Evidence::Flag, format!("`{flag}` says that there is a next page, which is not read"))
            }
            (None, Some(_)) if count > 0 => {
                (Evidence::Link, "the answer links to a next page, which is not read".to_owned())
            }
            (None, _) => {
                let total =
                    signs.total.filter(|total| self.is_first() && count > 0 && *total > count as u64)?;
                (
                    if signs.is_page { Evidence::Total } else { Evidence::Weak },
                    format!("the answer has {count} of {total} records, and no next page is read"),
                )
            }
        };
        let help = signs
            .next
            .clone()
            .unwrap_or_else(|| "set `paging` to the way in which the API names its pages".to_owned());
        Some(Doubt { evidence, what, help })
    }
}

impl Paging {
    /// Fails with `BadInput` if a setting is missing.
    pub(super) fn check(&self) -> Result<()> {
        if self.by == By::Token && self.from.name().is_none() {
            return Err(invalid("paging by token needs `paging.next`")
                .help("name the member of the body that has the token, or set `nextField` or `nextHeader`"));
        }
        self.from.check()
    }

    fn outcome(
        &self,
        page: &Page,
        answer: &Response,
        signs: &Signs,
        records: &Records,
        count: usize,
    ) -> Result<Outcome> {
        let flag = self.more.as_deref().and_then(|more| signs::truth(json::find(&answer.body, more)?));
        let number = page.number + if self.by == By::Offset { count as u64 } else { 1 };
        let named = self.from.find(answer, &records.bytes);
        let next = if flag == Some(false) {
            None
        } else {
            self.after(page, answer, named.as_deref(), number, count)?
        };
        let is_known = next.as_ref().is_some_and(|next| *next == page.address || page.trail.has(next.hash()));
        let (url, content) = (page.address.hash(), fnv1a(&records.bytes));
        let head = json::records(&records.bytes)
            .next()
            .filter(|_| records.format == Format::Ndjson)
            .map_or(content, fnv1a);
        // A page that names itself is requested again: some servers use one token for a whole result.
        let is_same_url = page.trail.head.is_none() && page.trail.has(url);
        let keys = match records.format {
            Format::Ndjson => Keys::of(&records.bytes, self.id.as_deref(), page.trail.largest),
            _ => Keys::default(),
        };
        let shared = keys.shared_with(&page.trail.keys);
        let is_same = page.before == Some(content)
            || page.trail.has(content)
            || page.trail.head == Some(head)
            || self.id.is_some() && shared.is_some();
        if is_same_url || count > 0 && is_same {
            return self.repeated(page, answer, is_same_url || is_known);
        }
        // One record does not show which of its fields are keys.
        let (is_asked_again, likely_id) = (page.trail.head.is_some(), shared.filter(|_| count > 1));
        if let Some(field) = shared.filter(|_| is_asked_again) {
            let what = format!(
                "{} names itself as the next page, and then returns the same values of `{field}` with other fields changed",
                answer.shown()
            );
            return Err(Error::bad_input(codes::HTTP_PAGING, what).help(set_id(likely_id)));
        }
        let Some(next) = next else {
            let doubt = self.doubt(page, answer, signs, flag, named.as_deref(), count)?;
            return Ok(Outcome { doubt, ..Outcome::default() });
        };
        let mut more = flag.or(signs.more());
        // Some servers mark the end by naming an empty page as its own successor.
        if count == 0 && next == page.address || more == Some(false) && (count == 0 || is_known) {
            return Ok(Outcome::default());
        }
        if self.counts() && more.is_none() {
            let has_ended = page.trail.more == Some(true) || count < page.trail.largest;
            more = if signs.next.is_some() { Some(true) } else { has_ended.then_some(false) };
        }
        let mut trail = page.trail.clone();
        trail.add([url, content], count);
        (trail.more, trail.head) = (more, (next == page.address).then_some(head));
        if count > 0 {
            let is_similar = shared.is_some() || is_asked_again && keys.is_empty();
            (trail.similar, trail.keys) = (if is_similar { trail.similar + 1 } else { 0 }, keys.hashes());
        }
        let doubt = self.check_progress(&trail, answer, likely_id)?;
        let next = Page { address: next, number, before: Some(content), trail };
        Ok(Outcome { next: Some(next), is_repeat: false, doubt })
    }

    /// Limits the pages that bring nothing, or may bring nothing new. `shared` is a field that the last two have in common.
    fn check_progress(
        &self,
        trail: &Trail,
        answer: &Response,
        shared: Option<&str>,
    ) -> Result<Option<Doubt>> {
        if trail.empty > self.max_empty_pages {
            let what = format!("{} returns {} empty pages in a row", answer.shown(), trail.empty);
            return Err(Error::bad_input(codes::HTTP_PAGING, what)
                .help(format!("{SET_MORE}; if records follow, raise `paging.maxEmptyPages`")));
        }
        let what = || {
            format!(
                "{} returns {} pages in a row that may repeat the one before",
                answer.shown(),
                trail.similar
            )
        };
        if trail.similar > self.max_similar_pages {
            return Err(Error::bad_input(codes::HTTP_PAGING, what()).help(format!(
                "{}; if the records are new, raise `paging.maxSimilarPages`",
                set_id(shared)
            )));
        }
        Ok((trail.similar == SIMILAR_WARNING && trail.empty == 0)
            .then(|| Doubt::weak(what(), &set_id(shared))))
    }

    /// The address that follows a page. `named` is the link or token in its response.
    fn after(
        &self,
        page: &Page,
        answer: &Response,
        named: Option<&str>,
        number: u64,
        count: usize,
    ) -> Result<Option<Address>> {
        let (access, address) = (&answer.access, &page.address);
        let with = |value: &str| address.with(access, self.param(), value);
        let is_token = |value: &&str| {
            json::text(value.as_bytes()).is_some()
                || address.body_with(self.param()).is_some() && has_value(value.as_bytes())
        };
        let next = match self.by {
            By::Link => {
                let link = named.map(str::as_bytes).and_then(signs::href).or_else(|| signs::linked(answer));
                let url = link.map(|link| access.store(access.on_server(answer.url.join(&link).ok())?));
                url.map(|url| Ok(Address { url: url?, body: address.body.clone() }))
            }
            By::Token => named.filter(is_token).map(with),
            By::Page | By::Offset => (count > 0).then(|| with(&number.to_string())),
        };
        next.transpose()
    }

    /// Ends at a page that came before. With `is_cycle`, only pages that came before can follow.
    fn repeated(&self, page: &Page, answer: &Response, is_cycle: bool) -> Result<Outcome> {
        let Trail { pages, more, head, .. } = page.trail;
        // A second page that equals the first usually means that the server ignores the parameter.
        let is_end = head.is_some() || pages > 1 && (is_cycle || self.counts());
        let doubt = match more {
            Some(false) => None,
            None if is_end => Some(Doubt::weak(
                format!("page {pages} is taken for the last, because the next repeats a page"),
                SET_MORE,
            )),
            _ => {
                let what = format!("{} returns the same records for the next page", answer.shown());
                return Err(Error::bad_input(codes::HTTP_PAGING, what)
                    .help(format!("check `paging.param` and `paging.first`; {SET_MORE}")));
            }
        };
        Ok(Outcome { next: None, is_repeat: true, doubt })
    }

    /// The signs that a page without a successor is not the last. `flag` is the value of `paging.more`.
    fn doubt(
        &self,
        page: &Page,
        answer: &Response,
        signs: &Signs,
        flag: Option<bool>,
        named: Option<&str>,
        count: usize,
    ) -> Result<Option<Doubt>> {
        if flag == Some(true) {
            let what = format!(
                "`paging.more` says that {} has more records, but there is no next page",
                answer.shown()
            );
            return Err(
                Error::bad_input(codes::HTTP_PAGING, what).help("check `paging.by` and `paging.next`")
            );
        }
        if flag.or(signs.more()) == Some(false) {
            return Ok(None);
        }
        let unread = page.unread(signs, count);
        let Some(next) = self.from.name().filter(|_| !self.counts()) else { return Ok(unread) };
        let what = match named.map(str::as_bytes) {
            _ if self.from.next_field.is_some() && count > 0 => {
                let what = format!("the last record of {} has no token in `{next}`", answer.shown());
                return Err(Error::bad_input(codes::HTTP_PAGING, what).help("check `paging.nextField`"));
            }
            None if self.from.next.is_none() && count == 0 => return Ok(unread),
            None if page.is_first() => format!("the first page has no `{next}` and counts as the last"),
            Some(b"true") => {
                let help = signs
                    .next
                    .clone()
                    .unwrap_or_else(|| "name the link or token in `paging.next`".to_owned());
                let what = format!("`{next}` is a flag for `paging.more`, so the next page is not read");
                return Ok(Some(Doubt { evidence: Evidence::Flag, what, help }));
            }
            Some(value) if has_value(value) => {
                format!("`{next}` is no link or token, so the page counts as the last")
            }
            _ => return Ok(unread),
        };
        Ok(Some(match unread {
            Some(unread) => Doubt { what: format!("{what}, but {}", unread.what), ..unread },
            None => Doubt::weak(what, "if there are more, check `paging.next`"),
        }))
    }

    fn counts(&self) -> bool {
        matches!(self.by, By::Page | By::Offset)
    }

    pub(super) fn param(&self) -> &str {
        self.param.as_deref().unwrap_or(match self.by {
            By::Link | By::Token => "token",
            By::Page => "page",
            By::Offset => "offset",
        })
    }
}

/// The advice for a page that may be a repeat. `shared` is a field that has the same values as on the page before.
fn set_id(shared: Option<&str>) -> String {
    match shared {
        Some(field) => format!(
            "if `{field}` identifies a record, add `id: '{field}'` to `paging`; otherwise name the field that does"
        ),
        None => format!("name the field that identifies a record in `paging.id`; {SET_MORE}"),
    }
}

/// Whether an object or a list holds any text or number. Links to other pages do not count.
fn has_value(value: &[u8]) -> bool {
    let is_link = |item: &[u8]| ["rel", "relation"].iter().any(|name| json::find(item, name).is_some());
    json::items(value).into_iter().any(|item| !is_link(item))
        || json::members(value)
            .is_some_and(|all| all.values().any(|one| json::text(one.get().as_bytes()).is_some()))
}

/// Sets one query parameter of a URL, leaving the others as written.
pub(super) fn with_param(mut url: Url, name: &str, value: &str) -> Url {
    let written = url.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    let others = written.zip(url.query_pairs()).filter(|(_, (other, _))| other != name);
    let others = others.map(|(pair, _)| pair).collect::<Vec<_>>().join("&");
    url.set_query(Some(&others));
    url.query_pairs_mut().append_pair(name, value);
    url
}
