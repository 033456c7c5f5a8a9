//! Records that break other consoles.

use std::time::{Duration, Instant};

use highwater_client::{NewTopic, ProducerRecord, Timestamp};
use serde_json::json;

use crate::report;
use crate::site::Site;
use crate::webdriver::{Browser, ENTER};

pub(crate) fn markup_stays_text(browser: &Browser, site: &Site) {
    let attack = "\"'></textarea></pre></script><img src=x onerror=window.ran=1><script>window.ran=1</script>\
                  <a href=javascript:window.ran=1>x</a>";
    let as_json = json!({attack: attack}).to_string();
    site.create(NewTopic::new("attacks"));
    let record = |value: &str| ProducerRecord::new("attacks", value.to_owned()).key(attack);
    site.send([record(&as_json), record(attack).header("<b>", attack)]);
    let assert_harmless = || {
        let traces = "[window.ran, ...$$('main :is(img, script, [href^=javascript])')].filter(Boolean).length";
        assert_eq!(browser.eval(traces), 0);
    };
    browser.go(&site.url("/topics/attacks"));
    browser.fill("where", &format!("{}{ENTER}", json!(attack)));
    browser.wait_for_text("#searched", "2 matches");
    let seen = browser.eval("[column(3)[0], column(4)[0]]");
    assert_eq!(seen, json!([attack, attack]));
    browser.click("#rows .row:last-child");
    let shown = "JSON.stringify(JSON.parse($('#value').textContent))";
    browser.wait(&format!("{shown} === {}", json!(as_json)));
    assert_harmless();
    browser.click("#rows .row:first-child");
    browser.wait(&format!("$('#value').textContent === {}", json!(attack)));
    browser.wait_for_text("#record", &format!("<b> = {attack}"));

    // The address has the filter and the open record.
    browser.go(browser.eval("location.href").as_str().unwrap());
    browser.wait_for_text("#value", attack);
    let seen = browser.eval("$('[name=where]').value");
    assert_eq!(seen, json!(attack).to_string());
    assert_harmless();
    browser.click_text("Send again…");
    browser.wait(&format!("$('[name=value]').value === {}", json!(attack)));
    assert_harmless();
    assert_eq!(browser.complaints(), [""; 0]);

    // A mistake in the console's own scripts could not do it either.
    let mistake =
        "(() => { try { $('main').innerHTML = '<b>'; } catch (error) { return error.name; } })()";
    assert_eq!(browser.eval(mistake), "TypeError");
    browser.complaints();
}

pub(crate) fn large_numbers_keep_their_digits(browser: &Browser, site: &Site) {
    let value = r#"{"id":9223372036854775807,"order":202201180000000014,"price":1.10}"#;
    let indented =
        "{\n  \"id\": 9223372036854775807,\n  \"order\": 202201180000000014,\n  \"price\": 1.10\n}";
    site.create(NewTopic::new("numbers"));
    let values = [value.to_owned(), value.replace("014", "015")];
    site.send(values.map(|value| ProducerRecord::new("numbers", value)));
    browser.go(&site.url("/topics/numbers"));
    browser.fill("where", &format!("$.order = 202201180000000014{ENTER}"));
    browser.wait_for_text("#searched", "1 match · read 100 %");
    assert_eq!(browser.eval("column(4)"), json!([value]));
    browser.click("#rows .row");
    for (view, expected) in [("JSON", indented), ("Text", value)] {
        browser.click_text(view);
        let expected = json!(expected);
        browser.wait(&format!("$('#value').textContent === {expected}"));
        browser.click("#copy");
        browser.wait(&format!(
            "await navigator.clipboard.readText() === {expected}"
        ));
    }
    browser.click_text("Download");
    assert_eq!(browser.downloaded("numbers-0-0.bin"), value.as_bytes());
}

pub(crate) fn a_record_of_20_megabytes(browser: &Browser, site: &Site) {
    let numbers = (0..1_000_000_u64).map(|n| format!("{},", n + 1_000_000_000_000_000_000));
    let numbers: String = numbers.collect();
    let value = format!("[{numbers}0]");
    site.create(NewTopic::new("large").config("max.message.bytes", "24MiB"));
    site.send([ProducerRecord::new("large", value.clone())]);
    let began = Instant::now();
    browser.go(&site.url("/topics/large"));
    browser.wait_for_text("#rows", "MiB) [1000000000000000000,");
    report("the list", began.elapsed(), Duration::from_secs(1));
    browser.click("#rows .row");
    browser.wait_for_text("#record", "This is the first 256.0 KiB of 19.1 MiB");
    browser.assert("document.body.textContent.length < 400000");
    browser.keep_pictures("records-large");
    browser.click_text("Download");
    assert!(browser.downloaded("large-0-0.bin") == value.as_bytes());
}

pub(crate) fn times_are_in_one_zone(browser: &Browser, site: &Site) {
    // 2026-01-01T00:00:00.005Z, and midnight in Berlin an hour earlier.
    let instants = [1_767_222_000_000, 1_767_225_600_005];
    site.create(NewTopic::new("times").config("retention.ms", "unlimited"));
    let instants = instants.map(Timestamp::from_millis);
    site.send(instants.map(|time| ProducerRecord::new("times", "x").timestamp(time)));
    let in_utc = ["2026-01-01 00:00:00.005", "2025-12-31 23:00:00.000"];
    let in_berlin = ["2026-01-01 01:00:00.005", "2026-01-01 00:00:00.000"];
    let in_los_angeles = ["2025-12-31 16:00:00.005", "2025-12-31 15:00:00.000"];
    for (zone, name, times) in [
        ("Europe/Berlin", "UTC+0", in_berlin),
        ("America/Los_Angeles", "UTC-0", in_los_angeles),
        ("UTC", "UTC", in_utc),
    ] {
        let emulated = json!({"timezoneId": zone});
        browser.devtools("Emulation.setTimezoneOverride", &emulated);
        browser.go(&site.url("/topics/times/browse?open=0/1"));
        let assert_shown = |times: [&str; 2]| {
            browser.wait(&format!("column(2).join() === '{}'", times.join(",")));
            browser.wait_for_text("#record time", times[0]);
            browser.assert("text('#time-heading') === `Time (${text('#zone')})`");
        };
        assert_shown(times);
        browser.wait(&format!(
            "text('#zone').replace('−', '-').startsWith('{name}')"
        ));
        if zone != "UTC" {
            browser.click("#zone");
            assert_shown(in_utc);
            browser.click("#zone");
        }
        // A time that is typed is in the zone of the page too, also without leading zeros.
        let typed = times[0][..16].replace("-0", "-").replace(" 0", " ");
        browser.fill("from", &format!("@{typed}{ENTER}"));
        browser.wait_for_text("#searched", "1 record");
        assert_eq!(browser.eval("column(2)"), json!([times[0]]));
    }
}
