//! JSON with common mistakes that Consul accepts, or whose meaning is obvious.

use crate::{Entry, Kind, Object, json, parse, parse_noting_rest};

/// The values of the keys `a`, `b` and so on, in order.
fn integers(object: &Object) -> Vec<(&str, i64)> {
    let integer = |entry: &Entry| match entry.value.kind {
        Kind::Integer(value) => value,
        _ => panic!("{entry:?} is no integer"),
    };
    object.entries.iter().map(|entry| (entry.key.as_str(), integer(entry))).collect()
}

#[test]
fn files_may_have_comments_and_a_last_comma() {
    for text in [
        "{\"a\": 1, \"b\": 2,}",
        "// first\n{\"a\": 1, # one\n \"b\": 2 /* two\n lines */ ,\n}\n# last",
        "{\r\n\"a\": 1,\r\n\"b\": 2,\r\n}\r\n",
    ] {
        assert_eq!(integers(&json::parse_file(text).expect("a file")), [("a", 1), ("b", 2)], "{text}");
        assert_eq!(integers(&parse(text).expect("within HCL")), [("a", 1), ("b", 2)], "{text}");
        assert!(json::parse(text).is_err(), "{text} is no strict JSON");
    }
    let list = parse("{\"a\": [1, 2,]}").expect("a last comma in a list");
    assert!(matches!(&list.entries[0].value.kind, Kind::List(list) if list.len() == 2));
}

#[test]
fn missing_comma_loses_no_member() {
    let text = "{\"a\": 1\n \"b\": 2, \"c\": {\"d\": [1 2]}\n \"e\": 3}";
    let object = parse(text).expect("as in HCL");
    let keys: Vec<&str> = object.entries.iter().map(|entry| entry.key.as_str()).collect();
    assert_eq!(keys, ["a", "b", "c", "e"]);
    // In a JSON file, a missing comma is an error.
    let error = json::parse_file(text).expect_err("refused").to_string();
    assert_eq!(error, "invalid character '\"' after object key:value pair");
}

#[test]
fn trailing_text_is_ignored_and_reported() {
    let (object, rest) = parse_noting_rest("{\"a\": 1}\n}, more").expect("accepted");
    let rest = rest.expect("there is more");
    assert_eq!((integers(&object), rest.line, rest.column), (vec![("a", 1)], 2, 1));
    assert_eq!(parse_noting_rest("{\"a\": 1} # done\n").expect("accepted").1, None);
    assert!(json::parse_file("{\"a\": 1} more").is_err());
}

#[test]
fn invalid_json_is_rejected() {
    for text in
        ["{\"a\": 1", "{\"a\": 1,,}", "{,}", "{\"a\" 1}", "{\"a\": [1", "{\"a\": 1 /* }", "{\"a\": 1 / 2}", "{a: 1}"]
    {
        assert!(parse(text).is_err(), "{text}");
        assert!(json::parse_file(text).is_err(), "{text}");
    }
}

#[test]
fn a_byte_order_mark_is_no_part_of_the_text() {
    assert_eq!(integers(&parse("\u{feff}a = 1").expect("HCL")), [("a", 1)]);
    assert_eq!(integers(&parse("\u{feff}{\"a\": 1}").expect("JSON")), [("a", 1)]);
}
