//! The `/api/v1/configs` and `/api/v1/secrets` endpoints.

pub(super) mod secrets;
pub(super) mod values;
