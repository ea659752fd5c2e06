//! Outcomes of deployments, rollbacks and waits.
