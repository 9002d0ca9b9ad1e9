//! What a response says about further pages, by the conventions of common APIs.
//!
//! Signs cause errors or warnings, and settle what a repeated or missing page means. They never decide which page is read.

use crate::client::Response;
use crate::json::{self, Members};

/// Flags that are true before the last page. All names here are compared as [`json::plain_name`].
const MORE: [&str; 9] = [
    "hasmore",
    "hasmoreresults",
    "hasmorepages",
    "hasnext",
    "hasnextpage",
    "more",
    "moreresults",
    "moreitemsincollection",
    "istruncated",
];
/// Flags that are true on the last page.
const LAST: [&str; 4] = ["islast", "islastpage", "lastpage", "endofstream"];
/// What may follow `next` in the name of a link or token.
const AFTER_NEXT: [&str; 17] = [
    "",
    "link",
    "url",
    "uri",
    "href",
    "token",
    "cursor",
    "offset",
    "marker",
    "page",
    "pagelink",
    "pageurl",
    "pageuri",
    "pagetoken",
    "pagecursor",
    "recordsurl",
    "continuationtoken",
];
/// Other names of links and tokens.
const TOKENS: [&str; 3] = ["links", "continuation", "continuationtoken"];
const TOTALS: [&str; 9] = [
    "total",
    "count",
    "odatacount",
    "totalcount",
    "totalitems",
    "totalresults",
    "totalrecords",
    "totalelements",
    "totalsize",
];
/// Members that show that a total counts the records of several pages.
const PAGED: [&str; 8] = ["limit", "offset", "skip", "page", "perpage", "pagesize", "startat", "maxresults"];
/// Levels of objects that are searched below the body.
const DEPTH: usize = 2;

/// The first sign of each kind.
#[derive(Default)]
pub(super) struct Signs {
    /// The path of a flag, and whether it says that there are more pages.
    pub(super) flag: Option<(String, bool)>,
    /// What to do about a link or token for the next page.
    pub(super) next: Option<String>,
    /// The number of records on all pages.
    pub(super) total: Option<u64>,
    /// The response describes itself as a page.
    pub(super) is_page: bool,
}

impl Signs {
    /// The records, at `place`, are not searched.
    pub(super) fn of(answer: &Response, place: Option<&str>) -> Self {
        let next = linked(answer).map(|_| "set `paging: {by: link}`".to_owned());
        let mut signs = Self { next, ..Self::default() };
        let place =
            place.map(|place| if place.starts_with('/') { place.to_owned() } else { json::below("", place) });
        let place = place.unwrap_or_default();
        // A body that is a list may have a head before its records.
        let head = if place == "/1" { "/0" } else { "" };
        let body = if head.is_empty() { Some(&answer.body[..]) } else { json::find(&answer.body, head) };
        if let Some(members) = body.and_then(json::members) {
            signs.search(&members, head, &place, DEPTH);
        }
        let total = answer.header_texts("x-total-count").pop().and_then(|total| total.parse().ok());
        Self { total: signs.total.or(total), is_page: signs.is_page || total.is_some(), ..signs }
    }

    /// What the flag says.
    pub(super) fn more(&self) -> Option<bool> {
        self.flag.as_ref().map(|(_, more)| *more)
    }

    fn search(&mut self, members: &Members<'_>, path: &str, records: &str, depth: usize) {
        for (name, value) in members {
            let (path, name, value) =
                (json::below(path, name), json::plain_name(name), value.get().as_bytes());
            if path == records {
                continue;
            }
            self.is_page |= !records.is_empty() && PAGED.contains(&name.as_str());
            let is_more = MORE.contains(&name.as_str());
            if let Some(truth) = truth(value)
                .filter(|_| is_more || LAST.contains(&name.as_str()) && !value[0].is_ascii_digit())
            {
                self.flag.get_or_insert((path.clone(), truth == is_more));
            } else if TOTALS.contains(&name.as_str()) {
                self.total = self.total.or_else(|| json::text(value)?.parse().ok());
            } else if self.next.is_none() && names_next(&name) {
                self.next = advice(&path, value);
            }
            if let Some(inner) = json::members(value).filter(|_| depth > 0) {
                self.search(&inner, &path, records, depth - 1);
            }
        }
    }
}

