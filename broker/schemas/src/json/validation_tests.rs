//! Which schemas are taken, and which records they accept. Single quotes stand for double ones.

use crate::{Invalid, MEMORY_BYTES_MAX, Message, Schema, SchemaType};

fn text(short: &str) -> String {
    short
        .replace(
            "DRAFT4",
            "'$schema':'http://json-schema.org/draft-04/schema#'",
        )
        .replace(
            "DRAFT7",
            "'$schema':'http://json-schema.org/draft-07/schema#'",
        )
        .replace(
            "DRAFT2019",
            "'$schema':'https://json-schema.org/draft/2019-09/schema'",
        )
        .replace('\'', "\"")
}

pub(super) fn new(short: &str) -> Result<Schema, Invalid> {
    let schema = Schema::parse_new(SchemaType::Json, &text(short), &[])?;
    schema.compile(MEMORY_BYTES_MAX).map(|()| schema)
}

pub(super) fn stored(short: &str) -> Schema {
    Schema::parse(SchemaType::Json, &text(short), &[]).unwrap()
}

pub(super) fn encode(schema: &Schema, short: &str) -> Result<(), Invalid> {
    schema.encode(&text(short), Message::default(), &mut Vec::new())
}

#[track_caller]
pub(super) fn assert_refused<T>(outcome: Result<T, Invalid>, expected: &str) {
    let found = outcome.err().map(|why| why.to_string()).unwrap_or_default();
    assert!(found.contains(expected), "{found:?} lacks {expected:?}");
}

fn rows<const N: usize>(table: &str) -> impl Iterator<Item = [&str; N]> {
    table
        .trim()
        .lines()
        .map(|line| Vec::from_iter(line.split(" | ")).try_into().unwrap())
}

fn assert_separates(schema: &Schema, valid: &str, invalid: &str) {
    for (record, is_valid) in [(valid, true), (invalid, false)] {
        let result = encode(schema, record);
        assert_eq!(
            result.is_ok(),
            is_valid,
            "{} with {record}: {result:?}",
            schema.text()
        );
        assert_eq!(
            schema.validate(text(record).as_bytes(), Message::default()),
            result
        );
    }
}

#[test]
fn each_keyword_is_enforced_as_its_draft_defines_it() {
    let table = "
{'pattern':'^[A-Z]{3}$'} | 'ABC' | 'no'
{'pattern':'^(?!x)(.)\\\\1'} | 'aa' | 'xx'
{'patternProperties':{'^x-':{}},'additionalProperties':false} | {'x-a':1} | {'a':1}
{'if':{'required':['a']},'then':{'required':['b']}} | {} | {'a':1}
{'dependencies':{'a':['b'],'b':{'required':['c']}}} | {'b':1,'c':1} | {'a':1,'b':1}
{'dependentRequired':{'a':['b']}} | {'b':1} | {'a':1}
{'uniqueItems':true} | [1,'1',true,[1],9007199254740993,9007199254740992.0] | [{'a':1},{'a':1.0}]
{'const':{'b':[1],'a':null}} | {'b':2,'a':null,'b':[1.0]} | {'b':[1],'a':null,'b':2}
{'minLength':2,'maxLength':2} | '\\ud83d\\ude00\\ud83d' | '\\\\ud83d\\ude00'
{'multipleOf':0.01} | 19.99 | 0.001
{'oneOf':[true,false,{'type':'null'}]} | 1 | null
{'type':'string','format':'date'} | 'soon' | 1
{'items':[{}],'additionalItems':false} | [1] | [1,2]
{'prefixItems':[{}],'items':false} | [1] | [1,2]
{DRAFT7,'prefixItems':[{}],'items':false} | [] | [1]
{'allOf':[{'properties':{'a':{}}}],'unevaluatedProperties':false} | {'a':1} | {'b':1}
{'contains':{'const':1},'unevaluatedItems':false} | [1] | [1,2]
{DRAFT2019,'items':[{}],'contains':{'const':1},'unevaluatedItems':false} | [1] | [1,1]
{DRAFT4,'minimum':1,'exclusiveMinimum':true} | 2 | 1
{DRAFT4,'type':'integer'} | 2 | 2.0
{'type':'integer'} | 2.0 | {'$serde_json::private::RawValue':'2'}
{'$ref':'#/definitions/a','maximum':1,'definitions':{'a':{'maximum':2}}} | 2 | 3
{'$ref':'#/$defs/a','maximum':1,'$defs':{'a':{'maximum':2}}} | 1 | 2
{'$ref':'#a','$defs':{'x':{'$anchor':'a','const':1}}} | 1 | 2
{'$ref':'#/$defs/a~1%20b','$defs':{'a/ b':{'const':1}}} | 1 | 2
{'$ref':'https://json-schema.org/draft/2020-12/schema'} | {'not':{}} | {'not':{'type':1}}
{'$ref':'l','maxItems':1,'$dynamicAnchor':'t','$defs':{'l':{'$id':'l','$dynamicAnchor':'t','items':{'$dynamicRef':'#t'}}}} | [[1]] | [[1,2]]";
    for [schema, valid, invalid] in rows(table) {
        assert_separates(&new(schema).unwrap(), valid, invalid);
    }
}

