//! Reads responses incrementally, one list element or one line at a time. Only one piece is in memory at a time, in addition to
//! the latest chunk from the connection, and the size of a piece limits the size of the value that is decoded from it.

use std::{future::poll_fn, pin::Pin};

use bollard::errors::Error;
use bytes::{Bytes, BytesMut};
use hyper::{
    Response,
    body::{Body as _, Frame, Incoming},
};

use super::error::{CallError, ResponseTooLarge};

/// The longest piece, in bytes. A container in a list takes two or three thousand, and so does an event; with all the
/// labels that are kept of one it is a tenth of this.
const PIECE: usize = 256 << 10;

/// Parts that an answer may come in, and one more for so many bytes. Each costs about a microsecond, however short it is.
const PARTS: (usize, usize) = (1_024, 64);

/// The bytes of an answer, part by part as the engine sends them.
pub(crate) struct Body {
    incoming: Incoming,
    /// Parts that there may be more.
    parts: usize,
}

impl Body {
    pub(crate) fn of(response: Response<Incoming>) -> Self {
        Self {
            incoming: response.into_body(),
            parts: PARTS.0,
        }
    }

    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, CallError>> {
        loop {
            let frame = poll_fn(|cx| Pin::new(&mut self.incoming).poll_frame(cx)).await?;
            match frame.map(Frame::into_data) {
                Ok(Ok(data)) => {
                    self.parts += data.len() / PARTS.1;
                    let Some(left) = self.parts.checked_sub(1) else {
                        return Some(Err(ResponseTooLarge::Parts.into()));
                    };
                    self.parts = left;
                    return Some(Ok(data));
                }
                // What follows the bytes, in words of HTTP.
                Ok(Err(_)) => {}
                Err(error) => return Some(Err(Error::from(error).into())),
            }
        }
    }
}

/// A body that is cut into pieces.
pub(crate) struct Pieces {
    body: Body,
    /// What has come and is in no piece yet.
    begun: BytesMut,
}

impl Pieces {
    pub(crate) fn of(response: Response<Incoming>) -> Self {
        Self {
            body: Body::of(response),
            begun: BytesMut::new(),
        }
    }

    /// All up to the next byte that `ends` a piece, and that byte; `None` when the body ends before.
    pub(super) async fn up_to(
        &mut self,
        mut ends: impl FnMut(u8) -> bool,
    ) -> Result<Option<(BytesMut, u8)>, CallError> {
        let mut looked = 0;
        loop {
            let rest = self.begun[looked..].iter();
            if let Some(end) = rest.copied().enumerate().find(|(_, byte)| ends(*byte)) {
                let mut piece = self.begun.split_to(looked + end.0 + 1);
                piece.truncate(looked + end.0);
                return Ok(Some((piece, end.1)));
            }
            looked = self.begun.len();
            if looked > PIECE {
                return Err(ResponseTooLarge::Bytes(PIECE as u64).into());
            }
            match self.body.next().await {
                Some(part) => self.begun.extend_from_slice(&part?),
                None => return Ok(None),
            }
        }
    }
}

/// Finds where an element of a JSON list ends.
#[derive(Debug, Default)]
pub(crate) struct Element {
    /// How many lists and objects are open in it.
    depth: u64,
    in_text: bool,
    escaped: bool,
}

impl Element {
    /// Whether the element ends before this byte: a comma, or the end of the list.
    pub(super) fn ends(&mut self, byte: u8) -> bool {
        if self.escaped {
            self.escaped = false;
            return false;
        }
        match byte {
            b'\\' if self.in_text => self.escaped = true,
            b'"' => self.in_text = !self.in_text,
            _ if self.in_text => {}
            b'{' | b'[' => self.depth += 1,
            b',' | b']' if self.depth == 0 => return true,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(list: &str) -> Vec<&str> {
        let (mut found, mut from, mut element) = (Vec::new(), 0, Element::default());
        for (at, byte) in list.bytes().enumerate() {
            if element.ends(byte) {
                found.push(&list[from..at]);
                (from, element) = (at + 1, Element::default());
            }
        }
        found
    }

    #[test]
    fn elements_end_where_they_do_in_json() {
        let list = r#"{"a":[1,{"b":"],}"}]}, "x\",]y" ,3,[[],[]]]"#;
        assert_eq!(
            cut(list),
            [r#"{"a":[1,{"b":"],}"}]}"#, r#" "x\",]y" "#, "3", "[[],[]]"]
        );
        assert_eq!(cut("]"), [""]);
        assert_eq!(cut("}}{},]"), ["}}{}", ""]);
    }
}
