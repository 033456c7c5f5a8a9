//! What a new user does first, with the mouse and with the keyboard alone.

use highwater_client::{NewTopic, ProducerRecord};
use highwater_tests::waiting::until;
use serde_json::json;

use crate::http;
use crate::site::Site;
use crate::webdriver::{Browser, ENTER, ESCAPE};

pub(crate) fn create_send_and_follow(browser: &Browser, site: &Site) {
    browser.go(&site.url("/"));
    browser.keep_pictures("first-overview");
    browser.click_text("Topics");
    browser.click_text("Create a topic…");
    browser.fill("name", "greetings");
    browser.click_text("Create topic");
    browser.wait_for_text("#searched", "This topic has no records");
    browser.keep_pictures("first-topic");

    browser.click_text("Send a record…");
    browser.fill("key", "en");
    browser.fill("value", "hello\nworld");
    browser.click_text("Send record");
    browser.wait_for_text("#done", "at offset 0");
    browser.wait_for_text("#rows", "hello world");
    browser.wait_for_text("#followed", "Following");
    site.send([ProducerRecord::new("greetings", "bonjour").key("en")]);
    browser.wait_for_text("#followed", "1 new");
    assert_eq!(browser.eval("column(4)"), json!(["bonjour", "hello world"]));

    browser.click("#rows .row:last-child");
    browser.wait("$('#value').textContent === 'hello\\nworld'");
    browser.click_text("Send again…");
    browser.click_text("Send record");
    browser.wait("column(4).join() === 'hello world,bonjour,hello world'");
}

pub(crate) fn deleting_needs_the_name_and_the_permission(browser: &Browser, site: &Site) {
    site.create(NewTopic::new("precious"));
    site.send([ProducerRecord::new("precious", "heirloom")]);
    let (_console, reading) = site.console_apart(&["--allow", "records"]);
    browser.go(&format!("http://{reading}/topics/precious"));
    browser.click("#rows .row");
    browser.wait_for_text("#value", "heirloom");
    assert_eq!(browser.eval("/Delete|Send/.test(text('main'))"), false);
    for (path, form) in [
        ("delete", "confirm=precious"),
        ("send", "value=x"),
        ("records", "value=x"),
    ] {
        let path = format!("/topics/precious/{path}");
        let kind = "application/x-www-form-urlencoded";
        let (status, _) = http::request(&reading, "POST", &path, kind, form);
        assert_eq!(status, 403, "{path}");
    }

    browser.go(&site.url("/topics/precious"));
    browser.click_text("Delete…");
    browser.fill("confirm", "previous");
    browser.click_text("Delete topic");
    browser.wait("$('main [role=alert]') || !$('[name=confirm]').validity.valid");
    assert!(site.has_topic("precious"));
    // The browser logs the status of the error.
    browser.complaints();
    browser.fill("confirm", "precious");
    browser.click_text("Delete topic");
    browser.wait("location.pathname === '/topics'");
    until("the deletion", || !site.has_topic("precious"));
}

pub(crate) fn the_keyboard_is_enough(browser: &Browser, site: &Site) {
    let enter = |path: &str| {
        browser.press(ENTER);
        browser.wait(&format!(
            "location.pathname === '{path}' && document.readyState === 'complete'"
        ));
    };
    browser.go(&site.url("/"));
    browser.press("?");
    browser.wait("$('#keys').open");
    browser.press(ESCAPE);
    browser.tab_to("Topics");
    enter("/topics");
    browser.tab_to("Create a topic");
    enter("/create-topic");
    browser.tab_to("Name");
    browser.press("typed");
    browser.tab_to("Create topic");
    enter("/topics/typed/browse");

    browser.tab_to("Send a record");
    enter("/topics/typed/send");
    browser.tab_to("Value");
    browser.press("first");
    browser.tab_to("Send record");
    enter("/topics/typed/browse");
    browser.wait_for_text("#rows", "first");
    site.send([ProducerRecord::new("typed", "second")]);
    browser.wait_for_text("#rows", "second");
    browser.press(&format!("jj{ENTER}"));
    browser.wait_for_text("#value", "first");
    browser.press("k");
    browser.wait_for_text("#value", "second");
    browser.tab_to("Hex");
    browser.press(ENTER);
    browser.wait_for_text("#value", "73 65 63");
    browser.press(ESCAPE);
    let seen = browser.eval("[$('#detail').hidden, document.activeElement.id]");
    assert_eq!(seen, json!([true, "list"]));
    browser.press(&format!("/first{ENTER}"));
    browser.wait_for_text("#searched", "1 match · read 100 % of 2 records");

    browser.tab_to("Delete");
    enter("/topics/typed/delete");
    browser.tab_to("This cannot be undone");
    browser.press("typed");
    enter("/topics");
    until("the deletion", || !site.has_topic("typed"));
}