/// A flag's value.
pub(super) fn truth(value: &[u8]) -> Option<bool> {
    match value {
        b"true" | b"\"true\"" | b"1" => Some(true),
        b"false" | b"\"false\"" | b"0" => Some(false),
        _ => None,
    }
}

/// The URL of a link: text, an object with `href`, or the one with the relation `next` in a list.
pub(super) fn href(value: &[u8]) -> Option<String> {
    let of_object = |link: &[u8]| ["href", "url", "uri"].iter().find_map(|name| json::scalar(link, name));
    let is_next = |link: &&[u8]| {
        ["rel", "relation"].iter().any(|name| json::scalar(link, name).is_some_and(|rel| rel == "next"))
    };
    let of_list = || json::items(value).into_iter().find(is_next).and_then(of_object);
    json::text(value).or_else(|| of_object(value)).or_else(of_list)
}

/// The next page in the `Link` header.
pub(super) fn linked(answer: &Response) -> Option<String> {
    answer.header_texts("link").iter().find_map(|links| next_link(links))
}

fn names_next(name: &str) -> bool {
    let rest = name.trim_start_matches("odata").strip_prefix("next");
    rest.is_some_and(|rest| AFTER_NEXT.contains(&rest)) || TOKENS.contains(&name)
}

/// The settings that follow the link or token in a value, if it has one.
fn advice(path: &str, value: &[u8]) -> Option<String> {
    let by_token = |path: &str| {
        format!(
            "set `paging: {{by: token, next: '{path}', param: NAME}}`, where NAME is the query parameter for that value"
        )
    };
    let Some(text) = href(value) else {
        let name = ["after", "cursor", "token", "offset"]
            .into_iter()
            .find(|name| json::scalar(value, name).is_some())?;
        return Some(by_token(&json::below(path, name)));
    };
    if text.starts_with(['/', '?']) || text.contains("://") {
        return Some(format!("set `paging: {{by: link, next: '{path}'}}`"));
    }
    (!matches!(text.as_str(), "0" | "-1")).then(|| by_token(path))
}

/// The target with the relation `next` in a `Link` header, unless it is marked as having no results.
fn next_link(links: &str) -> Option<String> {
    let has = |parameters: &str, wanted: &str, word: &str| {
        parameters.split(';').filter_map(|parameter| parameter.split_once('=')).any(|(name, value)| {
            name.trim().eq_ignore_ascii_case(wanted)
                && value.split(['"', ' ', ',']).any(|other| other.eq_ignore_ascii_case(word))
        })
    };
    let mut all = links.split('<').filter_map(|link| link.split_once('>'));
    let (target, parameters) = all.find(|(_, parameters)| has(parameters, "rel", "next"))?;
    (!has(parameters, "results", "false")).then(|| target.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_link_is_found_among_others() {
        assert_eq!(next_link(r#"</a?x=1,2>; rel="prev", </b;c>; title=x; rel="last next""#).unwrap(), "/b;c");
        assert_eq!(next_link("</a>;rel=next, </b>;rel=last").unwrap(), "/a");
        assert_eq!(next_link(r#"</next>; title="next"; rel="next-archive""#), None);
        assert_eq!(
            next_link(r#"</a>; rel="previous"; results="false", </b>; rel="next"; results="true""#).unwrap(),
            "/b"
        );
        assert_eq!(next_link(r#"</b>; rel="next"; results="false""#), None);
    }

    #[test]
    fn bytes_beyond_ascii_in_a_link_are_sent_back() {
        let answer = Response::of("").with("link", b"</?a=\xC3\xA9&b=\xE9%20>;\trel=next");
        assert_eq!(linked(&answer).unwrap(), "/?a=%C3%A9&b=%E9%20");
    }
}
