//! The labels of an agent's logs and spans, and the `OTEL_*` variables that pass them to its own OpenTelemetry SDK.

use serde::{Deserialize, Serialize};

use crate::{
    model::{ContainerId, Generation, Name, PlacementId, RunnerTelemetry},
    process::handle::Launch,
};

/// The origin of a log. It is saved with the cursor, so a new field needs a default.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct LogLabels {
    pub agent: Name,
    pub replica: u32,
    pub generation: Generation,
    pub placement: PlacementId,
    pub container: ContainerId,
}

impl LogLabels {
    /// The resource attributes, except `service.name`.
    pub(super) fn attributes(&self, settings: &RunnerTelemetry) -> Vec<(String, String)> {
        let own = [
            ("service.instance.id", format!("{}/{}", self.agent, self.replica)),
            ("quorate.agent", self.agent.to_string()),
            ("quorate.replica", self.replica.to_string()),
            ("quorate.generation", self.generation.to_string()),
            ("quorate.placement", self.placement.to_string()),
            ("quorate.container", self.container.to_string()),
        ];
        let own = own.into_iter().map(|(key, value)| (key.to_owned(), value));
        own.chain(settings.attributes.iter().cloned()).collect()
    }

    /// Adds the standard variables that the agent does not set itself.
    pub(super) fn add_variables(&self, settings: &RunnerTelemetry, launch: &mut Launch) {
        if settings.output.is_none() && settings.agent_endpoint.is_none() {
            return;
        }
        let mut variables = Vec::new();
        let own_attributes = launch.variable("OTEL_RESOURCE_ATTRIBUTES");
        if !own_attributes.is_some_and(|list| list.to_string_lossy().contains("service.name=")) {
            variables.push(("OTEL_SERVICE_NAME", self.agent.to_string()));
        }
        let pairs = self.attributes(settings).into_iter();
        let pairs: Vec<_> = pairs.map(|(key, value)| format!("{key}={value}")).collect();
        variables.push(("OTEL_RESOURCE_ATTRIBUTES", pairs.join(",")));
        if settings.agent_endpoint.is_some() {
            // This is the default of every SDK. The Python package sets up an SDK only if it is stated.
            variables.push(("OTEL_TRACES_EXPORTER", "otlp".into()));
        }
        // Mixing two configurations would send the agent's headers to the wrong collector, or in the wrong protocol.
        let has_own_collector = launch.env.iter().any(|(key, _)| {
            key.starts_with("OTEL_EXPORTER_OTLP_")
                && ["ENDPOINT", "HEADERS", "PROTOCOL"]
                    .iter()
                    .any(|end| key.ends_with(end))
        });
        let endpoint = settings.agent_endpoint.as_ref().filter(|url| !url.is_empty());
        if let Some(endpoint) = endpoint.filter(|_| !has_own_collector) {
            variables.push(("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.clone()));
            variables.push(("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf".into()));
        }
        for (key, value) in variables {
            if launch.variable(key).is_none() {
                launch.env.push((key.into(), value.into()));
            }
        }
    }
}
