//! Requests to a scripted registry, and the layout, comparison and search of texts.

mod mock;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::channel;

use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::random::Random;
use highwater_protocol::record::{HeadersRef, RecordRef};
use serde_json::{Value, json};

use self::mock::mock;
use crate::filter::Condition;
use crate::{Change, Registry, SchemaId, diff, pretty};

/// Whether a record with this value meets the condition.
fn meets(condition: &str, value: &[u8]) -> bool {
    let condition: Condition = condition.parse().unwrap();
    let record = RecordRef {
        offset: Offset::ZERO,
        timestamp: Timestamp::from_millis(0),
        key: None,
        value: Some(value),
        headers: HeadersRef::default(),
    };
    condition.matches(&record, &|| None)
}

#[tokio::test]
async fn an_endless_chain_of_schema_references_is_refused() {
    let (address, _heads) = mock(|path| {
        let name = "a".repeat(path.len());
        json!({ "references": [{ "name": name, "subject": name, "version": 1 }] })
    });
    let registry = Registry::at(&format!("http://{address}")).unwrap();
    let failure = registry.schema("/schemas/ids/1").await.unwrap_err();
    assert!(failure.message.contains("over 100 schemas"), "{failure:?}");
}

#[tokio::test]
async fn the_registry_client_fetches_a_schema_but_reports_an_http_redirect_as_an_error() {
    let (address, _heads) = mock(|path| match path {
        "/int" => json!({ "schema": "\"int\"" }),
        _ => json!(302),
    });
    let registry = Registry::at(&format!("http://{address}")).unwrap();
    let fetched = registry.schema("/int").await.unwrap();
    assert_eq!(fetched.schema.text(), "\"int\"");
    let failure = registry.schema("/moved").await.unwrap_err();
    assert!(
        failure.message.contains("the request; check the URL"),
        "{failure:?}"
    );
}

/// As when `consume --decode` waits for a pager.
#[tokio::test]
async fn the_registry_client_reconnects_if_the_server_has_closed_its_idle_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let registry = Registry::at(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let (answered, connections) = channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .find(String::is_empty);
            let body = json!({ "schema": "\"int\"" }).to_string();
            write!(
                stream,
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
            let _ = answered.send(stream);
        }
    });
    registry.schema("/first").await.unwrap();
    std::thread::sleep(std::time::Duration::from_secs(1));
    drop(connections.recv().unwrap());
    registry.schema("/second").await.unwrap();
}

