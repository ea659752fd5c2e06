//! The details that `quorate container get` prints below the container's row: its labels, and the host information from its runner.

use crate::{
    CliError,
    client::types::ContainerView,
    model::FirewallState,
    model::HostInfo,
    output::{Output, Row, bytes, or_dash, word},
};

/// A label, and who tells it.
struct Label([String; 3]);

impl Row for Label {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["LABEL", "VALUE", "TOLD BY"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        self.0.to_vec()
    }
}

fn labels(container: &ContainerView) -> Vec<Label> {
    let kept = container.labels.iter().map(|(key, value)| {
        let source = container.label_sources.get(key).map(word);
        Label([key.clone(), value.clone(), source.unwrap_or_default()])
    });
    let more = container.labels_left_out;
    let left_out = (more > 0).then(|| {
        let why = "too large, too many or invalid".to_owned();
        Label([format!("({more} omitted)"), why, "engine".to_owned()])
    });
    kept.chain(left_out).collect()
}

/// One thing that a runner found.
struct Fact(&'static str, String);

impl Row for Fact {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["FOUND", "WHAT"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![self.0.to_owned(), self.1.clone()]
    }
}

/// What a runner found when it looked at its container.
fn facts(found: &HostInfo) -> [Fact; 10] {
    let limited = |all: String, limit: Option<String>| match limit {
        Some(limit) => format!("{all}, limited to {limit}"),
        None => all,
    };
    let listed = |words: Vec<String>| or_dash((!words.is_empty()).then(|| words.join(", ")));
    let interpreters = found.interpreters.iter();
    let interpreters = interpreters.map(|(name, version)| format!("{name} {version}").trim_end().to_owned());
    let cpu_limit = found.cpu_limit_millis.map(|limit| format!("{limit}m"));
    let (apart, lacks) = (
        listed(found.separation.words().into_iter().map(str::to_owned).collect()),
        &found.separation.reason,
    );
    let apart = match lacks.as_str() {
        "" => apart,
        lacks => format!("{apart} ({lacks})"),
    };
    let (free, disk) = (bytes(found.disk_free_bytes), bytes(found.disk_bytes));
    [
        Fact("kernel", found.kernel.clone()),
        Fact("CPUs", limited(found.cpus.to_string(), cpu_limit)),
        Fact(
            "memory",
            limited(bytes(found.memory_bytes), found.memory_limit_bytes.map(bytes)),
        ),
        Fact("disk", format!("{free} free of {disk}")),
        Fact("GPUs", listed(found.gpus.clone())),
        Fact("interpreters", listed(interpreters.collect())),
        Fact("declared", listed(found.declared.clone())),
        Fact("isolation", apart),
        Fact(
            "replicas' files",
            match &found.other_path {
                Some(path) => format!("in {path}, so a move changes their paths"),
                None => "at the same paths as in other containers".into(),
            },
        ),
        Fact(
            "agents' ports",
            match found.firewall.map(FirewallState::gap) {
                Some(None) => "closed unless published".into(),
                Some(Some(why)) => format!("open to the container's network, because {why}"),
                None => "unknown, because the runner or the cluster is older than 0.5".into(),
            },
        ),
    ]
}

/// A container; for people also its labels and what its runner found.
pub(crate) fn show(output: &Output, container: &ContainerView) -> Result<(), CliError> {
    output.one(container)?;
    if !output.is_table() {
        return Ok(());
    }
    let labels = labels(container);
    if !labels.is_empty() {
        output.rows(&labels, container)?;
    }
    if let Some(claim) = &container.engine_claim {
        output.rows(&[Fact("unverified location", claim.clone())], container)?;
    }
    match &container.assessment {
        Some(found) => output.rows(&facts(found), container),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Isolation;

    #[test]
    fn what_was_found_is_shown_with_its_limits() {
        let mut found = HostInfo {
            cpus: 8,
            cpu_limit_millis: Some(500),
            memory_bytes: 2 << 30,
            interpreters: [("python3".into(), "3.11.2".into()), ("sh".into(), String::new())].into(),
            ..HostInfo::default()
        };
        let shown = |found: &HostInfo| facts(found).map(|fact| fact.1);
        assert_eq!(
            shown(&found)[1..],
            [
                "8, limited to 500m",
                "2.0 GiB",
                "0 B free of 0 B",
                "-",
                "python3 3.11.2, sh",
                "-",
                "-",
                "at the same paths as in other containers",
                "unknown, because the runner or the cluster is older than 0.5"
            ]
        );
        found.separation = Isolation {
            unprivileged: true,
            filtered: true,
            reason: "its runner is not root".into(),
            ..Isolation::default()
        };
        assert_eq!(
            shown(&found)[7],
            "no privileges, system calls filtered (its runner is not root)"
        );
        found.memory_limit_bytes = Some(128 << 20);
        assert_eq!(shown(&found)[2], "2.0 GiB, limited to 128.0 MiB");
    }
}
