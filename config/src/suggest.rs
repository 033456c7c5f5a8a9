//! "Did you mean": the nearest name by edit distance.

use crate::setting::Setting;
use crate::table::find;

/// The name or alias nearest to `key`, if one is near enough to be worth saying.
pub(crate) fn nearest(
    key: &str,
    settings: impl IntoIterator<Item = &'static Setting>,
) -> Option<String> {
    let names = settings.into_iter().flat_map(Setting::names);
    // The canonical name is what one should write, also if an alias is what was nearly hit.
    Some(find(nearest_word(key, names)?)?.key.to_owned())
}

/// The word that `text` is probably a misspelling of, if there is one.
pub fn nearest_word<'a>(text: &str, words: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = comparable(text);
    if wanted.len() > 128 {
        return None;
    }
    let distances = words
        .into_iter()
        .map(|word| (strsim::osa_distance(&wanted, &comparable(word)), word));
    let (distance, word) = distances.min_by_key(|(distance, _)| *distance)?;
    // A third of the letters wrong is another word, not a slip.
    (distance <= (wanted.chars().count() / 3).clamp(1, 5)).then_some(word)
}

/// Case and separators are what people mix up most: they do not count.
fn comparable(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::SETTINGS;

    #[test]
    fn edit_distance_counts_insertions_substitutions_and_transpositions() {
        // A word this short may have one mistake.
        for slip in ["rck", "raack", "reck", "rakc"] {
            assert_eq!(nearest_word(slip, ["rack"]), Some("rack"), "{slip}");
        }
        assert_eq!(nearest_word("arkc", ["rack"]), None);
    }

    #[test]
    fn typos_get_a_suggestion_and_unrelated_words_do_not() {
        let meant = |key| nearest(key, SETTINGS);
        for (slip, key) in [
            ("retention.sm", "retention.ms"),
            ("data_dir", "data.dir"),
            ("Segment-Bytes", "segment.bytes"),
            ("network.idle.timout", "network.idle.timeout"),
            ("socket.request.max.byte", "network.frame.bytes.max"),
        ] {
            assert_eq!(meant(slip).as_deref(), Some(key));
        }
        assert_eq!(meant("colour"), None);
        assert_eq!(meant(""), None);
        assert_eq!(meant(&"x".repeat(100_000)), None);
    }
}
