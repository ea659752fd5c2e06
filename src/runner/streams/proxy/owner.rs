//! Finds the user at the other end of a TCP connection on loopback.
//!
//! It asks `sock_diag(7)`, which is a hash lookup. Where the kernel lacks that, it reads the much slower `/proc/net/tcp`.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    os::fd::{AsRawFd, OwnedFd},
};

use nix::{
    libc,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

use crate::blocking;

const SOCK_DIAG_BY_FAMILY: u16 = 20;

/// The size of `nlmsghdr` and `inet_diag_req_v2` together.
const REQUEST_BYTES: u32 = 72;

/// The offset of `idiag_uid` in a reply.
const UID_AT: usize = 80;

/// The owners of the listener at `server`, and of its end of the connection from `client`.
///
/// Both are needed, in this order. Older kernels report a connection as root's until it is accepted, and after that the listener
/// may be closed.
pub(super) async fn of(server: SocketAddr, client: SocketAddr) -> Vec<u32> {
    let owners = from_netlink(server, client);
    if !owners.is_empty() {
        return owners;
    }
    blocking(move || from_proc(server.port(), client.port())).await
}

fn from_netlink(server: SocketAddr, client: SocketAddr) -> Vec<u32> {
    // The kernel replies before `send` returns, so nothing has to wait.
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let Ok(netlink) = socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        flags,
        SockProtocol::NetlinkSockDiag,
    ) else {
        return Vec::new();
    };
    // No connection comes from port 0, so that lookup finds the listener.
    let clients = [SocketAddr::new(client.ip(), 0), client];
    clients
        .into_iter()
        .filter_map(|client| look_up(&netlink, server, client))
        .collect()
}

fn look_up(netlink: &OwnedFd, server: SocketAddr, client: SocketAddr) -> Option<u32> {
    let family = if server.is_ipv4() {
        libc::AF_INET
    } else {
        libc::AF_INET6
    };
    let mut request: Vec<u8> = REQUEST_BYTES.to_ne_bytes().into();
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend((libc::NLM_F_REQUEST as u16).to_ne_bytes());
    request.extend([0_u8; 8]); // sequence number and sender
    request.extend([family as u8, libc::IPPROTO_TCP as u8, 0, 0]);
    request.extend([u8::MAX; 4]); // any state
    request.extend(server.port().to_be_bytes());
    request.extend(client.port().to_be_bytes());
    for address in [server.ip(), client.ip()] {
        match address {
            IpAddr::V4(address) => request.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => request.extend(address.octets()),
        }
    }
    request.extend(1_u32.to_ne_bytes()); // the loopback interface
    request.extend([u8::MAX; 8]); // no cookie
    send(netlink.as_raw_fd(), &request, MsgFlags::empty()).ok()?;
    let mut reply = [0; 512];
    let length = recv(netlink.as_raw_fd(), &mut reply, MsgFlags::empty()).ok()?;
    let user = reply.get(UID_AT..length)?.first_chunk()?;
    (reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes()).then_some(u32::from_ne_bytes(*user))
}

fn from_proc(server: u16, client: u16) -> Vec<u32> {
    let port = |address: &str| u16::from_str_radix(address.rsplit_once(':')?.1, 16).ok();
    let owner = |line: &str| -> Option<u32> {
        let mut fields = line.split_whitespace();
        let (local, remote) = (port(fields.nth(1)?)?, port(fields.next()?)?);
        let user = fields.nth(4)?.parse().ok()?;
        (local == server && [0, client].contains(&remote)).then_some(user)
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    tables.concat().lines().filter_map(owner).collect()
}

#[cfg(test)]
mod tests {
    use std::{
        net::{TcpListener, TcpStream},
        os::unix::fs::fchown,
    };

    use nix::unistd::Uid;

    use super::*;

    #[test]
    fn the_owner_is_found_before_accept_and_after_the_listener_is_closed() {
        let me = Uid::effective();
        let user = if me.is_root() { 4321 } else { me.as_raw() };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        fchown(&listener, Some(user), None).unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap();
        assert!(from_netlink(server, client).contains(&user));
        assert!(from_proc(server.port(), client.port()).contains(&user));
        let (accepted, _) = listener.accept().unwrap();
        fchown(&accepted, Some(user), None).unwrap();
        drop(listener);
        assert!(from_netlink(server, client).contains(&user));
    }
}
