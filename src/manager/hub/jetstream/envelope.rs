//! A message as it is in a stream: HMAC-SHA256 of the rest, and then its recipients and the message.

use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::model::hub::{MailboxId, Message};

const TAG_BYTES: usize = 32;

/// Variants are only added: streams keep what older versions have written.
#[derive(Serialize, Deserialize)]
enum Envelope {
    First(Vec<MailboxId>, Message),
}

/// The keys of one stream. What was signed for one stream does not count in another.
pub(super) struct Signer {
    envelopes: Key,
    ids: Key,
}

impl Signer {
    pub(super) fn new(secret: &[u8; 32], stream: &str) -> Self {
        let key = |purpose| {
            let derived = hmac::sign(
                &Key::new(HMAC_SHA256, secret),
                format!("{purpose} of {stream}").as_bytes(),
            );
            Key::new(HMAC_SHA256, derived.as_ref())
        };
        Self {
            envelopes: key("envelopes"),
            ids: key("ids"),
        }
    }

    /// Gives the `Nats-Msg-Id` and the bytes. The id stands for sender and id, and nobody else can know it beforehand: a message
    /// that took it first would make the true one a repeat.
    pub(super) fn sign(
        &self,
        recipients: Vec<MailboxId>,
        message: Message,
    ) -> Result<(String, Bytes), crate::model::EncodeError> {
        let id = hmac::sign(&self.ids, &postcard::to_vec(&(message.sender, &message.post.id))?);
        let mut bytes = vec![0; TAG_BYTES];
        postcard::to_extend(&Envelope::First(recipients, message), &mut bytes)?;
        let (tag, signed) = bytes.split_at_mut(TAG_BYTES);
        tag.copy_from_slice(hmac::sign(&self.envelopes, signed).as_ref());
        Ok((HEXLOWER.encode(&id.as_ref()[..16]), bytes.into()))
    }

    /// The message, if a manager has signed it for this mailbox.
    ///
    /// # Errors
    /// When it is signed and can't be read. A later version has written it, and it must not be passed over.
    pub(super) fn open(
        &self,
        bytes: &[u8],
        mailbox: &MailboxId,
    ) -> Result<Option<Message>, crate::model::DecodeError> {
        let parts = bytes.split_at_checked(TAG_BYTES);
        let Some((_, signed)) =
            parts.filter(|(tag, signed)| hmac::verify(&self.envelopes, signed, tag).is_ok())
        else {
            return Ok(None);
        };
        let Envelope::First(recipients, message) = postcard::from_bytes(signed)?;
        Ok(recipients.contains(mailbox).then_some(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{
        Timestamp,
        hub::{Address, OutgoingMessage},
    };

    #[test]
    fn only_what_was_signed_for_a_stream_and_a_mailbox_is_opened() {
        let (signer, inbox) = (
            Signer::new(&[1; 32], "A"),
            MailboxId::Inbox("ops".parse().unwrap()),
        );
        let message = Message::of_cluster(0, Timestamp(1), OutgoingMessage::new("1", Address::All, "hello"));
        let (_, bytes) = signer.sign(vec![inbox.clone()], message.clone()).unwrap();
        assert_eq!(signer.open(&bytes, &inbox), Ok(Some(message)));
        assert_eq!(signer.open(&bytes, &MailboxId::FIRST), Ok(None));
        assert_eq!(Signer::new(&[1; 32], "B").open(&bytes, &inbox), Ok(None));
        assert_eq!(Signer::new(&[2; 32], "A").open(&bytes, &inbox), Ok(None));
        for at in 0..bytes.len() {
            let mut changed = bytes.to_vec();
            changed[at] ^= 1;
            assert_eq!(signer.open(&changed, &inbox), Ok(None));
            assert_eq!(signer.open(&bytes[..at], &inbox), Ok(None));
        }
    }
}
