//! Encoded records, and the request that carries them.

use bytes::Bytes;
use prost::Message;

use super::proto::{
    ExportRequest, ListedRecords, RECORD_KEY, Resource, ResourceRecords, Scope, ScopeRecords,
};
use crate::model::TelemetrySignal;

/// The encoded log records or spans of one source.
#[derive(Debug)]
pub struct Records {
    encoded: Vec<u8>,
    count: u64,
}

impl Records {
    /// The records' instrumentation scope is `quorate.SIGNAL`.
    pub fn new(signal: TelemetrySignal) -> Self {
        let scope = Some(Scope {
            name: format!("quorate.{}", super::name_of(signal)),
            version: env!("CARGO_PKG_VERSION").into(),
        });
        Self {
            encoded: ScopeRecords { scope }.encode_to_vec(),
            count: 0,
        }
    }

    /// Appends a `Span` if the signal is traces, and otherwise a `LogRecord`.
    pub fn push(&mut self, record: &impl Message) {
        self.encoded.push(RECORD_KEY);
        // A vector always has room.
        let _ = record.encode_length_delimited(&mut self.encoded);
        self.count += 1;
    }

    pub(super) fn bytes(&self) -> usize {
        self.encoded.len()
    }
}

/// The body of one request. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Batch {
    pub(super) body: Bytes,
    pub(super) count: u64,
}

impl Batch {
    pub fn new(sources: impl IntoIterator<Item = (Resource, Records)>) -> Self {
        let (mut resources, mut count) = (Vec::new(), 0);
        for (resource, records) in sources {
            count += records.count;
            resources.push(ResourceRecords {
                resource: Some(resource),
                scope_records: records.encoded.into(),
            });
        }
        Self {
            body: ExportRequest { resources }.encode_to_vec().into(),
            count,
        }
    }

    /// Splits the batch between its sources. The records of a single source are split only with `within_source`.
    pub(super) fn halves(&self, within_source: bool) -> Option<[Self; 2]> {
        let mut first = Vec::new();
        for source in ExportRequest::decode(self.body.clone()).ok()?.resources {
            let listed = ListedRecords::decode(source.scope_records).ok()?;
            if !listed.records.is_empty() {
                first.push((source.resource.unwrap_or_default(), listed));
            }
        }
        let second = if first.len() > 1 {
            first.split_off(first.len() / 2)
        } else {
            let (resource, listed) = first.first_mut().filter(|_| within_source && self.count > 1)?;
            let (scope, middle) = (listed.scope.clone(), listed.records.len() / 2);
            let records = listed.records.split_off(middle);
            vec![(resource.clone(), ListedRecords { scope, records })]
        };
        let encode = |(resource, listed): (Resource, ListedRecords)| {
            let (encoded, count) = (listed.encode_to_vec(), listed.records.len() as u64);
            (resource, Records { encoded, count })
        };
        Some([first, second].map(|half| Self::new(half.into_iter().map(encode))))
    }
}
