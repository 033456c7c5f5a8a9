//! Schemas and records that would take unbounded time, stack or memory.

use highwater_protocol::random::Random;

use super::validation_tests::{assert_refused, encode, new, stored};
use crate::{Invalid, Message};

/// Backtracking repeats its last lookahead, which scans the whole text.
const RESCANNING: &str = "^(?:a(?=.)|a(?!c))*(?=[ab]*a[ab]{20}[^ab])";

fn validate_in_a_mib(schema: &str, record: &str) -> Result<(), Invalid> {
    stored(schema).validate_within(record.as_bytes(), Message::default(), 1 << 20)
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    format!("[{}]", Vec::from_iter((0..count).map(item)).join(","))
}

/// A schema with the keywords `beside`, and `links` copies of `link`, in which `@` refers to the next.
fn chain(beside: &str, link: &str, links: usize) -> String {
    let entries = list(links + 1, |at| {
        if at == links {
            "{'maximum':1}".to_owned()
        } else {
            link.replace('@', &format!("{{'$ref':'#/x/{}'}}", at + 1))
        }
    });
    format!("{{{beside}'allOf':[{{'$ref':'#/x/0'}}],'x':{entries}}}")
}

#[test]
#[ignore = "second tier"]
fn a_long_chain_of_references_validates_or_is_refused_without_overflowing_the_stack() {
    for link in ["@", "{'items':@}", "{'oneOf':[@]}"] {
        assert_eq!(
            encode(&stored(&chain("", link, 300)), "1"),
            Ok(()),
            "{link}"
        );
    }
    assert_refused(
        encode(&stored(&chain("", "@", 25_000)), "1"),
        "nest too deeply",
    );
}

#[test]
fn a_long_chain_that_is_compiled_from_its_end_is_dropped_without_overflowing_the_stack() {
    let backwards = list(8000, |at| format!("{{'$ref':'#/x/{}'}}", 8000 - at));
    let schema = stored(&chain(
        &format!("'additionalProperties':{{'items':{backwards}}},"),
        "{'items':@}",
        8000,
    ));
    assert_eq!(encode(&schema, "1"), Ok(()));
}

#[test]
fn a_union_with_too_many_options_that_share_subschemas_is_refused_before_it_is_compiled() {
    for keyword in ["allOf", "anyOf", "oneOf"] {
        let result = |count: usize| {
            let options = list(count, |at| format!("{{'$ref':'#/x/{at}'}}"));
            let beside = format!("'items':{{'{keyword}':{options}}},");
            encode(&stored(&chain(&beside, "{'items':@}", count)), "1")
        };
        assert_eq!(result(300), Ok(()));
        assert_refused(result(3000), "too long to compile");
    }
}

#[test]
fn references_that_double_at_each_level_or_form_a_cycle_get_a_verdict() {
    for link in [
        "{'allOf':[@,@]}",
        "{'anyOf':[@,@]}",
        "{'oneOf':[@,@]}",
        "{'if':@,'else':@}",
    ] {
        assert!(
            encode(&stored(&chain("", link, 60)), "2").is_err(),
            "{link}"
        );
    }
    assert!(encode(&stored("{'allOf':[{'$ref':'#'},{'maximum':1}]}"), "2").is_err());
}

#[test]
fn the_subschemas_beside_an_unevaluated_keyword_are_limited() {
    let beside = "'unevaluatedProperties':false,";
    assert_refused(new(&chain(beside, "{'anyOf':[@,@]}", 40)), "128 MiB");
    assert_refused(new(&chain(beside, "@", 200)), "128 levels");
    assert_eq!(
        encode(&new(&chain(beside, "@", 120)).unwrap(), "{}"),
        Ok(())
    );
}

#[test]
fn a_schema_and_a_record_of_the_greatest_depth_are_taken() {
    let deepest = "{'items':".repeat(63) + "{'minContains':0}" + &"}".repeat(63);
    let record = "[".repeat(64) + &"]".repeat(64);
    for schema in [
        deepest.as_str(),
        "{'anyOf':[{'type':'null'},{'items':{'$ref':'#'}}]}",
    ] {
        assert_eq!(encode(&new(schema).unwrap(), &record), Ok(()));
    }
}

