//! `highwater schema`, `consume --decode` and `produce --schema`

mod copying;
#[path = "../../tools/registry/src/tests/mock.rs"]
mod mock;
mod values;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_registry::Registry;
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{clean, run_args, run_command};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::mock::mock;
use crate::output::{Outcome as _, Text as _, json_lines};
use crate::shell::{Cli as _, Shell, with_topic};

const ORDERS: &str = r#"{"id":1,"customer":{"name":"Ada"}}
{"id":2,"customer":{"name":"Bob"}}
"#;
const PROTO: &str = r#"syntax = "proto3"; import "customer.proto";
message Other {} message Order { int32 id = 1; Customer customer = 2; }"#;

/// Schema files, in UTF-16 with CRLF.
fn files() -> TempDir {
    let record =
        |name, fields: &str| format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#);
    let fields = r#"{"name":"id","type":"int"},{"name":"customer","type":"Customer"}"#;
    let order = |more| record("Order", &format!("{fields}{more}"));
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    for (name, text) in [
        (
            "customer.avsc",
            &*record("Customer", r#"{"name":"name","type":"string"}"#),
        ),
        ("order.avsc", &order("")),
        ("bad.avsc", &order(r#",{"name":"tip","type":"int"}"#)),
        (
            "good.avsc",
            &order(r#",{"name":"tip","type":"int","default":0}"#),
        ),
        (
            "pair.avsc",
            &record(
                "Pair",
                r#"{"name":"a","type":"int"},{"name":"b","type":"string"}"#,
            ),
        ),
        (
            "customer.proto",
            r#"syntax = "proto3"; message Customer { string name = 1; }"#,
        ),
        ("order.proto", PROTO),
        ("sub/order.proto", PROTO),
        ("order.json", r#"{"type":"object"}"#),
    ] {
        let text = format!("\u{feff}{text}\r\n");
        let bytes: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(dir.path().join(name), bytes).unwrap();
    }
    dir
}

#[test]
fn a_subject_is_registered_evolved_configured_and_deleted() {
    let (mut broker, dir) = (with_topic("t"), files());
    let shell = Shell::new(&dir, &broker.address);
    shell.prints("schema add a/c customer.avsc --dry-run", "dry run: ");
    assert_eq!(shell.json("schema list -o json"), json!([]));
    shell.prints("schema add a/c customer.avsc", "version 1 has id");
    let add = |file| format!("schema add s {file}.avsc --reference Customer=a/c:1");
    shell.ok(&add("order"));
    shell.refuses("schema diff s", 5, "no earlier version");
    shell.refuses(&add("bad"), 1, "tip");
    shell.refuses(&add("missing"), 5, "missing.avsc");
    shell.prints(&add("good"), "version 2");
    shell.ok("schema list").assert_has_all(&["a/c", "AVRO"]);
    shell.prints("schema show s 1", "\n  \"name\": \"Order\",\n");
    shell.prints("schema diff s", "\n+      \"name\": \"tip\"");
    shell.prints("schema diff s 2 1", "\n-      \"name\": \"tip\"");
    shell.ok("schema config s --compatibility none --dry-run");
    for subcommand in ["config", "add", "show", "diff", "delete"] {
        run_args(&["schema", subcommand, "", "-b", &broker.address])
            .fails_with(64, "a value is required");
    }
    assert_eq!(shell.ok("schema config s"), "BACKWARD\n");
    shell.ok("schema config --compatibility full-transitive");
    assert_eq!(shell.ok("schema config s"), "FULL_TRANSITIVE\n");
    shell.fails("schema delete a/c", 1);
    shell.prints("schema delete s --permanent --dry-run", "[1,2]");
    shell.ok("schema delete s 2");
    assert_eq!(shell.json("schema show s -o json")["version"], 1);
    shell.ok("schema delete s 2 --permanent");
    shell.prints("schema delete s --permanent", "[1]");
    shell.refuses("schema delete s --permanent -o json", 5, "schema_not_found");
    broker.stop();
    let data = broker.data_dir().to_str().unwrap();
    run_args(&["log", "dump", data, "--decode", "schema"]).ok_with(r#""subject":"a/c""#);
}

#[test]
fn avro_protobuf_and_json_schema_records_round_trip_through_produce_and_consume() {
    let (broker, dir) = (with_topic("t -p 1"), files());
    let shell = Shell::new(&dir, &broker.address);
    shell.refuses("produce t --schema latest", 5, "t-value");
    shell.ok("schema add c customer.avsc");
    shell.ok("schema add t-value order.avsc --reference Customer=c");
    shell.ok("schema add pc customer.proto");
    shell.ok("schema add p order.proto --reference customer.proto=pc");
    shell.ok("schema add j order.json");
    let input = format!("{ORDERS}\n{}", ORDERS.replace("\"Ada\"", "7"));
    let error = shell.run_with("produce t --schema latest", input).fails(1);
    error.assert_has_all(&["line 4", "name", "2 records stored"]);
    shell.feed("produce t --schema 1 --subject p --message Order", ORDERS);
    let objects = shell.ok("consume t -n 2 --decode --output json");
    shell.feed("produce t --schema 1 --subject j --from-json", objects);
    shell.feed("produce t", ORDERS);
    assert_eq!(shell.ok("consume t -e --decode"), ORDERS.repeat(4));
    assert_eq!(
        shell.ok("consume t -o 2:4 --schema-file order.proto"),
        ORDERS
    );
    let search = "consume t -g g -n 2 -f %o --where customer.name=Bob --where id=2";
    assert_eq!([shell.ok(search), shell.ok(search)], ["13", "57"]);
}

/// Other threads decode these batches, except with a limit or a group.
#[test]
fn the_consume_command_decodes_all_records_of_large_batches_in_order() {
    let (broker, dir) = (with_topic("t -p 1"), files());
    let shell = Shell::new(&dir, &broker.address);
    let line = |a| format!("{{\"a\":{a},\"b\":\"{:200}\"}}\n", "");
    let lines = |range: std::ops::Range<u32>| range.map(line).collect::<String>();
    let consume =
        |options: &str| shell.run(&format!("consume t -e --schema-file order.json {options}"));
    shell.feed("produce t --linger 1m", lines(0..2000));
    assert_eq!(consume("").ok(), lines(0..2000));
    assert_eq!(consume("-o 1500:1900").ok(), lines(1500..1900));
    assert_eq!(consume("-n 1999").ok(), lines(0..1999));
    assert_eq!(consume("--where a=1999").ok(), line(1999));
    // More than such a thread may hold.
    let repeated = consume(&format!("-f {}", "%v".repeat(40))).ok();
    let expected: String = (0..2000).map(|a| line(a).trim_end().repeat(40)).collect();
    assert!(repeated == expected);
    // The first batches need the registry.
    shell.ok("topic create u -p 1");
    shell.ok("schema add u-value pair.avsc");
    shell.feed(
        "produce u --schema latest --linger 1m --batch 150KiB",
        lines(0..5000),
    );
    assert_eq!(shell.ok("consume u -e --decode"), lines(0..5000));

    let damaged = lines(2000..3900) + "no JSON\n" + &lines(3901..4000);
    shell.feed("produce t --linger 1m --batch 150KiB", damaged.repeat(3));
    for options in ["", "-g g"] {
        let run = consume(options);
        assert_eq!(run.stdout, lines(0..2000) + &damaged.repeat(3));
        run.fails_with(1, "offset 3900: cannot decode");
    }
}

#[test]
fn a_local_schema_file_encodes_and_decodes_records_without_a_schema_id() {
    let (broker, dir) = (with_topic("t -p 1"), files());
    let shell = Shell::new(&dir, &broker.address);
    let proto = "--schema-file order.proto --message Order";
    shell.feed(&format!("produce t {proto}"), ORDERS);
    assert_eq!(shell.ok("consume t -n 1"), "\x08\x01\x12\x05\n\x03Ada\n");
    assert_eq!(shell.ok(&format!("consume t -e {proto}")), ORDERS);
    // An import does not leave the file's directory.
    std::os::unix::fs::symlink("../customer.proto", dir.path().join("sub/customer.proto")).unwrap();
    shell.refuses(
        "consume t -e --schema-file sub/order.proto",
        1,
        "customer.proto",
    );
    shell.refuses("produce t --message Order", 64, "--schema");
    // It begins with a zero, like a frame.
    let pair = r#"{"a":0,"b":"x\u001b[2J\u009b"}"#;
    shell.feed("produce t --schema-file pair.avsc", pair);
    for options in ["", "-f %v", "--output json"] {
        let line = format!("$P consume t -eo 2 -b $B --schema-file pair.avsc {options}");
        let mut script = clean("script");
        script.args(["-qc", &line, "/dev/null"]).current_dir(&dir);
        script.env("P", binary()).env("B", &broker.address);
        let shown = run_command(script.env("SHELL", "/bin/sh"), b"").ok();
        shown.assert_has(r#"{"a":0,"b":"x\u001b[2J"#);
        assert!(!shown.contains('\u{9b}'), "{shown}");
    }
}

#[test]
fn lookups_in_an_external_registry_are_cached_and_pause_while_it_is_down() {
    let (address, heads) = mock(|path| match path {
        "/r/schemas/ids/1" => json!({ "schema": "{}", "schemaType": "JSON" }),
        "/r/schemas/guids/01010101-0101-0101-0101-010101010101" => json!({
            "schema": "message A {} message B { optional int32 b = 1; }", "schemaType": "PROTOBUF"
        }),
        "/r/schemas/ids/2" => Value::Null,
        _ => json!(503),
    });
    let broker = with_topic("t -p 1");
    let header = json!({ "name": "__value_schema_id", "value": "\x01".repeat(17) + "\x02\x02" });
    let key = "\0\0\0\0\x01{\"value\":null}";
    let mut input = json!({ "key": key, "value": "\x08\x07", "headers": [header] }).to_string();
    for id in "\x02\x02\x03\x04\x01".chars() {
        input += &format!("\n{}", json!({ "value": format!("\0\0\0\0{id}5") }));
    }
    broker.feed("produce t --from-json", input);
    let url = format!("http://ada:se%2Fcr@t@{address}/r/");
    let run = broker.run(&format!("consume t -e --output json --registry {url}"));
    let records = json_lines(&run.stdout);
    assert_eq!(records[0]["key"], json!({ "value": null }));
    assert_eq!(records[0]["value"], json!({ "b": 7 }));
    assert_eq!(records[2]["value"], "\0\0\0\0\x025");
    records[2]["value_error"].to_string().assert_has("404");
    records[4]["value_error"].to_string().assert_has("503");
    assert_eq!(records[5]["value"], 5);
    run.fails_with(1, "offset 1: cannot decode the value");
    let seen: Vec<_> = heads.try_iter().collect();
    assert_eq!(seen.len(), 4, "{seen:?}");
    let login = BASE64_STANDARD.encode("ada:se/cr@t");
    seen[0].assert_has(&format!("Basic {login}"));
    for url in [&url, &url[7..], &url.replace("/r/", "x")] {
        let shown = format!("{:?}", Registry::at(url));
        assert!(!shown.contains("cr@t") && !shown.contains(&login));
    }
    let mut command = broker.command(&format!(
        "consume t -n 1 -f %k --registry http://{address}/r"
    ));
    command.env("HIGHWATER_CLI_REGISTRY_LOGIN", "ada:se/cr@t\r");
    assert_eq!(run_command(&mut command, b"").ok(), key[5..]);
    heads.try_recv().unwrap().assert_has(&login);
}

#[test]
fn the_schema_import_command_preserves_schema_ids_and_versions() {
    let (address, _heads) = mock(|path| match path {
        "/subjects" => json!(["s"]),
        "/subjects/s/versions" => json!([3]),
        "/subjects/s/versions/3" => {
            json!({ "subject": "s", "version": 3, "id": 77, "schema": "\"int\"" })
        }
        _ => Value::Null,
    });
    let broker = with_topic("t");
    let import = format!("schema import --from http://{address}");
    broker.prints(&format!("{import} --dry-run"), "1 added");
    broker.prints(&import, "1 added");
    broker.prints(&import, "0 added, 1 present");
    assert_eq!(broker.json("schema show s 3 -o json")["id"], 77);
}