#[test]
fn integers_beyond_64_bits_are_validated_exactly() {
    let table = "
{'minimum':-9223372036854775808} | -9223372036854775808 | -9223372036854775809
{'exclusiveMinimum':-9223372036854775809} | -9223372036854775808 | -9223372036854775809
{'exclusiveMaximum':18446744073709551616} | 18446744073709551615 | 18446744073709551616
{'maximum':100000000000000000000} | 1e20 | 100000000000000000001
{'minimum':1E+20} | 100000000000000000001 | 99999999999999999999
{'maximum':-100000000000000000001} | -100000000000000000002 | -0.001e23
{'const':100000000000000000001} | 1.00000000000000000001e20 | 100000000000000000002
{'enum':[1,100000000000000000001,100000000000000000003]} | 100000000000000000003 | 100000000000000000002
{'const':['1e30',1e19,100000000000000000001]} | ['1e30',1e19,100000000000000000001] | ['1e30',1e19,1e20]
{'uniqueItems':true} | [1e20,100000000000000000001,-1e20] | [1e20,100000000000000000000]
{'multipleOf':3} | 100000000000000000002 | 100000000000000000001
{'multipleOf':10} | 1e30 | 1000000000000000000000000000001
{'multipleOf':0.3} | 100000000000000000002 | 100000000000000000001
{'maximum':1.7976931348623157e308} | 1.7976931348623157E308 | 1.7976931348623158e308
{DRAFT4,'type':'integer','maxLength':100000000000000000000} | 100000000000000000000 | 1e20";
    for [schema, valid, invalid] in rows(table) {
        assert_separates(&new(schema).unwrap(), valid, invalid);
    }
}

#[test]
fn schemas_that_differ_in_an_integer_beyond_64_bits_are_different() {
    let [low, high] = ["100000000000000000000", "100000000000000000001"]
        .map(|limit| stored(&format!("{{'maximum':{limit}}}")));
    assert!(high.can_read(&low).is_empty() && high.can_read(&high).is_empty());
    assert!(!low.can_read(&high).is_empty());
    assert_ne!(low.normal_form(), high.normal_form());
    assert_eq!(low.normal_form(), stored("{'maximum':1e20}").normal_form());
    assert_eq!(low.earlier_normal_form(), None);
    assert_eq!(high.earlier_normal_form(), Some(low.normal_form()));
}