#[test]
fn a_validator_is_usable_after_a_record_has_spent_its_budget() {
    let schema = stored(&format!(
        "{{'items':{{'allOf':{}}}}}",
        list(5000, |at| format!("{{'maximum':{at}}}"))
    ));
    assert_refused(
        encode(&schema, &list(500, |_| "0".to_owned())),
        "too costly",
    );
    assert_eq!(encode(&schema, "[0]"), Ok(()));
}

#[test]
fn patterns_are_limited_in_size_and_in_work() {
    assert_refused(new("{'pattern':'((ab{999}){999}){999}'}"), "too large");
    assert!(new("{'pattern':'x(.y){5000}z'}").unwrap().memory() > 1 << 20);
    let long = format!("'{}'", "a".repeat(500_000));
    assert_refused(
        encode(&stored("{'pattern':'a[ab]{2000}c'}"), &long),
        "too long",
    );
    assert_refused(
        encode(
            &stored("{'patternProperties':{'(?=.*b)a':false}}"),
            &format!("{{{long}:1}}"),
        ),
        "too long",
    );
    assert_eq!(encode(&stored("{'pattern':'^(?!b)a+$'}"), &long), Ok(()));
    let backtracking = stored(r"{'not':{'pattern':'^(a|aa)+\\1$'}}");
    assert_refused(
        encode(&backtracking, &format!("'{}b'", "a".repeat(60))),
        "backtracks",
    );
}

#[test]
fn a_validator_takes_no_memory_before_it_is_needed_and_no_more_than_it_is_given() {
    let letters = r"{'pattern':'^\\p{L}[\\p{L} ]{0,600}$'}";
    let schema = stored(letters);
    assert_eq!(schema.can_read(&schema), [""; 0]);
    assert!(schema.memory() < 64 << 10, "{}", schema.memory());
    assert_refused(schema.compile(8 << 20), "the 8 MiB of memory");
    assert_refused(encode(&schema, "'a'"), "the 8 MiB of memory");
    assert!(schema.memory() < 64 << 10, "{}", schema.memory());

    let schema = stored(&letters.replace("600", "20"));
    assert_eq!(schema.compile(8 << 20), Ok(()));
    assert!((512 << 10..8 << 20).contains(&schema.memory()));
    assert_eq!(encode(&schema, "'Zoë Müller'"), Ok(()));
}

#[test]
fn schemas_are_compiled_one_at_a_time() {
    let (schema, (done, result)) = (stored("{'type':'string'}"), std::sync::mpsc::channel());
    let turn = super::COMPILING.lock();
    std::thread::spawn(move || done.send(schema.compile(8 << 20).is_ok()));
    let early = result.recv_timeout(std::time::Duration::from_millis(100));
    assert!(early.is_err());
    drop(turn);
    assert!(result.recv().unwrap());
}

#[test]
fn a_long_string_is_matched_if_the_lookarounds_of_its_pattern_are_short() {
    let text = "hello world ".repeat(10_000);
    for (pattern, spoiler) in [
        ("^((?!<script).)*$", "<script"),
        (r"^(?:(?!\\.\\.)[a-z. ])+$", ".."),
        (r"^[a-z. ]*(?<!\\.)$", "."),
    ] {
        let schema = stored(&format!("{{'pattern':'{pattern}'}}"));
        assert_eq!(encode(&schema, &format!("'{text}'")), Ok(()), "{pattern}");
        let short = format!("'hello {spoiler}'");
        assert_refused(encode(&schema, &short), "does not match");
    }
    for pattern in ["(?!x)[a-z ]+!", "^((?!.*!).)*$"] {
        let schema = stored(&format!("{{'pattern':'{pattern}'}}"));
        assert_refused(encode(&schema, &format!("'{text}'")), "too long");
    }
}

