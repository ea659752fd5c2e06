//! Marks the operations that accept a token that is limited to namespaces, with `x-namespaces: true`.

use utoipa::openapi::{extensions::ExtensionsBuilder, path::Operation};

/// The operations whose handlers use `App::admit_scoped`. They are listed one by one, so that a new one is not marked by accident.
const SCOPED: &str = "
    agents.delete agents.deploy agents.exec agents.explain agents.get agents.history agents.list agents.logs agents.migrate
    agents.pause agents.port_forward agents.proxy agents.restart agents.resume agents.rollback agents.scale agents.start
    agents.dry_run agents.stop agents.update agents.usage
    bundles.download bundles.get bundles.upload
    ca.get cluster.search cluster.status cluster.summary
    checkpoints.delete checkpoints.get checkpoints.list checkpoints.put
    configs.delete configs.get configs.list configs.put
    containers.get containers.list image_policy.get pools.get pools.list
    dead_letters.get dead_letters.list dead_letters.purge dead_letters.resend
    events.list
    agents.restore files.get files.list
    gateway.create_token gateway.get gateway.get_agent gateway.list_agents
    hub.batch hub.request hub.send hub.stats hub.traffic hub.watch mailboxes.list mailboxes.purge topics.list
    inboxes.ack inboxes.delete inboxes.extend inboxes.nack inboxes.put inboxes.receive
    keys.delete keys.get keys.list keys.put
    migrations.cancel migrations.get migrations.list
    namespaces.get namespaces.list
    secrets.delete secrets.list secrets.put
    sign_in.create_code sign_in.create_token sign_in.identity
    tables.agent_replicas tables.agents tables.mailboxes
    tokens.list tokens.revoke
";

pub(super) fn scoped_operations() -> impl Iterator<Item = &'static str> {
    SCOPED.split_whitespace()
}

pub(super) fn mark(operation: &mut Operation) {
    if scoped_operations().any(|id| operation.operation_id.as_deref() == Some(id)) {
        operation.extensions = Some(ExtensionsBuilder::new().add("x-namespaces", true).build());
    }
}
