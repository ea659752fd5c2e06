//! A bound on each reply of Redis, held before anybody makes something of it.
//!
//! The client reads a reply whole, whatever its size, and a value of three bytes takes some dozen times as many. Here the bytes
//! are followed as they arrive, just far enough to know where a reply ends: see <https://redis.io/docs/latest/develop/reference/protocol-spec>.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes of one reply: twice the longest that is asked for.
const MOST_BYTES: u64 = 8 << 20;

/// Values in one reply: some dozen times the longest list that is asked for.
const MOST_VALUES: u64 = 1 << 15;

/// Of a line so much says what it is: its kind, and a number.
const LINE: usize = 24;

/// A reply is larger than any that is asked for.
#[derive(Debug, thiserror::Error)]
#[error("a Redis reply exceeds the limit of {} MiB or {MOST_VALUES} values", MOST_BYTES >> 20)]
struct TooLarge;

/// Where in a reply the bytes are.
#[derive(Debug, Default)]
struct Reply {
    /// What the reply has taken so far.
    bytes: u64,
    values: u64,
    /// Values that are still to come in it, beside the one that has begun.
    left: u64,
    /// What is still to come of a text, with the end of its line.
    text: u64,
    /// How the line begins.
    line: Vec<u8>,
}

impl Reply {
    fn follow(&mut self, mut bytes: &[u8]) -> Result<(), TooLarge> {
        while let Some((first, rest)) = bytes.split_first() {
            if self.text > 0 {
                let part = bytes.len().min(usize::try_from(self.text).unwrap_or(usize::MAX));
                bytes = &bytes[part..];
                self.text -= part as u64;
                self.bytes += part as u64;
                if self.text == 0 {
                    self.value_ended();
                }
                continue;
            }
            bytes = rest;
            self.bytes += 1;
            if *first == b'\n' {
                self.line_ended();
            } else if self.line.len() < LINE {
                self.line.push(*first);
            }
            if self.bytes.saturating_add(self.text) > MOST_BYTES
                || self.values.saturating_add(self.left) > MOST_VALUES
            {
                return Err(TooLarge);
            }
        }
        Ok(())
    }

    fn line_ended(&mut self) {
        let line = std::mem::take(&mut self.line);
        let (kind, number) = line
            .split_first()
            .map_or((0, &[][..]), |(kind, rest)| (*kind, rest));
        let number = std::str::from_utf8(number).unwrap_or_default().trim_end();
        // What stands for nothing has a negative one.
        let number = number.parse::<u64>().ok();
        let many = |each: u64| number.unwrap_or_default().saturating_mul(each);
        match kind {
            b'$' | b'!' | b'=' if number.is_some() => {
                self.text = many(1).saturating_add(2);
                return;
            }
            b'*' | b'~' | b'>' => self.left = self.left.saturating_add(many(1)),
            b'%' => self.left = self.left.saturating_add(many(2)),
            // What they are about follows.
            b'|' => self.left = self.left.saturating_add(many(2)).saturating_add(1),
            _ => {}
        }
        self.value_ended();
    }

    fn value_ended(&mut self) {
        if self.left == 0 {
            *self = Self::default();
        } else {
            self.left -= 1;
            self.values += 1;
        }
    }
}

/// A connection whose replies have a bound.
#[derive(Debug)]
pub(super) struct Bounded<S> {
    stream: S,
    reply: Reply,
}

impl<S> Bounded<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream,
            reply: Reply::default(),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Bounded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        let followed = self.reply.follow(&buf.filled()[before..]);
        Poll::Ready(followed.map_err(io::Error::other))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Bounded<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replies one after the other, cut in pieces of so many bytes; whether all are within the bounds.
    fn fits(replies: &[u8], piece: usize) -> bool {
        let mut reply = Reply::default();
        let fits = replies.chunks(piece).all(|piece| reply.follow(piece).is_ok());
        // After a whole reply nothing is left of it.
        assert!(!fits || reply.bytes == 0, "{reply:?}");
        fits
    }

    #[test]
    fn each_reply_has_the_whole_bound_however_it_arrives() {
        let text = format!(
            "$5\r\n*9\r\n$\r\n*2\r\n$-1\r\n:7\r\n+OK\r\n%1\r\n+a\r\n*0\r\n-ERR {}\r\n",
            "x".repeat(99)
        );
        let large = format!("*2\r\n${}\r\n{}\r\n:1\r\n", 5 << 20, "y".repeat(5 << 20));
        let many = format!("*{}\r\n{}", 20_000, ":1\r\n".repeat(20_000));
        for piece in [1, 2, 7, 4096, 1 << 30] {
            assert!(fits(text.repeat(9).as_bytes(), piece));
        }
        assert!(fits(
            [&large, &many, &large, &many]
                .map(String::as_str)
                .concat()
                .as_bytes(),
            8192
        ));
    }

    #[test]
    fn what_is_over_the_bound_is_refused_as_soon_as_it_is_announced() {
        for reply in [
            "$99999999\r\n",
            "*99999999\r\n",
            "*18446744073709551615\r\n*18446744073709551615\r\n",
            "%20000\r\n",
            "*20000\r\n*20000\r\n",
        ] {
            assert!(!fits(reply.as_bytes(), 3), "{reply}");
        }
        assert!(!fits(&vec![b'+'; 9 << 20], 4096));
        // Lists in lists, each within the bound.
        assert!(!fits("*100\r\n".repeat(1_000).as_bytes(), 4096));
    }
}
