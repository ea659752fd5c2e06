//! Converts the errors of streams and blobs to HTTP error responses.

use crate::{
    blobs::BlobError,
    http::{Code, Problem},
    model::error_chain,
    session::{MeasureError, OpenError},
};

impl From<OpenError> for Problem {
    fn from(error: OpenError) -> Self {
        let code = match &error {
            OpenError::NoSession => Code::NoSession,
            _ => Code::StreamFailed,
        };
        Self::new(code, error_chain(&error))
    }
}

impl From<BlobError> for Problem {
    fn from(error: BlobError) -> Self {
        let code = match &error {
            BlobError::Mismatch => Code::InvalidRequest,
            BlobError::NoRoom | BlobError::Io(_) => Code::NoRoom,
            BlobError::NoQuorum(_) => Code::NoQuorum,
            BlobError::Missing(_) => Code::BlobMissing,
        };
        Self::new(code, error_chain(&error))
    }
}

impl From<MeasureError> for Problem {
    fn from(error: MeasureError) -> Self {
        match error {
            MeasureError::Open(error) => error.into(),
            error => Self::new(Code::StreamFailed, error_chain(&error)),
        }
    }
}