#[test]
fn pretty_printing_keeps_strings_and_the_order_of_keys_and_leaves_other_text_alone() {
    let text = pretty(r#"{"z":[ ],"a":["\\",",{\" "]}"#);
    assert_eq!(
        text,
        "{\n  \"z\": [],\n  \"a\": [\n    \"\\\\\",\n    \",{\\\" \"\n  ]\n}"
    );
    assert_eq!(pretty("}} x"), "}} x");
}

#[test]
fn a_diff_has_every_line_of_both_texts() {
    let long = "x\n".repeat(1200);
    for (old, new, same) in [
        ("a\nb\nc", "a\nx\ny\nc\nd", 2),
        ("", "a", 0),
        (long.as_str(), "a", 0),
    ] {
        let lines = diff(old, new);
        let without = |change: Change| {
            lines
                .iter()
                .filter(move |line| line.change != change)
                .map(|line| line.text)
        };
        assert!(without(Change::Added).eq(old.lines()) && without(Change::Removed).eq(new.lines()));
        assert_eq!(lines.len() - without(Change::Kept).count(), same);
    }
}

#[test]
fn the_short_form_takes_names_and_values_that_resemble_grammar() {
    for (name, value) in [
        ("first name", "Ada"),
        ("price (EUR)", "3"),
        ("$ref", "#"),
        ("key", "c7"),
        ("value", "5"),
        ("header.id", "5"),
        ("item", "salt and pepper"),
        ("tag", "<b>"),
        ("data", "YQ=="),
        ("quote", "\"hi\""),
        ("empty", ""),
    ] {
        let condition = format!("{name}={value}");
        let record = |value: &str| json!({ name: value }).to_string().into_bytes();
        assert!(meets(&condition, &record(value)), "{condition}");
        assert!(!meets(&condition, &record("other")), "{condition}");
    }
}

#[test]
fn a_condition_in_neither_form_is_refused() {
    for text in [
        "",
        "a!=2",
        "a>=2",
        "a<2",
        "a==2",
        "a = 2",
        "a=>2",
        "a~=x",
        ".a=2",
        "a[0]=2",
        "a.*.b=2",
        "not a=2",
        "(a=2)",
        "a=2 AND b=3",
        "a=2 or b>3",
        "a=2&&b=3",
        "$.a=",
        "$.a = 'x'",
    ] {
        assert!(text.parse::<Condition>().is_err(), "{text}");
    }
}

#[test]
fn the_short_form_looks_into_arrays_and_compares_by_the_type_of_the_field() {
    assert!(meets(
        "a=1",
        br#" { "b" : { } , "\u0061" : [ [ ] , "]" , null , 1 ] } "#
    ));
    assert!(!meets("a=1", br#"{"a":1,"#));
    assert!(!meets(
        "a=1",
        ("[".repeat(9999) + &"]".repeat(9999)).as_bytes()
    ));
    let record = br#"{"a":[{"b":1},{"b":"x=y"}],"c.d":{"e":2.0},"n":null,"l":9007199254740993}"#;
    let holds = |text: &str| meets(text, record);
    assert_eq!(
        ["a.b=1", "a.b=x=y", "c.d.e=2", "n=null"].map(holds),
        [true; 4]
    );
    assert_eq!(
        ["a=1", "a.b.c=1", "m=null", "l=9007199254740992"].map(holds),
        [false; 4]
    );
}

/// Copies of `bytes` in which up to three short runs are removed or replaced, one for each seed.
fn mutations(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..3000).map(move |seed| {
        let (mut random, mut bytes) = (Random::new(seed), bytes.to_vec());
        for _ in 0..=random.below(3) {
            let from = random.below(bytes.len() + 1);
            let to = bytes.len().min(from + random.below(3));
            let syntax = *random.one_of(b"{}[]\",:.\\ \n\0\x01");
            let choices = [None, Some(syntax), Some(random.bits() as u8)];
            bytes.splice(from..to, *random.one_of(&choices));
        }
        bytes
    })
}

#[test]
fn pretty_printing_fuzzed_json_preserves_its_value_and_filter_results() {
    let record = r#"{"a":[[ ],{},"\\","é,{\" ",{"b":2.5}], "c.d":null,"e":{"\u0066":"tea"}}"#;
    let conditions = ["e.f=tea", "a.b=2.5", "c.d=null", "="];
    let results = |json: &[u8]| conditions.map(|condition| meets(condition, json));
    let mut valid = 0;
    for bytes in mutations(record.as_bytes()) {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let (shown, found) = (pretty(&text), results(&bytes));
        match text.parse::<Value>() {
            Ok(tree) => assert_eq!(shown.parse::<Value>().ok(), Some(tree), "{text}"),
            Err(_) => assert_eq!(shown, text),
        }
        if let Ok(tree) = serde_json::from_slice::<Value>(&bytes) {
            assert_eq!(results(shown.as_bytes()), found, "{text}");
            assert!(found[0] || tree["e"]["f"] != "tea", "{text}");
            assert!(!found[0] || text.contains("\"tea\""), "{text}");
            valid += 1;
        }
    }
    assert!(valid > 100, "only {valid} mutations are JSON");
}

#[test]
fn a_schema_id_is_extracted_only_from_bytes_with_a_valid_wire_format_prefix() {
    for bytes in mutations(b"\0\0\0\0\x07x").chain(mutations(&[1; 18])) {
        for is_header in [false, true] {
            let is_framed = match bytes[..] {
                [0, a, b, c, d, ..] => [a, b, c, d] != [0; 4],
                [1, ..] => is_header && bytes.len() > 16,
                _ => false,
            };
            let joined = SchemaId::split(&bytes, is_header).map(|(id, rest)| match id {
                SchemaId::Id(id) => [&[0_u8][..], &id.to_be_bytes()[..], rest].concat(),
                SchemaId::Guid(guid) => [&[1_u8][..], &guid.as_bytes()[..], rest].concat(),
            });
            assert_eq!(joined.as_ref(), is_framed.then_some(&bytes));
        }
    }
}
