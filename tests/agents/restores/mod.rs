//! Agents and messages after a restore or a recovery.
