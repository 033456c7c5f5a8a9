//! Changes of schemas and the results of their checks. `tests/schemas/compare_json_changes.py` checks random ones against Python.

mod random;

use serde_json::{Value, json};

use crate::{Invalid, Schema, SchemaType};

/// Single quotes stand for double ones, CLOSED for `additionalProperties: false`, and DRAFT4 and so on for `$schema`.
fn text(short: &str) -> String {
    short
        .replace("CLOSED", "'additionalProperties':false")
        .replace(
            "DRAFT4",
            "'$schema':'http://json-schema.org/draft-04/schema#'",
        )
        .replace(
            "DRAFT7",
            "'$schema':'http://json-schema.org/draft-07/schema#'",
        )
        .replace(
            "DRAFT2020",
            "'$schema':'https://json-schema.org/draft/2020-12/schema'",
        )
        .replace('\'', "\"")
}

fn parse(short: &str) -> Result<Schema, Invalid> {
    Schema::parse(SchemaType::Json, &text(short), &[])
}

fn reasons(reader: &str, writer: &str) -> String {
    parse(reader)
        .unwrap()
        .can_read(&parse(writer).unwrap())
        .concat()
}

fn rows<const N: usize>(table: &str) -> impl Iterator<Item = [&str; N]> {
    table.trim().lines().map(|line| {
        Vec::from_iter(line.split('|').map(str::trim))
            .try_into()
            .unwrap()
    })
}

