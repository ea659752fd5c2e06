//! Suggests the closest known word for a misspelled one.

/// A longer word is not a misspelling, and comparing it would take time that grows with its length.
const MAX_WORD_BYTES: usize = 128;

/// Returns the known word that is closest to `word`, if any is close enough to suggest a misspelling.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if word.len() > MAX_WORD_BYTES {
        return None;
    }
    known
        .into_iter()
        .map(|candidate| (strsim::jaro_winkler(word, candidate), candidate))
        .filter(|(score, _)| *score > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

/// The words between backticks in serde's message about an unknown field: the field, then those it
/// expected.
pub fn unknown_field(message: &str) -> Option<(&str, Option<&str>)> {
    slip(message.split_once("unknown field `")?.1)
}

/// The same of a word that is none of those that a field takes.
pub fn unknown_variant(message: &str) -> Option<(&str, Option<&str>)> {
    slip(message.split_once("unknown variant `")?.1)
}

fn slip(rest: &str) -> Option<(&str, Option<&str>)> {
    let (field, expected) = rest.split_once('`')?;
    let known = expected.split('`').skip(1).step_by(2);
    Some((field, nearest(field, known)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_are_recognised_and_strangers_are_not() {
        let known = ["limit", "continue", "selector"];
        assert_eq!(nearest("limits", known), Some("limit"));
        assert_eq!(nearest("seletcor", known), Some("selector"));
        assert_eq!(nearest("zzz", known), None);
    }

    #[test]
    fn serdes_message_is_understood() {
        #[derive(Debug, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Two {
            #[allow(dead_code)]
            command: String,
            #[allow(dead_code)]
            args: String,
        }
        let error = serde_json::from_str::<Two>(r#"{"comand":1}"#)
            .unwrap_err()
            .to_string();
        assert_eq!(unknown_field(&error), Some(("comand", Some("command"))));
        assert_eq!(unknown_field("missing field `x`"), None);
    }

    #[test]
    fn a_long_word_is_compared_with_nothing() {
        let known = ["limit"].into_iter().inspect(|_| panic!("a word was compared"));
        assert_eq!(nearest(&"x".repeat(MAX_WORD_BYTES + 1), known), None);
    }
}
