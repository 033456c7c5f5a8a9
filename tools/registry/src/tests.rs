//! Requests to a scripted registry, and the layout, comparison and search of texts.

mod mock;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::channel;

use highwater_protocol::random::Random;
use serde_json::{Value, json};

use self::mock::mock;
use crate::{Registry, SchemaId, Where, diff, pretty};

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
    let (_, schema, size) = registry.schema("/int").await.unwrap();
    assert_eq!(size, schema.memory());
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
fn the_pretty_print_diff_and_json_filter_helpers_handle_edge_cases() {
    let text = pretty(r#"{"z":[ ],"a":["\\",",{\" "]}"#);
    assert_eq!(
        text,
        "{\n  \"z\": [],\n  \"a\": [\n    \"\\\\\",\n    \",{\\\" \"\n  ]\n}"
    );
    assert_eq!(pretty("}} x"), "}} x");
    let long = "x\n".repeat(1200);
    for (old, new, same) in [
        ("a\nb\nc", "a\nx\ny\nc\nd", 2),
        ("", "a", 0),
        (long.as_str(), "a", 0),
    ] {
        let lines = diff(old, new);
        let without = |mark| {
            lines
                .iter()
                .filter(move |one| one.0 != mark)
                .map(|one| one.1)
        };
        assert!(without('+').eq(old.lines()) && without('-').eq(new.lines()));
        assert_eq!(lines.len() - without(' ').count(), same);
    }
    let condition: Where = "a=1".parse().unwrap();
    assert!(condition.matches(br#" { "b" : { } , "\u0061" : [ [ ] , "]" , null , 1 ] } "#));
    assert!(!condition.matches(br#"{"a":1,"#));
    assert!(!condition.matches(("[".repeat(9999) + &"]".repeat(9999)).as_bytes()));
    let record = br#"{"a":[{"b":1},{"b":"x=y"}],"c.d":{"e":2.0},"n":null,"l":9007199254740993}"#;
    let holds = |text: &str| text.parse::<Where>().unwrap().matches(record);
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
    let conditions: [Where; 4] =
        ["e.f=tea", "a.b=2.5", "c.d=null", "="].map(|one| one.parse().unwrap());
    let verdicts = |json: &[u8]| conditions.each_ref().map(|one| one.matches(json));
    let mut valid = 0;
    for bytes in mutations(record.as_bytes()) {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let (shown, found) = (pretty(&text), verdicts(&bytes));
        match text.parse::<Value>() {
            Ok(tree) => assert_eq!(shown.parse::<Value>().ok(), Some(tree), "{text}"),
            Err(_) => assert_eq!(shown, text),
        }
        if let Ok(tree) = serde_json::from_slice::<Value>(&bytes) {
            assert_eq!(verdicts(shown.as_bytes()), found, "{text}");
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
