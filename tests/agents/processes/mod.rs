//! Signals, exits and output of an agent's processes.
