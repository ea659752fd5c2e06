//! An error as it is told: in one line, with its causes.

use std::error::Error;

/// The words of an error and of each of its causes. A cause whose words were said already is left out, as other
/// people's errors often repeat theirs.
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
