//! Changes the sets of the table by sending it datagrams.
//!
//! The runner of an adopted container may not use netlink, because its container has no `CAP_NET_ADMIN`. So the table's own rules
//! change the sets, on machines too. A command is an empty UDP datagram: its address names the command, and its port and the user
//! of its socket are the arguments. The socket must have root's group. The rule drops the datagram last, so `EPERM` from `sendto`
//! confirms that the command is in effect.

use std::{
    io,
    net::{Ipv4Addr, UdpSocket},
};

use nix::{
    errno::Errno,
    sys::prctl::{get_dumpable, set_dumpable},
    unistd::{Gid, Uid, setfsgid, setfsuid},
};

/// The first three bytes of the commands' addresses.
pub(super) const COMMAND_NETWORK: [u8; 3] = [127, 113, 114];

/// The port of a command that needs none: that of the discard service.
pub(super) const NO_PORT: u16 = 9;

/// A running table may be from an earlier release, so the numbers never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    /// Does nothing, and so shows that the table is there.
    Check = 1,
    /// Closes all ports of a user that one replica has for itself.
    Close = 2,
    /// Opens them all.
    Open = 3,
    /// Opens one of them.
    Publish = 4,
    /// Closes one port of a shared user.
    Declare = 5,
    /// Undoes `Publish` and `Declare`.
    Forget = 6,
    /// Exempts a user from `Hold`.
    Admit = 7,
    /// Refuses connections to a port, whoever listens on it.
    Hold = 8,
    /// Undoes `Hold`.
    Release = 9,
    /// Refuses connections to a link's port on the loopback addresses.
    Reserve = 10,
    /// Exempts a user from `Reserve`.
    Join = 11,
    /// Does nothing, and so shows that the table can redirect connections.
    CheckRedirects = 12,
    /// Redirects the connections to a port. The datagram's source port is their new destination.
    Redirect = 13,
    /// Undoes `Redirect`.
    EndRedirect = 14,
    /// Exempts a user from `Redirect`.
    Own = 15,
}

impl Command {
    pub(super) const FOR_FILTERS: [Self; 11] = [
        Self::Check,
        Self::Close,
        Self::Open,
        Self::Publish,
        Self::Declare,
        Self::Forget,
        Self::Admit,
        Self::Hold,
        Self::Release,
        Self::Reserve,
        Self::Join,
    ];
    pub(super) const FOR_REDIRECTS: [Self; 4] =
        [Self::CheckRedirects, Self::Redirect, Self::EndRedirect, Self::Own];

    pub(super) fn address(self) -> Ipv4Addr {
        command_address(self as u8)
    }
}

fn command_address(number: u8) -> Ipv4Addr {
    let [a, b, c] = COMMAND_NETWORK;
    Ipv4Addr::new(a, b, c, number)
}

/// Sends the commands about one user.
#[derive(Debug)]
pub(super) struct Sender(UdpSocket);

impl Sender {
    /// The caller must be root.
    pub(super) fn of(user: u32) -> io::Result<Self> {
        Self::on_port(user, 0)
    }

    /// The same, for commands that have this source port.
    pub(super) fn on_port(user: u32, port: u16) -> io::Result<Self> {
        // These ids belong to this thread alone. Changing them resets the flag that keeps the process from dumping core.
        let is_dumpable = get_dumpable()?;
        let group = setfsgid(Gid::from_raw(0));
        let own = setfsuid(Uid::from_raw(user));
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, port));
        setfsuid(own);
        setfsgid(group);
        set_dumpable(is_dumpable)?;
        let socket = socket?;
        socket.set_nonblocking(true)?;
        Ok(Self(socket))
    }

    fn is_dropped(&self, address: Ipv4Addr, port: u16) -> bool {
        let sent = self.0.send_to(&[], (address, port));
        sent.is_err_and(|error| error.raw_os_error() == Some(Errno::EPERM as i32))
    }

    /// Returns whether the command is in effect.
    pub(super) fn send(&self, command: Command, port: u16) -> bool {
        self.is_dropped(command.address(), port)
    }

    /// Whether the table responds. Another firewall that drops these datagrams would drop an unknown command too.
    pub(super) fn reaches_table(&self) -> bool {
        self.send(Command::Check, NO_PORT) && !self.is_dropped(command_address(254), NO_PORT)
    }
}