#[test]
fn a_reference_is_found_by_its_uri_or_by_its_name() {
    let table = "
{'$ref':'a/b.json'} | a/b.json | c.json | a/c.json
{'$ref':'./a/b.json'} | a/b.json | ../c.json | c.json
{'$ref':'a/b.json'} | a/b.json | c.json | c.json
{'$ref':'b.json'} | b.json | ../b.json | ../b.json
{'$id':'app://x/y/z','allOf':[{'$ref':'../b'}]} | app://x/b | /c | app://x/c
{'$id':'urn:x','allOf':[{'$ref':'my name'}]} | my name | {é}# | {é}";
    for [root, middle_name, link, last_name] in rows(table) {
        let middle = text(&format!("{{'$ref':'{link}'}}"));
        let references = [
            (last_name, r#"{"const":1}"#),
            (middle_name, middle.as_str()),
        ];
        let schema = Schema::parse_new(SchemaType::Json, &text(root), &references).unwrap();
        assert_separates(&schema, "1", "2");
    }
}

#[test]
fn bad_keywords_and_unresolved_references_are_refused() {
    let table = "
[] | an object or a boolean
{'type':'record'} | #/type: \"record\" is Avro, but this was read as JSON Schema
{'type':'int'} | #/type: \"int\" is not one of
{'properties':{'a':{'required':true}}} | #/properties/a/required: true is not of type
{'$defs':{'a':{'minLength':-1}}} | #/$defs/a/minLength
{'multipleOf':0} | #/multipleOf: 0 is less than or equal to
{'multipleOf':1e20} | `multipleOf` must fit into 64 bits
{'enum':[1.7976931348623157e308,1.7976931348623158e308]} | too close to each other
{'anyOf':{}} | #/anyOf: the object is not of type \"array\"
{'$ref':1} | #/$ref: 1 is not of type \"string\"
{'pattern':'('} | the pattern ( is not
{'$ref':'#/missing'} | #/missing: this $ref
{'$defs':{'unused':{'$ref':'#/missing'}}} | #/missing: this $ref
{'$ref':'other.json'} | other.json: this $ref";
    for [schema, expected] in rows(table) {
        assert_refused(new(schema), expected);
    }
}

#[test]
fn a_stored_schema_that_would_be_refused_enforces_its_well_formed_keywords() {
    let table = "
{'required':['a','a'],'title':1} | {'a':1} | {}
{'type':['null','null'],'allOf':[]} | null | 1
{'minimum':1,'exclusiveMinimum':true} | 2 | 1
{'type':'string','pattern':'(','required':true} | 'a' | 1
{'type':'object','patternProperties':{'(':{}},'additionalProperties':false} | {'a':1} | 1
{DRAFT4,'items':{'id':'a','items':{'$ref':'#/x'}},'x':{'maximum':1}} | [[1]] | [[2]]";
    for [schema, valid, invalid] in rows(table) {
        assert!(new(schema).is_err(), "{schema}");
        assert_separates(&stored(schema), valid, invalid);
    }
}

#[test]
fn a_stored_schema_with_an_unresolved_reference_decodes_but_does_not_validate() {
    let schema = stored("{'$ref':'other.json'}");
    assert_eq!(
        schema.decode(b"1", Message::default(), &mut Vec::new()),
        Ok(())
    );
    assert_refused(encode(&schema, "1"), "other.json: this $ref");
}

#[test]
fn a_validation_error_names_the_path_of_the_invalid_field() {
    let schema = "{'required':['a'],'additionalProperties':false,'properties':{'a':{'items':{'type':'integer','maximum':5}},
        'b':{'enum':[1]},'d':{'anyOf':[{'type':'null'},{'items':{'pattern':'^a'}}]}}}";
    let schema = new(schema).unwrap();
    assert_eq!(encode(&schema, "{'a':[1,5.0],'b':1.0}"), Ok(()));
    let table = "
{} | /a: this property is required
{'a':[1,'x']} | /a/1: \"x\" is not of type \"integer\"
{'a':[6]} | /a/0: 6 is greater than the maximum of 5
{'a':[],'b':2} | /b: 2 is not one of
{'a':[],'c':2} | /c: the schema does not allow this property
{'a':[],'d':['b']} | /d/0: \"b\" does not match the pattern ^a
{'a' | it is not JSON";
    for [document, expected] in rows(table) {
        let found = encode(&schema, document).unwrap_err().to_string();
        assert!(found.starts_with(expected), "{document}: {found}");
    }
}

#[test]
fn decoding_a_json_record_preserves_its_text_except_for_white_space_between_tokens() {
    let decode = |record: &[u8]| {
        let mut out = Vec::new();
        super::decode(record, &mut out).map(|()| String::from_utf8(out).unwrap())
    };
    let record = text(" {'z \\' ]' :\r\n[1.50,\t'\\\\'], 'a': 'é '}\n");
    assert_eq!(
        decode(record.as_bytes()),
        Ok(text("{'z \\' ]':[1.50,'\\\\'],'a':'é '}"))
    );
    for bad in [&b""[..], b"{} {}", b"]", b"\"\n\"", b"\"\xff\"", b"[1,]"] {
        assert!(decode(bad).is_err(), "{bad:?}");
    }
    for levels in [64, 65, 100_000] {
        let nested = "[".repeat(levels) + &"]".repeat(levels);
        assert_eq!(decode(nested.as_bytes()).is_ok(), levels == 64);
    }
}
