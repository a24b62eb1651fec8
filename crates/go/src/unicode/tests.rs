//! The tables stay those of Unicode 17. The expected hashes are from the standard library of Rust 1.95, which has that version.

use super::{Case as _, is_alphabetic, is_numeric, is_printable};

/// The FNV-1a hash of the results for all characters.
fn hash(result: impl FnMut(char) -> String) -> u64 {
    let bytes = ('\0'..=char::MAX).map(result).flat_map(String::into_bytes);
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
}

fn hash_of_class(contains: fn(char) -> bool) -> u64 {
    hash(|letter| contains(letter).then_some(letter).into_iter().collect())
}

#[test]
fn every_character_keeps_its_case() {
    // The lower case of a sigma depends on its neighbours.
    assert_eq!(hash(|c| format!("{c}Σ a{c}Σ aΣ{c} aΣ{c}a").lower_case()), 0x20e7_7aa4_96e0_93f0);
    assert_eq!(hash(|letter| letter.to_string().upper_case()), 0xa68c_29ac_5bba_a120);
}

#[test]
fn a_caseless_text_equals_its_lower_case_of_unicode_and_of_go() {
    for (text, unicode, go) in [("İZ", "i\u{307}z", "iz"), ("ΟΣ", "ος", "οσ"), ("ÄB", "äb", "äb")] {
        assert_eq!([unicode.caseless(), go.caseless()], [text.caseless(), text.caseless()]);
    }
    assert_ne!("ı".caseless(), "i".caseless());
    assert_ne!("z\u{307}".caseless(), "z".caseless());
}

#[test]
fn letters_with_the_same_capital_are_the_same_without_case() {
    // The first one is the micro sign.
    for (text, other) in [("\u{b5}s", "μS"), ("ſ", "s"), ("ϑϕ", "θΦ"), ("ẞ", "ß"), ("ﬅ", "ﬆ")] {
        assert_eq!(text.caseless(), other.caseless());
    }
    assert_ne!("ß".caseless(), "ss".caseless());
    assert_ne!("ß".caseless(), "s".caseless());
}

#[test]
fn every_character_keeps_its_classes() {
    assert_eq!(hash_of_class(is_alphabetic), 0xafc6_9317_491c_ad5b);
    assert_eq!(hash_of_class(is_numeric), 0xe6be_f922_b914_592d);
    assert_eq!(hash_of_class(is_printable), 0x0586_ec5b_ca37_9207);
}

/// `apply` uses these two, also through `trim`. If a compiler changes them, they need tables here too.
#[test]
fn the_compiler_has_the_same_white_space_and_control_characters() {
    assert_eq!(hash_of_class(char::is_whitespace), 0x53af_17e7_1405_196a);
    assert_eq!(hash_of_class(char::is_control), 0x0695_7c5a_a238_52ce);
}
