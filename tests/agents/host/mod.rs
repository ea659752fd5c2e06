//! The environment that an agent's program sees.