#[test]
fn a_valid_record_may_be_larger_and_deeper_than_one_that_is_shown() {
    let schema = stored("{'items':{'required':['v']}}");
    for record in [
        list(200_000, |_| r#"{"v": 1}"#.to_owned()),
        format!("\"{}\"", "a".repeat(17 << 20)),
        "[".repeat(127) + &"]".repeat(127),
    ] {
        let result = schema.validate(record.as_bytes(), Message::default());
        assert_eq!(result, Ok(()), "{record:.20}");
    }
}

#[test]
fn items_that_differ_only_in_their_nesting_are_told_apart_in_linear_time() {
    let record = list(10_000, |number| {
        list(14, |bit| ["0", "[0]"][(number >> bit) % 2].to_owned())
    });
    assert_eq!(encode(&stored("{'uniqueItems':true}"), &record), Ok(()));
}

#[test]
fn the_memory_of_a_record_and_of_its_errors_is_limited() {
    assert_refused(
        encode(&stored("{}"), &format!("[{}0]", "[],".repeat(2_100_000))),
        "128 MiB",
    );
    let schema = stored(&format!(
        "{{'anyOf':{}}}",
        list(1000, |at| format!("{{'maxItems':{at}}}"))
    ));
    assert_refused(
        encode(&schema, &list(20_000, |_| "0".to_owned())),
        "too many ways",
    );
}

#[test]
fn a_record_is_refused_if_it_does_not_fit_into_the_memory_that_is_given() {
    let numbers = |count: usize| list(count, |at| at.to_string());
    assert_eq!(validate_in_a_mib("{}", &numbers(30_000)), Ok(()));
    assert_refused(validate_in_a_mib("{}", &numbers(50_000)), "in 1 MiB");

    let unique = "{'uniqueItems':true}";
    assert_eq!(validate_in_a_mib(unique, &numbers(10_000)), Ok(()));
    assert_refused(validate_in_a_mib(unique, &numbers(30_000)), "more memory");

    let stepping = "{'pattern':'^((?!<script).)*$'}";
    let text = |bytes: usize| format!("\"{}\"", "a".repeat(bytes));
    assert_eq!(validate_in_a_mib(stepping, &text(10_000)), Ok(()));
    assert_refused(validate_in_a_mib(stepping, &text(20_000)), "more memory");
}

#[test]
fn the_results_that_are_remembered_for_shared_subschemas_are_limited() {
    let schema = stored(&chain("'items':{'$ref':'#/x/0'},", "{'allOf':[@,@]}", 40));
    let result = |count: usize| {
        let record = list(count, |_| "0".to_owned());
        schema.validate_within(record.as_bytes(), Message::default(), 64 << 10)
    };
    assert_eq!(result(10), Ok(()));
    assert_refused(result(200), "too many references");
}

#[test]
fn a_pattern_that_backtracks_checks_strings_and_names() {
    let matching = format!("a{}c", "b".repeat(20));
    let of_strings = stored(&format!("{{'pattern':'{RESCANNING}'}}"));
    assert_eq!(encode(&of_strings, &format!("'{matching}'")), Ok(()));
    assert_refused(encode(&of_strings, "'ab'"), "does not match");
    let of_names = stored(&format!("{{'patternProperties':{{'{RESCANNING}':false}}}}"));
    assert_eq!(encode(&of_names, "{'ab':[{'b':1}]}"), Ok(()));
    assert_refused(
        encode(&of_names, &format!("{{'{matching}':1}}")),
        "does not allow",
    );
}

#[test]
#[ignore = "second tier"]
fn a_match_that_backtracks_is_interrupted_when_the_time_is_spent() {
    let mut random = Random::new(1);
    let tail = String::from_iter((0..2200).map(|_| ['a', 'b'][random.below(2)]));
    let text = format!("{}{tail}", "a".repeat(30));
    for (schema, record) in [
        (format!("{{'pattern':'{RESCANNING}'}}"), format!("'{text}'")),
        (
            format!("{{'patternProperties':{{'{RESCANNING}':false}}}}"),
            format!("{{'{text}':1}}"),
        ),
    ] {
        assert_refused(
            encode(&stored(&schema), &record),
            "while a pattern was backtracking",
        );
    }
}

#[test]
fn numbers_at_the_ends_of_the_range_get_a_verdict() {
    let schema = stored("{'multipleOf':1e-300,'maxLength':1e300}");
    assert_eq!(encode(&schema, "1e300"), Ok(()));
    assert_refused(encode(&schema, "1e999999999"), "out of range");
}
