//! Keeps a change from reaching the wrong cluster.
//!
//! The variables, the current context and `./quorate-dev` each may name a cluster. If they disagree, a read uses the first of them,
//! and a change fails until an option chooses one. A change prints its cluster whenever this machine knows several.

use std::sync::Once;

use super::{Cluster, Connect, Given, Text};
use crate::{
    client::{ChangeGate, ClientError},
    model::text::escaped,
};

/// A cluster, and what names it.
#[derive(Debug)]
struct Candidate {
    source: String,
    /// The options that choose it.
    option: String,
    addresses: Vec<String>,
    ca: String,
}

impl Candidate {
    fn new(source: String, option: String, cluster: Cluster) -> Self {
        let address = |endpoint: &String| {
            let address = endpoint.rsplit("://").next().unwrap_or_default();
            address.trim_end_matches('/').to_owned()
        };
        let ca = match cluster.ca {
            // Standard input and pipes can be read only once.
            Some(Text::In(path)) if path.is_file() => std::fs::read_to_string(path).unwrap_or_default(),
            Some(Text::Here(text)) => text,
            _ => String::new(),
        };
        Self {
            source,
            option,
            addresses: cluster.endpoints.iter().map(address).collect(),
            ca: ca.trim().to_owned(),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.addresses.iter().any(|one| other.addresses.contains(one))
            || !self.ca.is_empty() && self.ca == other.ca
    }

    fn described(&self) -> String {
        format!(
            "{} ({})",
            self.addresses.first().map_or("", String::as_str),
            self.source
        )
    }
}

/// What happens before a command's first change.
#[derive(Debug)]
pub(crate) struct Choice {
    pub(super) refusal: Option<String>,
    /// The cluster, if others are known.
    pub(super) notice: Option<String>,
    printed: Once,
}

impl ChangeGate for Choice {
    fn pass(&self) -> Result<(), ClientError> {
        if let Some(refusal) = &self.refusal {
            return Err(ClientError::Setup(refusal.clone()));
        }
        if let Some(notice) = &self.notice {
            self.printed
                .call_once(|| eprintln!("cluster: {}", escaped(notice)));
        }
        Ok(())
    }
}

impl Connect {
    pub(crate) fn choice(&self) -> Choice {
        self.given().choice()
    }
}

impl Given<'_> {
    /// A source that cannot be read names no cluster. If it is the one in use, the command fails for that reason.
    pub(super) fn choice(&self) -> Choice {
        let of_options = self.named_by_options().ok().flatten().map(|cluster| {
            let source = cluster.context.as_ref().map(|name| format!("context {name}"));
            Candidate::new(
                source.unwrap_or_else(|| "the command line".into()),
                String::new(),
                cluster,
            )
        });
        let sources = self.sources();
        let contexts = self.contexts().unwrap_or_default();
        let saved = contexts.contexts.keys();
        let saved = saved.filter_map(|name| Cluster::in_context(&contexts, name).ok());
        let saved: Vec<_> = saved
            .map(|one| Candidate::new(String::new(), String::new(), one))
            .collect();

        let used = of_options.as_ref().or(sources.first());
        let differs = |other: &&Candidate| used.is_some_and(|used| !used.is_same(other));
        let rival = sources.iter().find(differs);
        let refusal = used.zip(rival).filter(|_| of_options.is_none()).map(|(used, rival)| {
            format!(
                "it is not clear which cluster to change: pass `{}` for {}, or `{}` for {}; nothing was changed",
                used.option,
                used.described(),
                rival.option,
                rival.described()
            )
        });
        let knows_others = rival.or(saved.iter().find(differs)).is_some();
        Choice {
            refusal,
            notice: used.filter(|_| knows_others).map(Candidate::described),
            printed: Once::new(),
        }
    }

    /// The clusters that apply without an option, in their order.
    fn sources(&self) -> Vec<Candidate> {
        let mut all = Vec::new();
        if let Ok(Some(mut cluster)) = self.named_by_variables() {
            cluster.ca = self.ca_variable().or(cluster.ca);
            let mut names = ["QUORATE_CONTEXT", "QUORATE_DIR", "QUORATE_ENDPOINT"].into_iter();
            if let Some((name, value)) = names.find_map(|name| Some((name, self.variable(name)?))) {
                let option = name.trim_start_matches("QUORATE_").to_ascii_lowercase();
                all.push(Candidate::new(
                    name.into(),
                    format!("--{option} {}", value.display()),
                    cluster,
                ));
            }
        }
        // The variable chooses among the contexts, as `context use` does.
        if self.variable("QUORATE_CONTEXT").is_none()
            && let Ok(Some(cluster)) = self.current_context()
            && let Some(name) = cluster.context.clone()
        {
            all.push(Candidate::new(
                format!("the current context, {name}"),
                format!("--context {name}"),
                cluster,
            ));
        }
        if let Ok(cluster) = self.found_here() {
            let dir = self.here.display();
            all.push(Candidate::new(
                format!("./{dir}"),
                format!("--dir {dir}"),
                cluster,
            ));
        }
        all
    }
}
