//! A container's labels, stored by source.
//!
//! Each source replaces only its own labels, and they are removed together with the source. [`ContainerLabels::word`] alone
//! decides the effective value of a label, which is the one that is displayed and that selectors match.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Labels, encoding::named::named};

/// The source of a container's label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LabelSource {
    /// An operator, through the API.
    Operator,
    /// The join token that the runner joined with.
    Token,
    /// The container's engine.
    Engine,
    /// The runner's configuration.
    Runner,
}

/// A container's labels, by who says them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ContainerLabels {
    /// Those that an operator gave it.
    #[serde(default)]
    pub operator: Labels,
    /// Those of the join token that its runner has joined with.
    #[serde(default)]
    pub token: Labels,
    /// Those that its engine tells.
    #[serde(default)]
    pub engine: Labels,
    /// Those of its runner's configuration.
    #[serde(default)]
    pub runner: Labels,
    /// How many more its engine tells, which are outside the rule for labels or over their bound.
    #[serde(default)]
    pub left_out: u32,
}

named!(
    ContainerLabels,
    omit & ["operator", "token", "engine", "runner", "left_out"]
);

impl ContainerLabels {
    /// Whose word counts first: operators' and tokens' bind, and a runner, which may say anything, yields to all.
    fn by_weight(&self) -> [(LabelSource, &Labels); 4] {
        [
            (LabelSource::Operator, &self.operator),
            (LabelSource::Token, &self.token),
            (LabelSource::Engine, &self.engine),
            (LabelSource::Runner, &self.runner),
        ]
    }

    /// The value that counts under `key`, and who says it.
    pub fn word(&self, key: &str) -> Option<(&str, LabelSource)> {
        let mut all = self.by_weight().into_iter();
        all.find_map(|(source, labels)| Some((labels.get(key)?, source)))
    }

    /// The value that counts under `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.word(key).map(|(value, _)| value)
    }

    /// All that is said, also what does not count.
    pub fn said(&self) -> impl Iterator<Item = (&str, &str)> {
        let sources = self.by_weight().into_iter();
        sources.flat_map(|(_, labels)| labels.iter())
    }

    /// All that count, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, LabelSource)> {
        let keys: BTreeSet<_> = self.said().map(|(key, _)| key).collect();
        let counting = |key| self.word(key).map(|(value, source)| (key, value, source));
        keys.into_iter().filter_map(counting)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_weightiest_word_counts_wherever_it_is_looked_for() {
        let said = |text: &str| {
            let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
            Labels::lenient(pairs.map(|(key, value)| (key.to_owned(), value.to_owned()))).0
        };
        let labels = ContainerLabels {
            operator: said("a=operator"),
            token: said("a=token,b=token"),
            engine: said("a=engine,b=engine,c=engine"),
            runner: said("a=runner,b=runner,c=runner,d=runner"),
            left_out: 0,
        };
        let all: Vec<_> = labels.iter().collect();
        let expected = [
            ("a", "operator", LabelSource::Operator),
            ("b", "token", LabelSource::Token),
            ("c", "engine", LabelSource::Engine),
            ("d", "runner", LabelSource::Runner),
        ];
        assert_eq!(all, expected);
        assert!(all.iter().all(|(key, value, _)| labels.get(key) == Some(value)));
        assert_eq!(labels.get("e"), None);
    }
}
