//! A value now, and its history as a line.

use std::fmt::Write as _;
use std::time::Duration;

use maud::{Html, html};

use super::{NONE, joined, span};

const WIDTH: i64 = 600;
const HEIGHT: f64 = 100.0;
/// A young broker has few points; they are not stretched further than this.
const WINDOW_MS_MIN: i64 = 60_000;

/// `points` are times in ms since 1970 with their values, oldest first; the last one is the present. `detail` is a line below
/// the value.
pub(crate) fn chart(
    name: &str,
    points: &[(i64, f64)],
    format: fn(f64) -> String,
    detail: &str,
) -> Html {
    let (first, (end, now)) = match (points.first(), points.last()) {
        (Some(first), Some(last)) => (first.0, *last),
        _ => return html! { figure.chart { figcaption { span { (name) } b.muted { (NONE) } } } },
    };
    let window = end.saturating_sub(first).max(WINDOW_MS_MIN);
    let peak = points.iter().map(|(_, value)| *value).fold(0.0, f64::max);
    let age = |at: i64| end.saturating_sub(at).clamp(0, window);
    let x = |at: i64| WIDTH - age(at).saturating_mul(WIDTH) / window;
    let mut line = String::new();
    for (at, value) in points {
        let y = HEIGHT - 1.0 - value / peak.max(f64::MIN_POSITIVE) * (HEIGHT - 8.0);
        let _ = write!(line, "{},{y:.0} ", x(*at));
    }
    let seconds = (window.unsigned_abs() + 5_000) / 10_000 * 10;
    let window = span(Duration::from_secs(seconds));
    // For the pointer: the position, the time and the text of each point.
    let point = |(at, value): &(i64, f64)| format!("{},{},{}", x(*at), at / 1000, format(*value));
    let values = joined(points.iter().map(point), "|");
    html! {
        figure.chart data-values=(values) {
            figcaption { span { (name) } b { (format(now)) } small { (detail) } }
            svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                aria-label={ (name) ": " (format(now)) " now, at most " (format(peak)) " in the last " (window) } {
                polygon points={ (x(first)) "," (HEIGHT) " " (line) (WIDTH) "," (HEIGHT) } {}
                polyline points=(line.trim_end()) {}
            }
            div.axis { span { "last " (window) } span { "peak " (format(peak)) } }
        }
    }
}
