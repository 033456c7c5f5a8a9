//! Where the readers of a broker are.

use highwater_client::BrokerLoad;
use maud::{Html, html};

use crate::look;

/// Nothing, unless readers with a rack have read from this broker recently.
pub(super) fn readers(load: &BrokerLoad) -> Html {
    table(|name| load.metric(name).filter_map(|one| one.growth).sum())
}

fn table(growth: impl Fn(&str) -> u64) -> Html {
    let same = growth("same_rack_fetched_bytes");
    let other = growth("other_rack_fetched_bytes");
    let named = same.saturating_add(other);
    let as_follower = growth("follower_fetched_bytes");
    let parts = [
        ("In its rack, as leader", same.saturating_sub(as_follower)),
        ("In its rack, as follower", as_follower),
        ("In other racks", other),
        (
            "Without a rack",
            growth("fetched_bytes").saturating_sub(named),
        ),
    ];
    let rows = html! {
        @for (readers, bytes) in parts {
            tr { td { (readers) } td.n { (look::bytes(bytes)) } }
        }
    };
    html! {
        @if named > 0 { section { h2 { "Reads of the last 10 minutes" } (look::table(&["Readers served", "#Sent"], rows)) } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_page_divides_reads_by_rack_if_any_reader_names_one() {
        let text = table(|name| match name {
            "fetched_bytes" => 900,
            "same_rack_fetched_bytes" => 700,
            "follower_fetched_bytes" => 400,
            "other_rack_fetched_bytes" => 80,
            other => panic!("{other} is no metric"),
        })
        .into_string();
        let places = [300, 400, 80, 120].map(|bytes| text.find(&look::bytes(bytes)).unwrap());
        assert!(places.is_sorted(), "{text}");
        let without_racks = table(|name| u64::from(name == "fetched_bytes"));
        assert_eq!(without_racks.into_string(), "");
    }
}
