//! Pairs each hub request with the type of its response.
//!
//! The log and the session frames encode all responses as one enum, [`HubResponse`]. Callers use a [`HubRequest`] and get its own
//! response type, so the variant is checked here and nowhere else.

use std::time::Duration;

use super::{
    CommitResult, Disposition, Fetch, FetchResult, HubCall, HubError, HubErrorKind, HubResponse, SendResult,
    TopicPattern,
};

/// A request that is encoded as a variant of `E`: `HubOp` in the log, or `HubCall` in a session.
pub trait HubRequest<E> {
    /// The result of a successful request.
    type Response: FromHubResponse;

    fn encode(self) -> E;
}

/// A response type that can be taken out of its encoding.
pub trait FromHubResponse: Sized {
    /// Fails with `Unknown` for a response to another kind of request, because the request may have taken effect.
    fn decode(response: HubResponse) -> Result<Self, HubError>;
}

/// The response to an ack, a nack or an extension.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SettleResult {
    /// The message numbers that the caller does not hold.
    pub unknown: Vec<u64>,
}

/// Acks, nacks or extends messages by their numbers.
pub struct Settle(pub Vec<u64>, pub Disposition);

impl From<SettleResult> for HubResponse {
    fn from(SettleResult { unknown }: SettleResult) -> Self {
        Self::Fetched(FetchResult {
            unknown,
            ..FetchResult::default()
        })
    }
}

fn unexpected() -> HubError {
    HubErrorKind::Unknown.because("the hub returned an unexpected response")
}

impl FromHubResponse for SendResult {
    fn decode(response: HubResponse) -> Result<Self, HubError> {
        match response {
            HubResponse::Sent(sent) => Ok(sent),
            _ => Err(unexpected()),
        }
    }
}

impl FromHubResponse for FetchResult {
    fn decode(response: HubResponse) -> Result<Self, HubError> {
        match response {
            HubResponse::Fetched(fetched) => Ok(fetched),
            _ => Err(unexpected()),
        }
    }
}

impl FromHubResponse for CommitResult {
    fn decode(response: HubResponse) -> Result<Self, HubError> {
        match response {
            HubResponse::Committed(result) => Ok(result),
            _ => Err(unexpected()),
        }
    }
}

impl FromHubResponse for SettleResult {
    fn decode(response: HubResponse) -> Result<Self, HubError> {
        FetchResult::decode(response).map(|FetchResult { unknown, .. }| Self { unknown })
    }
}

impl FromHubResponse for Vec<TopicPattern> {
    fn decode(response: HubResponse) -> Result<Self, HubError> {
        match response {
            HubResponse::Subscribed(topics) => Ok(topics),
            _ => Err(unexpected()),
        }
    }
}

/// A request without a result is answered with an empty response of any kind.
impl FromHubResponse for () {
    fn decode(_: HubResponse) -> Result<Self, HubError> {
        Ok(())
    }
}

/// Takes messages, and waits up to the given time for the first one.
pub struct Receive(pub Fetch, pub Duration);

impl HubRequest<HubCall> for Receive {
    type Response = FetchResult;

    fn encode(self) -> HubCall {
        HubCall::Receive(self.0, self.1)
    }
}

impl HubRequest<HubCall> for Settle {
    type Response = SettleResult;

    fn encode(self) -> HubCall {
        HubCall::Settle(self.0, self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_of_another_kind_is_an_unknown_outcome() {
        let replied = || HubResponse::Replied(None);
        let errors = [
            SendResult::decode(replied()).unwrap_err(),
            FetchResult::decode(replied()).unwrap_err(),
            SettleResult::decode(replied()).unwrap_err(),
            Vec::<TopicPattern>::decode(replied()).unwrap_err(),
        ];
        assert_eq!(errors.map(|error| error.kind), [HubErrorKind::Unknown; 4]);
    }

    #[test]
    fn a_settle_result_keeps_its_released_encoding() {
        let settled = || SettleResult { unknown: vec![7] };
        let encoded = HubResponse::Fetched(FetchResult {
            deliveries: Vec::new(),
            cursor: None,
            unknown: vec![7],
        });
        assert_eq!(HubResponse::from(settled()), encoded);
        assert_eq!(SettleResult::decode(encoded), Ok(settled()));
    }
}
