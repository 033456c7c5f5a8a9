//! Long lists: filtered, sorted and cut into pages by the server, with their state in the address.

use maud::{Html, ToHtml, html};

use super::number;
use crate::address;
use crate::visit::Visit;

const ROWS: usize = 100;

pub(crate) struct Listing<'a> {
    visit: &'a Visit,
    filter: String,
}

impl<'a> Listing<'a> {
    pub(crate) fn new(visit: &'a Visit) -> Self {
        let filter = visit.fields.text("q").trim().to_lowercase();
        Self { visit, filter }
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        self.filter.is_empty() || fits(&self.filter, &name.to_lowercase())
    }

    /// The field for the filter, and further controls.
    pub(crate) fn toolbar(&self, label: &str, more: impl ToHtml) -> Html {
        let fields = &self.visit.fields;
        html! {
            form.toolbar action=(self.visit.path) role="search" data-filter {
                input type="search" name="q" value=(fields.text("q")) placeholder=(label) aria-label=(label)
                    autocomplete="off" spellcheck="false" data-search;
                (more)
                @if let Some(sort) = fields.get("sort") { input type="hidden" name="sort" value=(sort); }
                noscript { button { "Filter" } }
            }
        }
    }

    /// The key of the column by which the rows are sorted.
    pub(crate) fn sorted_by(&self) -> &str {
        self.visit.fields.get("sort").unwrap_or("name")
    }

    /// The head of a column that sorts. Numbers, whose `name` begins with `#`, come largest first.
    pub(crate) fn column(&self, name: &str, key: &str) -> Html {
        let is_number = name.starts_with('#');
        let order = if is_number { "descending" } else { "ascending" };
        html! {
            th.n[is_number] scope="col" aria-sort=[(self.sorted_by() == key).then_some(order)] {
                a href=(self.address("sort", key)) { (name.trim_start_matches('#')) }
            }
        }
    }

    /// The rows of this page, and the links to the other pages.
    pub(crate) fn page<'r, T>(&self, rows: &'r [T]) -> (&'r [T], Html) {
        let last = rows.len().div_ceil(ROWS).max(1);
        let page = self.visit.fields.text("page").parse().unwrap_or(1_usize);
        let page = page.clamp(1, last);
        let (from, to) = ((page - 1) * ROWS, rows.len().min(page * ROWS));
        let links = html! {
            @if last > 1 {
                nav.pager aria-label="Pages" {
                    span.muted { (number(from as u64 + 1)) "–" (number(to as u64)) " of " (number(rows.len() as u64)) }
                    @if page > 1 { a.button rel="prev" href=(self.address("page", &(page - 1).to_string())) { "Previous" } }
                    @if page < last { a.button rel="next" href=(self.address("page", &(page + 1).to_string())) { "Next" } }
                }
            }
        };
        (&rows[from..to], links)
    }

    /// The address of the first page with one field changed.
    fn address(&self, name: &str, value: &str) -> String {
        let kept = self.visit.fields.pairs();
        let kept = kept.filter(|(own, _)| ![name, "page", "done"].contains(own));
        let fields: Vec<_> = kept.chain([(name, value)]).collect();
        address::with(&self.visit.path, &fields)
    }
}

/// Without `*`, the filter may be anywhere in the name. With it, the whole name must fit.
fn fits(filter: &str, name: &str) -> bool {
    let Some((first, rest)) = filter.split_once('*') else {
        return name.contains(filter);
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let rest = name.strip_prefix(first);
    let inner = rest.and_then(|rest| rest.strip_suffix(last));
    let mut pieces = middle.split('*');
    let left = inner
        .and_then(|inner| pieces.try_fold(inner, |rest, piece| Some(rest.split_once(piece)?.1)));
    left.is_some()
}

#[cfg(test)]
mod tests {
    use super::fits;

    #[test]
    fn a_filter_with_a_wildcard_must_match_the_whole_name() {
        for filter in ["der", "ord*", "*.eu", "o*s*u", "*", "**e**"] {
            assert!(fits(filter, "orders.eu"), "{filter}");
        }
        for filter in ["der*", "*ord", "orders.e*eu", "o*u*s*", "x"] {
            assert!(!fits(filter, "orders.eu"), "{filter}");
        }
    }
}
