//! What a message must keep to, beyond what its types say.

use serde::de::IgnoredAny;

use super::{
    Address, HubError, HubErrorKind, MAX_INLINE_BYTES, MAX_PAYLOAD_BYTES, MAX_TTL_SECONDS, MessageKind,
    MessagePriority, OutgoingMessage, PayloadForm,
};
use crate::primitives::text::is_plain;

const MAX_ID_BYTES: usize = 128;
const MAX_HEADERS: usize = 32;
const MAX_HEADER_BYTES: usize = 8 << 10;

impl OutgoingMessage {
    /// Checks all that a sender can get wrong. A manager does so again: a runner may lie.
    ///
    /// # Errors
    /// `TooLarge` or `Invalid`. Sending the same message again does not help.
    pub fn check(&self) -> Result<(), HubError> {
        let (bound, of) = match self.transient {
            true => (MAX_INLINE_BYTES, "a transient message"),
            false => (MAX_PAYLOAD_BYTES, "a message"),
        };
        if self.payload.len() > bound {
            let bytes = self.payload.len();
            return Err(HubErrorKind::TooLarge.because(format!(
                "the payload has {bytes} bytes, but {of} is limited to {bound}, so it will never be accepted; store the data \
                 elsewhere and send a reference to it"
            )));
        }
        self.check_rules()
            .map_err(|why| HubErrorKind::Invalid.because(why))
    }

    fn check_rules(&self) -> Result<(), &'static str> {
        let rule = |holds: bool, words| holds.then_some(()).ok_or(words);
        let is_word = |text: &str| {
            (1..=MAX_ID_BYTES).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
        };
        rule(
            is_word(&self.id),
            "`id` must be 1 to 128 visible ASCII characters",
        )?;
        rule(
            self.key.as_deref().is_none_or(is_word),
            "`key` must be 1 to 128 visible ASCII characters",
        )?;
        let lives = self
            .ttl_seconds
            .is_none_or(|ttl| (1..=MAX_TTL_SECONDS).contains(&ttl));
        rule(lives, "`ttl_seconds` must be 1 to 2592000 (30 days)")?;
        rule(
            self.delay_seconds <= MAX_TTL_SECONDS,
            "`delay_seconds` must be at most 2592000 (30 days)",
        )?;
        let header_bytes: usize = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        let few = self.headers.len() <= MAX_HEADERS && header_bytes <= MAX_HEADER_BYTES;
        rule(few, "a message can have at most 32 `headers`, of 8 KiB in total")?;
        let plain = self
            .headers
            .iter()
            .all(|(name, value)| is_word(name) && is_plain(value));
        rule(
            plain,
            "in `headers`, a name must be 1 to 128 visible ASCII characters, and a value must not contain control characters",
        )?;
        rule(
            self.traceparent.as_deref().is_none_or(is_traceparent),
            "`traceparent` must be in the W3C Trace Context format, such as \
             00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
        )?;
        let waits = self.receipts || self.delay_seconds > 0;
        rule(
            !(self.transient && waits),
            "a transient message cannot have `receipts` or `delay_seconds`",
        )?;
        let reorders = self.key.is_some() || self.priority != MessagePriority::Normal;
        rule(
            self.to.key().is_none() || !(self.transient || reorders),
            "a key handles its messages durably and in order: omit `transient`, `priority` and `key` in a message to AGENT@KEY",
        )?;
        let kind_fits = match self.to {
            Address::Reply(_) => self.kind == MessageKind::Reply && !waits,
            _ => matches!(self.kind, MessageKind::Message | MessageKind::Request),
        };
        rule(
            kind_fits,
            "a reply cannot be a request, and cannot have `receipts` or `delay_seconds`",
        )?;
        rule(
            self.form != PayloadForm::Json || is_readable_everywhere(&self.payload),
            "`json` is limited to 100 levels of nesting and 400 consecutive digits in a number: send the payload as `text`",
        )?;
        rule(
            self.blob.is_none() && self.is_of_its_form(),
            "the payload does not match its declared format",
        )
    }

    fn is_of_its_form(&self) -> bool {
        let is_json =
            |text: &str| !text.contains(['\n', '\r']) && serde_json::from_str::<IgnoredAny>(text).is_ok();
        match self.form {
            PayloadForm::Bytes => true,
            PayloadForm::Text => str::from_utf8(&self.payload).is_ok(),
            PayloadForm::Json => str::from_utf8(&self.payload).is_ok_and(is_json),
        }
    }
}

/// Whether common parsers take this JSON. One message that a receiver's parser refuses would spoil each answer that it is in.
pub(super) fn is_readable_everywhere(json: &[u8]) -> bool {
    let (mut depth, mut digits, mut in_text, mut escaped) = (0, 0, false, false);
    json.iter().all(|byte| {
        digits = if !in_text && byte.is_ascii_digit() {
            digits + 1
        } else {
            0
        };
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_text = !in_text,
            b'[' | b'{' if !in_text => depth += 1,
            b']' | b'}' if !in_text => depth -= 1,
            _ => {}
        }
        depth <= 100 && digits <= 400
    })
}

/// Whether a text is the header `traceparent` of W3C Trace Context, section 3.2, in the form of version 00.
pub fn is_traceparent(text: &str) -> bool {
    let is_hex = |part: &str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    text.split('-').map(str::len).eq([2, 32, 16, 2]) && text.split('-').all(is_hex)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_sender_gets_wrong_is_named() {
        type Change = fn(&mut OutgoingMessage);
        let changes: [(Change, &str); 12] = [
            (|post| post.id = "a b".into(), "`id`"),
            (|post| post.key = Some("".into()), "`key`"),
            (|post| post.ttl_seconds = Some(0), "`ttl_seconds`"),
            (|post| post.delay_seconds = u32::MAX, "`delay_seconds`"),
            (
                |post| drop(post.headers.insert("a".into(), "\x1b[2J".into())),
                "control characters",
            ),
            (
                |post| drop(post.headers.insert("a".into(), "b".repeat(9000))),
                "8 KiB",
            ),
            (
                |post| post.traceparent = Some("00-1-2-01".into()),
                "`traceparent`",
            ),
            (|post| post.kind = MessageKind::Event, "a reply"),
            (
                |post| post.form = PayloadForm::Json,
                "does not match its declared format",
            ),
            (|post| (post.transient, post.receipts) = (true, true), "transient"),
            (
                |post| post.payload = vec![0; MAX_PAYLOAD_BYTES + 1].into(),
                "never",
            ),
            (
                |post| (post.transient, post.payload) = (true, vec![0; MAX_INLINE_BYTES + 1].into()),
                "never",
            ),
        ];
        for (change, words) in changes {
            let mut post = OutgoingMessage::new("1", Address::All, "{");
            post.check().unwrap();
            change(&mut post);
            let error = post.check().unwrap_err();
            assert!(error.detail.contains(words), "{words}: {error}");
        }
    }

    #[test]
    fn json_that_would_break_a_receivers_parser_is_refused() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        let quoted = format!(r#""\"{}{}""#, nested(101), "1".repeat(401));
        for (json, is_taken) in [
            (nested(100), true),
            (nested(101), false),
            ("1".repeat(401), false),
            (quoted, true),
        ] {
            let post = OutgoingMessage {
                form: PayloadForm::Json,
                ..OutgoingMessage::new("1", Address::All, json)
            };
            assert_eq!(post.check().is_ok(), is_taken, "{post:?}");
        }
    }
}
