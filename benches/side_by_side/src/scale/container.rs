//! What a runner says of its container.

use std::collections::BTreeMap;

use quorate_model::{Capabilities, HostInfo, IncarnationClaim, Labels, Resources, Sample, session::Hello};

use super::session::Failure;

/// The label of containers that are silenced, and its value: what they are found by at the API.
pub const CHOSEN: (&str, &str) = ("scale", "chosen");

/// The name of runner `number`'s container.
pub fn name_of(number: usize) -> String {
    format!("box-{number:05}")
}

/// What a runner in a usual container says of itself, as long as a real one's.
pub fn hello(name: &str, boot: u64, chosen: bool) -> Result<Hello, Failure> {
    let unusable = |error: &dyn std::fmt::Display| Failure::Unexpected(error.to_string());
    let label = chosen.then(|| (CHOSEN.0.to_owned(), CHOSEN.1.to_owned()));
    let words = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    };
    Ok(Hello {
        name: name.parse().map_err(|error| unusable(&error))?,
        boot,
        start: IncarnationClaim::default(),
        engine_container: None,
        engine_proof: None,
        labels: Labels::new(label.into_iter().collect()).map_err(|error| unusable(&error))?,
        capabilities: Capabilities {
            platform: "linux/x86_64".to_owned(),
            runner: env!("CARGO_PKG_VERSION").to_owned(),
        },
        resources: Resources {
            cpu_millis: 2000,
            memory_bytes: 4 << 30,
            gpus: 0,
        },
        assessment: Some(HostInfo {
            number: 1,
            kernel: "6.1.0-18-amd64".to_owned(),
            cpus: 2,
            memory_bytes: 4 << 30,
            disk_bytes: 64 << 30,
            disk_free_bytes: 32 << 30,
            interpreters: words(&[("bash", "5.2.15"), ("perl", "5.36.0"), ("python3", "3.11.2")]),
            ..HostInfo::default()
        }),
        placements: Vec::new(),
        results: Vec::new(),
    })
}

/// A sample of a container that does a little.
pub fn sample() -> Sample {
    Sample {
        cpu_millis: rand::random_range(5..50),
        memory_bytes: rand::random_range(200 << 20..220 << 20),
        disk_used_bytes: 32 << 30,
        disk_read_rate: 0,
        disk_write_rate: rand::random_range(0..100_000),
        receive_rate: rand::random_range(0..10_000),
        send_rate: rand::random_range(0..10_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "make test-system: benchmarks"]
    fn what_a_runner_says_is_within_the_managers_bounds() {
        let hello = hello("box-00001", 7, true).unwrap();
        assert!(hello.assessment.unwrap().bounded().1.is_empty());
        assert!(hello.labels.get(CHOSEN.0).is_some());
    }
}
