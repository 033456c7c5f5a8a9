//! `highwater produce`

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;

use highwater_tests::command_line::{Broker, Run, signal, wait};

use crate::output::{Outcome as _, Text as _};
use crate::shell::{Cli as _, Shell, with_topic};

/// All records of the topic `t` in this format.
fn read_as(broker: &Broker, format: &str) -> String {
    broker.run_args(&["consume", "t", "-e", "-f", format]).ok()
}

#[track_caller]
fn assert_acknowledged(run: &Run, records: u32) {
    let summary = format!("{records} records acknowledged in ");
    assert!(run.stderr.starts_with(&summary), "{run:?}");
}

#[test]
fn each_input_line_becomes_one_acknowledged_record() {
    let broker = with_topic("t -p 1");
    let run = broker.run_with("produce t", "one\n\nthree");
    assert_acknowledged(&run, 3);
    assert_eq!(run.ok(), "");
    assert_eq!(broker.ok("consume t -e"), "one\n\nthree\n");
}

#[test]
fn flags_set_the_key_headers_null_value_and_partition_of_records() {
    let broker = with_topic("t -p 3");
    let line = "produce t -K \\t --null NULL -p 2 -H a=1 -H b=x=y";
    broker.feed(line, "k\tv\nk\tNULL\n");
    let out = read_as(&broker, "%p %o %k=%v %K %S [%h]\\n");
    assert_eq!(out, "2 0 k=v 1 1 [a=1,b=x=y]\n2 1 k= 1 -1 [a=1,b=x=y]\n");
}

#[test]
fn one_key_goes_to_one_partition() {
    let broker = with_topic("t -p 4");
    let input: String = (0..400).map(|n| format!("key{}:{n}\n", n % 20)).collect();
    broker.feed("produce t -K :", &input);
    let out = read_as(&broker, "%k %p %v\\n");
    let (mut seen, mut partitions) = (BTreeMap::new(), BTreeSet::new());
    for line in out.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let number: i64 = words[2].parse().unwrap();
        let entry = seen.entry(words[0]).or_insert((words[1], -1_i64));
        assert_eq!(entry.0, words[1], "{line}");
        assert!(entry.1 < number, "{line}");
        entry.1 = number;
        partitions.insert(words[1]);
    }
    assert_eq!((out.lines().count(), seen.len()), (400, 20));
    assert!(partitions.len() > 1);
}

#[test]
fn files_are_produced_in_order_with_every_codec() {
    let broker = with_topic("t -p 1");
    let dir = tempfile::tempdir().unwrap();
    let mut expected = String::new();
    let mut files = Vec::new();
    for number in 0..3 {
        let path = dir.path().join(format!("{number}.txt"));
        let text: String = (0..5000)
            .map(|line| format!("file {number} line {line}\n"))
            .collect();
        std::fs::write(&path, &text).unwrap();
        expected.push_str(&text);
        files.push(path.to_str().unwrap().to_owned());
    }
    let mut all = String::new();
    for codec in ["none", "lz4", "zstd", "snappy", "gzip"] {
        let mut args = vec!["produce", "t", "-z", codec, "--acks", "1"];
        args.extend(files.iter().map(String::as_str));
        let run = broker.run_args(&args);
        assert_acknowledged(&run, 15_000);
        run.ok();
        all.push_str(&expected);
    }
    assert_eq!(broker.ok("consume t -e"), all);
}

#[test]
fn the_produce_command_delivers_every_line_of_a_large_input_in_order() {
    let broker = with_topic("t -p 1");
    let input: String = (0..300_000)
        .map(|n| format!("record number {n} of many\n"))
        .collect();
    let run = broker.run_with("produce t", &input);
    assert_acknowledged(&run, 300_000);
    run.ok();
    assert!(broker.ok("consume t -e") == input, "the records differ");
}

#[test]
fn the_json_output_of_consume_can_be_produced_again_unchanged() {
    let broker = with_topic("t -p 1");
    broker.ok("topic create u -p 1");
    let mut input = b"k:text\nk2:".to_vec();
    input.extend_from_slice(&[0xff, 0x00, b'\n']);
    broker.feed("produce t -K : -H h=1", &input);
    let lines = broker.ok("consume t -e --output json");
    let first: serde_json::Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
    assert_eq!(first["key"], "k");
    assert_eq!(first["value"], "text");
    assert_eq!(first["headers"][0]["name"], "h");
    broker.feed("produce u --from-json", &lines);
    let copied = broker.ok("consume u -e --output json");
    assert_eq!(copied, lines.replace("\"topic\":\"t\"", "\"topic\":\"u\""));
}