#[test]
fn widening_a_schema_is_compatible_and_narrowing_is_refused_with_the_reason() {
    let table = "
{'type':'number'} | {'type':'integer'} | /: only the writer allows the type number
{'type':['string','null']} | {'type':'string'} | type null
true | false | only the writer
{'enum':['a','b']} | {'const':'a'} | \"b\" is not in
{'enum':['a','b'],'pattern':'.'} | {'enum':['a'],'pattern':'.'} | \"b\" is not in
{'type':'string','maxLength':1} | {'enum':['é']} | `enum`
{'maxLength':9} | {'maxLength':8} | `maxLength`
{'minimum':1} | {'exclusiveMinimum':1} | `exclusiveMinimum`
{'maximum':9007199254740993} | {'maximum':9007199254740992} | `maximum`
{'multipleOf':2} | {'multipleOf':6} | `multipleOf`
{'propertyNames':{'enum':['a','b']}} | {'propertyNames':{'enum':['a']}} | \"b\" is not in
{'propertyNames':{'type':'string'}} | {'propertyNames':{'maxLength':3}} | `maxLength`
{'properties':{'a':{}},'unevaluatedProperties':false} | {'unevaluatedProperties':false} | /a:
{'properties':{'a':{'default':0}}} | {'properties':{'a':{'default':0}},'required':['a']} | /a: only the reader requires
{'multipleOf':0.25} | {'multipleOf':0.5} | `multipleOf`
{'pattern':'^a'} | {'enum':['ab','ac']} | `enum`
{'not':{'type':'integer'}} | {'not':{'type':'number'}} | `not`
{'not':{'type':'null'}} | {'type':'string'} | only the writer
{'contains':{'type':'number'}} | {'contains':{'type':'integer'},'minContains':2} | `contains`
{'contains':{'const':1},'maxContains':3} | {'contains':{'const':1},'maxContains':2} | `maxContains`
{'dependentRequired':{'a':['b']}} | {'dependentRequired':{'a':['b'],'c':['d']}} | /d:
{'dependencies':{'a':{'maxProperties':3}}} | {'dependencies':{'a':{'maxProperties':2}}} | `maxProperties`
{'if':{'minimum':1},'then':{'maximum':9}} | {'if':{'minimum':1},'then':{'maximum':8}} | `maximum`
{'patternProperties':{'^n':{'type':'number'}},CLOSED} | {'properties':{'n1':{'type':'integer'}},CLOSED} | /n1:
{'prefixItems':[{},{}],'unevaluatedItems':false} | {'prefixItems':[{}],'unevaluatedItems':false} | /1:
{'allOf':[{}],'unevaluatedItems':{'const':1}} | {'allOf':[{}],'unevaluatedItems':{'const':1},'minItems':1} | `minItems`
{'type':'null'} | {'allOf':[{'type':'array'},{'type':'string'}]} | type null
{DRAFT7,'type':'integer'} | {DRAFT4,'type':'integer'} | no integer in draft 4
{DRAFT4,'const':1} | {DRAFT7,'const':1} | `const`
{} | {'pattern':'a'} | `pattern`
{} | {'uniqueItems':true} | `uniqueItems`
{'required':['a']} | {'required':['b','a']} | /b: only the reader requires
{} | {CLOSED} | /*: the reader's `additionalProperties`
{} | {'properties':{'a':{'type':'string'}}} | `additionalProperties: false`
{'properties':{'a':{'type':'string'}},CLOSED} | {CLOSED} | /a: the reader's
{'patternProperties':{'x':{}},CLOSED} | {'patternProperties':{'x':{'minimum':1}},CLOSED} | /x:
{'items':{'properties':{'a':{}}}} | {'items':{'properties':{'a':{'minimum':1}}}} | /*/a:
{'items':[{},{}],'additionalItems':false} | {'items':[{}],'additionalItems':false} | /1:
{'oneOf':[{'type':'null'},{'type':'string'}]} | {'type':'string'} | type null
{'anyOf':[{'minimum':5},{'maximum':2}]} | {'anyOf':[{'maximum':1},{'minimum':5}]} | imum`
{'allOf':[{'minimum':1}]} | {'allOf':[{'minimum':1},{'maximum':2}]} | `maximum`
{'not':{'const':1},'minimum':0} | {'not':{'const':1},'minimum':1} | `minimum`
{'properties':{'n':{'$ref':'#'},'a':{}},CLOSED} | {'properties':{'n':{'$ref':'#'}},CLOSED} | /a:";
    for [wide, narrow, expected] in rows(table) {
        assert_eq!(reasons(wide, narrow), "", "{wide} reads {narrow}");
        let found = reasons(narrow, wide);
        assert!(found.contains(expected), "{narrow} reads {wide}: {found}");
    }
}

#[test]
fn schemas_that_differ_only_in_annotations_or_notation_are_compatible() {
    let table = "
{'not':{'title':'a','format':'date'}} | {'not':{'default':1,'connect.index':2}}
{'$dynamicRef':'#a','title':'a'} | {'$dynamicRef':'#a'}
{'$ref':'#'} | {'$ref':'#','description':''}
{'type':'integer','exclusiveMinimum':0} | {'type':'integer','minimum':1}
{'type':'boolean'} | {'enum':[true,false]}
{'oneOf':[{'minimum':1},{'multipleOf':2}]} | {'oneOf':[{'multipleOf':2},{'minimum':1}]}
{DRAFT7,'dependencies':{'a':['b']}} | {DRAFT2020,'dependentRequired':{'a':['b']}}
{DRAFT7,'items':[{}],'additionalItems':false} | {DRAFT2020,'prefixItems':[{}],'items':false}
{'enum':[1.0,2]} | {'enum':[2,1]}
{'minimum':1,'exclusiveMinimum':true} | {'exclusiveMinimum':1}
{'type':['null','string']} | {'oneOf':[{'type':'string'},{'type':'null'}]}
{'$ref':'#/$defs/a~1%20','$defs':{'a/ ':{'minimum':1}}} | {'minimum':1}
{'$ref':'#x','$defs':{'a':{'$anchor':'x','minimum':1}}} | {'minimum':1}
{'$schema':'http://json-schema.org/draft-07/schema#','$ref':'#/x','x':{},'minimum':1} | {}";
    for [one, other] in rows(table) {
        assert_eq!(reasons(one, other) + &reasons(other, one), "", "{one}");
    }
}

#[test]
fn schema_changes_that_the_compatibility_check_cannot_analyze_count_as_incompatible() {
    let table = "
{'pattern':'a'} | {'pattern':'b'}
{'if':{'minimum':1},'then':false} | {'if':{'minimum':2},'then':false}
{'unevaluatedProperties':false} | {'unevaluatedProperties':false,'properties':{'a':{}}}
{'not':{'$ref':'#/x'},'x':{'minimum':1}} | {'not':{'$ref':'#/x'},'x':{'minimum':2}}
{CLOSED} | {'unevaluatedProperties':false,'allOf':[{'properties':{'a':{}}}]}
{'dependencies':{'a':['b']}} | {'dependencies':{'a':['c']}}
{'$dynamicRef':'#a','$defs':{'a':{'$dynamicAnchor':'a','minimum':2}}} | {'$dynamicRef':'#a','$defs':{'a':{'$dynamicAnchor':'a'}}}
{'oneOf':[{'type':'integer'},{'minimum':1}]} | {'type':'integer'}";
    for [reader, writer] in rows(table) {
        assert_ne!(reasons(reader, writer), "", "{reader}");
    }
}

#[test]
fn adding_a_referenced_schema_to_a_tagged_one_of_is_backward_compatible() {
    let union = |names: &[&str], most: u32| {
        let event = |name: &str| {
            json!({"type": "object", "required": ["tag"], "x": {"maximum": most},
                "properties": {"tag": {"const": name}, "n": {"$ref": "#/x"}}})
        };
        let texts = Vec::from_iter(names.iter().map(|name| (*name, event(name).to_string())));
        let references = Vec::from_iter(texts.iter().map(|(name, text)| (*name, &**text)));
        let options: Value = names.iter().map(|name| json!({"$ref": name})).collect();
        Schema::parse(
            SchemaType::Json,
            &json!({"oneOf": options}).to_string(),
            &references,
        )
        .unwrap()
    };
    let old = union(&["a", "b"], 5);
    assert_eq!(union(&["c", "a", "b"], 6).can_read(&old).concat(), "");
    assert_ne!(union(&["a"], 5).can_read(&old).concat(), "");
    assert!(union(&["a", "b"], 4).can_read(&old)[0].starts_with("/n:"));
}

#[test]
fn the_compatibility_error_for_a_oneof_schema_suggests_making_its_discriminator_required() {
    let union = |tags: &str, required: &[&str]| {
        let option = |tag| json!({"type": "object", "required": required, "properties": {"k": {"const": tag, "default": tag}}});
        json!({"oneOf": Value::from_iter(tags.chars().map(option))}).to_string()
    };
    let found = reasons(&union("ab", &[]), &union("a", &[]));
    assert!(found.contains("apart in `required`"), "{found}");
    assert_eq!(reasons(&union("abc", &["k"]), &union("ab", &["k"])), "");
    // Without the tag, a document matches both old options, so the writer has refused it too.
    assert_eq!(reasons(&union("abc", &[]), &union("ab", &[])), "");
}

#[test]
fn the_compatibility_check_rejects_very_long_ref_chains_as_too_complex() {
    let chain = |link: &str, links: usize, end: u32| {
        let links =
            (1..=links).map(|at| link.replace('@', &format!("{{'$ref':'#/x/{at}'}}")) + ",");
        format!(
            "{{'$ref':'#/x/0','x':[{}{{'maximum':{end}}}]}}",
            String::from_iter(links)
        )
    };
    let fork = "{'properties':{'a':@,'b':@}}";
    assert_eq!(reasons(&chain(fork, 30, 2), &chain(fork, 30, 1)), "");
    let rest = "{'additionalProperties':{'patternProperties':{'a':{'items':@}}}}";
    for link in ["@", rest, "{'items':@}", "{'oneOf':[@]}"] {
        let (reader, writer) = (chain(link, 300, 2), chain(link, 300, 1));
        assert!(reasons(&reader, &writer).contains("too complex"), "{link}");
        assert_eq!(reasons(&reader, &reader), "");
    }
}

#[test]
fn a_change_is_refused_if_only_some_validators_find_it_compatible() {
    let table = r"
{'$ref':'#/x','x':{},'minimum':1} | {'$ref':'#/x','x':{}}
{'minimum':1} | {'$ref':'#/x','x':{},'minimum':1}
{DRAFT2020,'dependentRequired':{'a':['b']}} | {DRAFT2020,'dependencies':{'a':['b']}}
{'multipleOf':0.1} | {'const':0.3}
{'pattern':'^\\W$'} | {'const':'é'}
{'pattern':'^[[:alpha:]]$'} | {'const':'b'}
{'pattern':'^a*+a$'} | {'const':'aa'}";
    for [reader, writer] in rows(table) {
        assert_ne!(reasons(reader, writer), "", "{reader}");
    }
}

#[test]
fn a_union_of_a_hundred_tagged_objects_can_get_another_option() {
    let union = |count: usize| {
        let option = |tag: usize| {
            let properties = json!({"id": {"type": "string"}, "tag": {"const": tag}});
            json!({"type": "object", "required": ["id", "tag"], "properties": properties})
        };
        json!({"oneOf": Value::from_iter((0..count).map(option))}).to_string()
    };
    assert_eq!(reasons(&union(101), &union(100)), "");
}

#[test]
fn a_claim_that_rests_on_a_failed_assumption_is_not_remembered() {
    // Below `a`, `next` seems compatible while the list's items are assumed to be. They then fail at `size`, which the `anyOf`
    // forgives. `b` reaches `next` again.
    let list = json!({"$ref": "#/list"});
    let schema = |a: &Value, maximum: u32| {
        let schema = json!({
            "properties": {"a": a, "b": {"$ref": "#/list/items/allOf/0"}},
            "list": {"items": {
                "allOf": [{"properties": {"next": list}}],
                "properties": {"size": {"maximum": maximum}},
            }},
        });
        schema.to_string()
    };
    let found = reasons(&schema(&json!({"anyOf": [list, {}]}), 1), &schema(&list, 2));
    assert!(found.starts_with("/b/next/*/size:"), "{found}");
}
