//! A pseudo-terminal for a command that an operator runs.

use std::{fs::File, io, os::fd::OwnedFd};

use rustix::{
    pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt},
    termios::{Winsize, tcsetwinsize},
};
use tokio::net::unix::pipe::{Receiver, Sender};

use crate::model::TerminalSize;

/// The runner's end.
pub(crate) struct Terminal(File);

impl Terminal {
    /// Makes one, and gives the command's end beside it.
    pub(crate) fn open(size: TerminalSize) -> io::Result<(Self, OwnedFd)> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let near = openpt(flags)?;
        unlockpt(&near)?;
        let far = ioctl_tiocgptpeer(&near, flags)?;
        rustix::io::ioctl_fionbio(&near, true)?;
        let terminal = Self(near.into());
        terminal.resize(size)?;
        Ok((terminal, far))
    }

    pub(super) fn resize(&self, TerminalSize { rows, columns }: TerminalSize) -> io::Result<()> {
        Ok(tcsetwinsize(
            &self.0,
            Winsize {
                ws_row: rows,
                ws_col: columns,
                ws_xpixel: 0,
                ws_ypixel: 0,
            },
        )?)
    }

    /// Its keyboard and its screen. Each is waited for as a pipe is.
    pub(super) fn halves(&self) -> io::Result<(Sender, Receiver)> {
        Ok((
            Sender::from_file_unchecked(self.0.try_clone()?)?,
            Receiver::from_file_unchecked(self.0.try_clone()?)?,
        ))
    }
}
