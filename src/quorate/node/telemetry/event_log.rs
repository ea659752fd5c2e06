//! Writes the cluster's events to the log at the debug level, so that one agent's story can be filtered from it.

use tracing::{Level, debug, enabled};

use crate::{
    consensus::Consensus,
    model::{EventId, Name, Subject},
};

pub(in crate::node) async fn run(consensus: Consensus) {
    if !enabled!(Level::DEBUG) {
        return;
    }
    let mut applied = consensus.watch_applied();
    let mut last = EventId::end_of(*applied.borrow_and_update());
    while applied.changed().await.is_ok() {
        let events = consensus.state().events(Some(last));
        for event in events.inspect_err(|oldest| last = *oldest).unwrap_or_default() {
            let name = event.name.as_ref().map(Name::as_str);
            let (agent, container, name) = match event.subject {
                Subject::Agent(_) => (name, None, None),
                Subject::Container(_) => (None, name, None),
                _ => (None, None, name),
            };
            let (kind, what) = (event.subject.kind(), event.what);
            debug!(agent, container, name, id = %event.id, reason = event.reason, "event: {kind} {what:?}");
            last = event.id;
        }
    }
}
