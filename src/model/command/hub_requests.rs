//! Encodes the requests of `model::hub` that also go into the log. The other operations' requests are in `hub::ops`.

use super::HubOp;
use crate::hub::{
    Fetch, FetchResult, NatsReading,
    request::{HubRequest, Settle, SettleResult},
};

impl HubRequest<HubOp> for Fetch {
    type Response = FetchResult;

    fn encode(self) -> HubOp {
        HubOp::Fetch(self)
    }
}

impl HubRequest<HubOp> for NatsReading {
    type Response = FetchResult;

    fn encode(self) -> HubOp {
        HubOp::TakeFromNats(self)
    }
}

impl HubRequest<HubOp> for Settle {
    type Response = SettleResult;

    fn encode(self) -> HubOp {
        HubOp::Settle(self.0, self.1)
    }
}
