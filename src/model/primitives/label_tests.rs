use super::*;
use crate::{Selector, primitives::selector::MAX_SELECTOR};

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::new(
        pairs
            .iter()
            .map(|(k, v)| (k.to_string(), v.to_string()))
            .collect(),
    )
    .unwrap()
}

fn matches(selector: &str, labels: &Labels) -> bool {
    let selector: Selector = selector.parse().unwrap();
    selector.holds(|key| labels.get(key))
}

#[test]
fn selectors_match_what_they_say() {
    let web = labels(&[("tier", "web"), ("zone", "a")]);
    for (text, expected) in [
        ("", true),
        ("tier=web", true),
        ("tier==web", true),
        ("tier=db", false),
        ("tier!=db, zone", true),
        ("!zone", false),
        ("!gpu", true),
        ("tier=web,zone=b", false),
    ] {
        assert_eq!(matches(text, &web), expected, "{text}");
    }
    for bad in ["=a", ",", "a b", "!", "a=b,,c"] {
        assert!(bad.parse::<Selector>().is_err(), "{bad}");
    }
}

#[test]
fn a_selector_keeps_its_text_and_is_bounded() {
    for text in [" tier = web , !zone", "a==b", "é"] {
        if let Ok(selector) = text.parse::<Selector>() {
            assert_eq!(selector.to_string(), text);
        }
    }
    let selector: Selector = "zone = é ,!gpu".parse().unwrap();
    assert!(selector.holds(|key| (key == "zone").then_some("é")));
    let long = format!("{}a", " ".repeat(MAX_SELECTOR));
    assert!(matches!(
        long.parse::<Selector>(),
        Err(LabelError::TooLong { .. })
    ));
    assert!(matches(&long[1..], &labels(&[("a", "")])));
    assert!("a=b\0".parse::<Selector>().is_err());
    let many = vec!["a"; MAX_LABELS + 1].join(",");
    assert_eq!(many.parse::<Selector>(), Err(LabelError::TooMany(257)));
}

#[test]
fn the_error_for_too_many_terms_mentions_selector_terms() {
    let error = ["a"; MAX_LABELS + 1].join(",").parse::<Selector>().unwrap_err();
    assert_eq!(
        error.to_string(),
        "too many labels or selector terms: 257, at most 256"
    );
}

fn numbered(count: usize, value: &str) -> BTreeMap<String, String> {
    let pair = |n| (format!("a{n:03}"), value.to_owned());
    (0..count).map(pair).collect()
}

#[test]
fn labels_are_bounded() {
    assert_eq!(Labels::new(numbered(257, "")), Err(LabelError::TooMany(257)));
    let large = Labels::new(numbered(100, &"x".repeat(256)));
    assert_eq!(large, Err(LabelError::TooLarge(26_000)));
    assert!(serde_json::from_str::<Labels>(r#"{"a\u0000":"b"}"#).is_err());
    assert!(serde_json::from_str::<Labels>(r#"{"a":"b\u0007"}"#).is_err());
}

/// Of more than 64 labels the last by key vanished, `quorate.enable` and `zone` among them, and nothing told it.
#[test]
fn of_too_many_labels_ours_are_kept_and_the_others_are_counted() {
    let ours = |kept: &Labels| kept.get("quorate.adopt").map(str::to_owned);
    let with_ours = |mut others: BTreeMap<String, String>| {
        others.insert("quorate.adopt".into(), "false".into());
        others.insert("zone".into(), "b".into());
        Labels::lenient(others)
    };
    let (all, left_out) = with_ours(numbered(200, "x"));
    assert_eq!(
        (all.get("zone"), ours(&all), left_out),
        (Some("b"), Some("false".into()), 0)
    );
    let (some, left_out) = with_ours(numbered(300, "x"));
    assert_eq!(
        (some.iter().count(), ours(&some), left_out),
        (256, Some("false".into()), 46)
    );
    let (some, left_out) = with_ours(numbered(100, &"x".repeat(256)));
    assert_eq!(
        (some.iter().count() + left_out as usize, ours(&some)),
        (102, Some("false".into()))
    );
    let odd = [
        ("desc", "line1\nline2"),
        ("a b", "1"),
        ("big", &"y".repeat(300)),
        ("fine", "1"),
    ];
    let (some, left_out) = Labels::lenient(odd.map(|(key, value)| (key.to_owned(), value.to_owned())));
    assert_eq!((some, left_out), (labels(&[("fine", "1")]), 3));
}

#[test]
fn labels_are_a_map_in_data() {
    let web = labels(&[("tier", "web")]);
    for labels in [web, Labels::default()] {
        let bytes = postcard::to_vec(&labels).unwrap();
        let map: BTreeMap<String, String> = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(Labels::new(map).unwrap(), labels);
    }
}
