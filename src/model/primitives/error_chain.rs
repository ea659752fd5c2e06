//! Formats an error and its sources on one line.

use std::error::Error;

/// Joins the messages of an error and all its sources. A source is skipped if its message has already appeared, because
/// third-party errors often repeat their source.
pub fn error_chain(error: &dyn Error) -> String {
    let mut words = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let more = cause.to_string();
        if !words.contains(&more) {
            words = format!("{words}: {more}");
        }
        source = cause.source();
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{words}")]
    struct Chained {
        words: &'static str,
        source: Option<Box<Chained>>,
    }

    #[test]
    fn each_cause_is_told_once() {
        let chain = [
            "no route",
            "can't connect: no route",
            "can't connect",
            "no session",
        ];
        let error = chain
            .into_iter()
            .fold(None, |source, words| Some(Box::new(Chained { words, source })));
        let told = error_chain(&*error.unwrap());
        assert_eq!(told, "no session: can't connect: can't connect: no route");
    }
}
