//! Pagination: finds an API's next page.

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Result};
use hyper::header::LINK;
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::body::Records;
use super::client::Response;
use super::endpoint::shown;
use super::{invalid, json};
use crate::codes;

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
    /// records until a page is empty.
    by: By,
    /// Where a JSON body has the next URL or token, written like `records`.
    next: Option<String>,
    /// The query parameter for the token, page or offset. By default the value of `by`.
    param: Option<String>,
    /// Number of the first page (1 by default) or offset of the first record (0 by default).
    #[setting(max = 1_000_000_000)]
    first: Option<u64>,
    /// Whether a restart resumes at the saved page. Otherwise the interrupted poll starts over and delivers its rows twice.
    #[setting(default = true, only = Source)]
    pub(super) resume: bool,
}

/// A page to read. Stored as part of the position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Page {
    url: String,
    /// Its number or offset, if pages are counted.
    number: u64,
    /// Hash of the records of the page before it.
    before: Option<u64>,
}

impl Page {
    /// The first page of a URL.
    pub(super) fn first(url: Url, paging: Option<&Paging>) -> Self {
        let Some(paging) = paging.filter(|paging| matches!(paging.by, By::Page | By::Offset)) else {
            return Self { url: url.into(), number: 0, before: None };
        };
        let number = paging.first.unwrap_or((paging.by == By::Page).into());
        Self { url: with_param(url, paging.param(), &number.to_string()).into(), number, before: None }
    }

    /// Its URL.
    ///
    /// # Errors
    /// `BadInput` unless it is on the same server as `home`, which the credentials are for.
    pub(super) fn url(&self, home: &Url) -> Result<Url> {
        Url::parse(&self.url).ok().filter(|url| url.origin() == home.origin()).ok_or_else(|| elsewhere(home))
    }
}

impl Paging {
    /// # Errors
    /// `BadInput` if a setting is missing.
    pub(super) fn check(&self) -> Result<()> {
        if self.by == By::Token && self.next.is_none() {
            return Err(invalid("paging by token needs `paging.next`")
                .help("name the member of the body that has the token"));
        }
        Ok(())
    }

    /// The page after one that had `count` records; `None` after the last.
    ///
    /// # Errors
    /// `BadInput` if the server returns the same page again, or points to another server.
    pub(super) fn after(
        &self,
        page: &Page,
        answer: &Response,
        records: &Records,
        count: usize,
    ) -> Result<Option<Page>> {
        let (url, content) = (page.url(&answer.url)?, Some(fnv1a(&records.bytes)));
        if count > 0 && content == page.before {
            return Err(Error::bad_input(
                codes::HTTP_PAGING,
                format!("{} returns the same records for the next page", shown(&url)),
            )
            .help("check `paging.param` and `paging.first`"));
        }
        let named = || json::scalar(&answer.body, self.next.as_deref()?);
        let number = page.number + if self.by == By::Offset { count as u64 } else { 1 };
        let next = match self.by {
            By::Link => {
                let link = named().or_else(|| linked(answer));
                let join =
                    |link: String| answer.url.join(&link).ok().filter(|to| to.origin() == url.origin());
                link.map(|link| join(link).ok_or_else(|| elsewhere(&url))).transpose()?
            }
            By::Token => named().map(|token| with_param(url, self.param(), &token)),
            By::Page | By::Offset => (count > 0).then(|| with_param(url, self.param(), &number.to_string())),
        };
        // Some servers mark the end by naming an empty page as its own successor.
        let next = next.filter(|next| count > 0 || next.as_str() != page.url);
        Ok(next.map(|url| Page { url: url.into(), number, before: content }))
    }

    fn param(&self) -> &str {
        self.param.as_deref().unwrap_or(match self.by {
            By::Link | By::Token => "token",
            By::Page => "page",
            By::Offset => "offset",
        })
    }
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

/// A warning if the first page suggests that the others would be missed.
pub(super) fn paging_warning(paging: Option<&Paging>, first: &Response) -> Option<String> {
    let Some(paging) = paging else {
        return linked(first).map(|_| {
            "the answer links to a next page, which is not read; set `paging: {by: link}`".to_owned()
        });
    };
    let next = paging.next.as_ref().filter(|next| json::find(&first.body, next).is_none())?;
    Some(format!(
        "the first page has no `{next}` and counts as the last; if there are more, check `paging.next`"
    ))
}

fn linked(answer: &Response) -> Option<String> {
    answer.headers.get_all(LINK).iter().find_map(|links| next_link(links.to_str().ok()?))
}

/// The target with the relation `next` in a `Link` header.
fn next_link(links: &str) -> Option<String> {
    let is_next = |parameter: &str| {
        parameter.split_once('=').is_some_and(|(name, value)| {
            name.trim().eq_ignore_ascii_case("rel")
                && value.split(['"', ' ', ',']).any(|word| word.eq_ignore_ascii_case("next"))
        })
    };
    let mut all = links.split('<').filter_map(|link| link.split_once('>'));
    all.find(|(_, parameters)| parameters.split(';').any(is_next)).map(|(target, _)| target.to_owned())
}

fn elsewhere(home: &Url) -> Error {
    Error::bad_input(
        codes::HTTP_PAGING,
        format!("the next page of {} is not on the same server", shown(home)),
    )
    .help("write `url` with the scheme, host and port that the server uses in its links")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_link_is_found_among_others() {
        assert_eq!(next_link(r#"</a?x=1,2>; rel="prev", </b;c>; title=x; rel="last next""#).unwrap(), "/b;c");
        assert_eq!(next_link("</a>;rel=next, </b>;rel=last").unwrap(), "/a");
        assert_eq!(next_link(r#"</next>; title="next"; rel="next-archive""#), None);
    }

    #[test]
    fn a_parameter_is_replaced_and_others_are_untouched() {
        let url = Url::parse("http://localhost/?q=a%20b,c&since=1&flag").unwrap();
        assert_eq!(
            with_param(url, "since", "10:00+01").query().unwrap(),
            "q=a%20b,c&flag&since=10%3A00%2B01"
        );
    }
}