#[test]
fn produce_accepts_count_rate_delimiter_key_and_acks_flags() {
    let broker = with_topic("t -p 1");
    broker.feed("produce t -n 2", "1\n2\n3\n");
    broker.feed("produce t --rate 1000/s", "4\n5\n");
    broker.feed("produce t -D ;", "6;7;");
    broker.feed("produce t -k fixed --acks 0", "8\n");
    let mut out = String::new();
    // The last record is not acknowledged, so it may take a moment to arrive.
    for _ in 0..200 {
        out = broker.ok("consume t -e");
        if out.ends_with("8\n") {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    assert_eq!(out, "1\n2\n4\n5\n6\n7\n8\n");
}

#[test]
fn an_invalid_record_is_reported_by_number_and_earlier_records_are_sent() {
    let broker = with_topic("t -p 1");
    let run = broker.run_with("produce t -K :", "a:1\nb:2\nnokey\nc:3\n");
    assert!(run.stderr.contains("2 records acknowledged"), "{run:?}");
    run.fails_with(1, "stdin: record 3 is invalid: it has no key separator");
    assert_eq!(broker.ok("consume t -e"), "1\n2\n");
    let run = broker.run_with("produce t --from-json", "{\"value\":\"3\"}\nx\n");
    run.fails_with(1, "record 2");
}

#[test]
fn only_an_explicit_null_in_json_is_a_tombstone() {
    let broker = with_topic("t -p 1");
    let lines = [
        concat!("\u{feff}", r#"{"key":"a","payload":"kcat"}"#),
        r#"{"key":"b","value":{"sum":5}}"#,
        r#"{"key":"c","value":null}"#,
        r#"{"key":"d","Value":"misspelt"}"#,
    ];
    let run = broker.run_with("produce t --from-json", lines.join("\n"));
    run.fails_with(1, "record 4 is invalid: it has no field");
    let stored = read_as(&broker, "%k%S%v ");
    assert_eq!(stored, r#"a4kcat b9{"sum":5} c-1 "#);
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn input_with_crlf_a_bom_or_utf16_gives_the_same_records_as_plain_utf8() {
    let (broker, dir) = (with_topic("t json raw -p 1"), tempfile::tempdir().unwrap());
    let sh = Shell::new(&dir, &broker.address);
    let forms = [
        Vec::from("k:ä\nk:NULL\n"),
        Vec::from("k:ä\r\nk:NULL\r\n"),
        Vec::from("\u{feff}k:ä\r\n\u{feff}k:NULL"),
        Vec::from("\nk:ä\r\n \r\nk:NULL\n\n"),
        utf16("\u{feff}k:ä\r\nk:NULL\r\n"),
    ];
    let mut names = String::new();
    for (number, form) in forms.iter().enumerate() {
        std::fs::write(dir.path().join(number.to_string()), form).unwrap();
        names += &format!(" {number}");
        sh.feed("produce t -K : --null NULL", form);
    }
    sh.ok(&format!("produce t -K : --null NULL{names}"));
    // The first file is not sent either.
    std::fs::write(dir.path().join("log.gz"), b"\x1f\x8b\x08\0\n").unwrap();
    sh.refuses("produce t 0 log.gz", 1, "gzip -dc FILE |");
    std::fs::write(dir.path().join("unmarked"), utf16("k:ä\n")).unwrap();
    sh.refuses("produce t 0 unmarked", 1, "without a byte order mark");
    let run = sh.run_with("produce t", "a\rb\r");
    run.fails_with(1, "its lines end with CR alone");
    let clean = "k=ä 2,k= -1,".repeat(2 * forms.len());
    assert_eq!(read_as(&broker, "%k=%v %S,"), clean);

    let json = "\u{feff}{\"value\":{\"id\":1}}\r\n\r\n{\"payload\":\"b\"}\r\n\r\n";
    sh.feed("produce json --from-json", json);
    sh.feed("produce json --from-json", utf16(json));
    let run = sh.run_with("produce json --from-json", "\n{\"id\":1}\n");
    run.fails_with(1, "line 2 of stdin: record 1 is invalid");
    run.stderr.assert_has("hint: without --from-json");
    assert_eq!(sh.ok("consume json -e"), "{\"id\":1}\nb\n".repeat(2));

    let binary = b"\xff\xfea\r\n\n\xef\xbb\xbf\0\r\n";
    sh.feed("produce raw -D \\n", binary);
    let printed = sh.command("consume raw -e").output().unwrap();
    assert_eq!(printed.stdout, binary);
}

#[test]
fn produce_stores_no_records_after_an_invalid_input_line() {
    let broker = with_topic("t -p 1 -c max.message.bytes=1KiB");
    let dir = tempfile::tempdir().unwrap();
    let sh = Shell::new(&dir, &broker.address);
    let line = |bytes| format!("\nk:{}\nk:later\n", "x".repeat(bytes));
    std::fs::write(dir.path().join("first"), "k:a\n\n").unwrap();
    std::fs::write(dir.path().join("long"), line(2000)).unwrap();
    std::fs::write(dir.path().join("endless"), line(18 << 20)).unwrap();
    let cut_off = [utf16("\u{feff}\nk:"), vec![b'x']].concat();
    std::fs::write(dir.path().join("cut"), cut_off).unwrap();
    let mixed = [vec![b'\n'], utf16("\u{feff}k:b\r\n")].concat();
    std::fs::write(dir.path().join("mixed"), mixed).unwrap();
    for (file, reason) in [
        ("mixed", "at the start of the input"),
        ("long", "the topic's limit is 1024"),
        ("endless", "it is longer than"),
        ("cut", "it is not valid UTF-16LE"),
    ] {
        let error = sh.fails(&format!("produce t -K : first {file} first"), 1);
        let place = format!("line 2 of {file}: record 1 ");
        error.assert_has_all(&[&place, reason, "stopped there with 1 record stored"]);
    }
    sh.refuses("produce t -K : --acks 0 long", 1, "with 0 records sent");
    assert_eq!(sh.ok("consume t -e"), "a\n".repeat(4));
    // The limit is that of the compressed record.
    assert_acknowledged(&sh.run("produce t -K : -z lz4 first long"), 3);
    assert_eq!(sh.ok("consume t -o 4 -e -f %S,"), "1,2000,5,");

    sh.ok("topic create table -p 1 -c cleanup.policy=compact");
    let run = sh.run_with("produce table -K : --null -", "k:a\n-:b\nk:c\n");
    run.fails_with(1, "line 2 of stdin: record 2 failed: it has no key");
    assert_eq!(sh.ok("consume table -e"), "a\n");
}

#[test]
fn produce_fails_on_a_missing_topic_partition_or_file_or_an_oversized_record() {
    let broker = Broker::start();
    let error = broker.run_with("produce nothere", "x\n").fails(5);
    error.assert_has("highwater topic create nothere");
    broker.ok("topic create t -p 1");
    broker.run_with("produce t -p 7", "x\n").fails(5);
    broker.fails("produce t /nowhere/file", 5);
    broker.fails("produce t /", 1);
    broker.ok("topic create small -p 1 -c max.message.bytes=1KiB");
    let run = broker.run_with("produce small", format!("a\n{}\n", "x".repeat(100_000)));
    assert_ne!(run.status, 0, "{run:?}");
}

#[test]
fn produce_sends_each_line_without_waiting_for_the_end_of_stdin() {
    let broker = with_topic("t -p 1");
    let mut child = broker.start_reading("produce t");
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"first\n").unwrap();
    assert_eq!(broker.ok("consume t -n 1"), "first\n");
    stdin.write_all(b"second\n").unwrap();
    drop(stdin);
    assert_eq!(wait(&mut child).code(), Some(0));
    assert_eq!(broker.ok("consume t -e"), "first\nsecond\n");
}

#[test]
fn produce_exits_with_130_on_ctrl_c_and_earlier_lines_stay_stored() {
    let broker = with_topic("t -p 1");
    let mut child = broker.start_reading("produce t");
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"first\n").unwrap();
    broker.ok("consume t -n 1");
    signal(&child, rustix::process::Signal::INT);
    assert_eq!(wait(&mut child).code(), Some(130));
    drop(stdin);
    assert_eq!(broker.ok("consume t -e"), "first\n");
}
