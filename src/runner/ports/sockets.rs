//! Finds the TCP sockets of this network namespace, and their owners.
//!
//! It asks [`sock_diag(7)`](https://man7.org/linux/man-pages/man7/sock_diag.7.html), which walks only the listeners or looks one
//! socket up in a hash table. Sandboxes such as gVisor lack that, so it then reads the much slower `/proc/net/tcp`.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::AsRawFd,
};

use nix::{
    libc,
    sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket},
};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u8 = 10;

/// The size of `nlmsghdr`, and of that and `inet_diag_req_v2` together.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: u32 = 72;

/// The kernel fills a datagram of a dump up to the reader's buffer, or to this size if that is larger.
const REPLY_BYTES: usize = 8 << 10;

/// One TCP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Socket {
    pub address: SocketAddr,
    pub user: u32,
    /// Zero if no process has the socket: before `accept`, and after `close`. `user` may then be reported as root.
    pub inode: u32,
    pub is_listener: bool,
}

/// The listeners on one port, or with 0 on all.
pub(crate) fn listeners(port: u16) -> Vec<Socket> {
    let dump = |any: IpAddr| ask(SocketAddr::new(any, port), SocketAddr::new(any, 0), true);
    match dump(Ipv4Addr::UNSPECIFIED.into()) {
        Ok(found) => [found, dump(Ipv6Addr::UNSPECIFIED.into()).unwrap_or_default()].concat(),
        Err(_) => from_proc(|socket, _| socket.is_listener && [0, socket.address.port()].contains(&port)),
    }
}

/// The end at `local` of a connection to `remote`. If the port of `remote` is 0, it is the listener that takes its connections.
pub(crate) fn find(local: SocketAddr, remote: SocketAddr) -> Option<Socket> {
    let found = ask(local, remote, false).unwrap_or_else(|_| {
        from_proc(|socket, peer_port| {
            let ip = socket.address.ip();
            (socket.address.port(), peer_port) == (local.port(), remote.port())
                && (ip.is_unspecified() || ip == local.ip())
        })
    });
    // The kernel falls back to a listener if there is no such connection.
    found
        .into_iter()
        .find(|socket| socket.is_listener == (remote.port() == 0))
}

fn request(local: SocketAddr, remote: SocketAddr, is_dump: bool) -> Vec<u8> {
    let family = if local.is_ipv4() {
        libc::AF_INET
    } else {
        libc::AF_INET6
    };
    let flags = libc::NLM_F_REQUEST | if is_dump { libc::NLM_F_DUMP } else { 0 };
    let states = if is_dump { 1 << TCP_LISTEN } else { u32::MAX };
    let mut request: Vec<u8> = REQUEST_BYTES.to_ne_bytes().into();
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend((flags as u16).to_ne_bytes());
    request.extend([0_u8; 8]); // sequence number and sender
    request.extend([family as u8, libc::IPPROTO_TCP as u8, 0, 0]);
    request.extend(states.to_ne_bytes());
    request.extend(local.port().to_be_bytes());
    request.extend(remote.port().to_be_bytes());
    for address in [local.ip(), remote.ip()] {
        match address {
            IpAddr::V4(address) => request.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => request.extend(address.octets()),
        }
    }
    request.extend(1_u32.to_ne_bytes()); // the loopback interface
    request.extend([u8::MAX; 8]); // no cookie
    request
}

fn ask(local: SocketAddr, remote: SocketAddr, is_dump: bool) -> io::Result<Vec<Socket>> {
    // The kernel replies within `send` and `recv`, so nothing has to wait.
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let netlink = socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        flags,
        SockProtocol::NetlinkSockDiag,
    )?;
    send(
        netlink.as_raw_fd(),
        &request(local, remote, is_dump),
        MsgFlags::empty(),
    )?;
    let mut found = Vec::new();
    let mut reply = [0; REPLY_BYTES];
    loop {
        let length = recv(netlink.as_raw_fd(), &mut reply, MsgFlags::empty())?;
        let mut rest = &reply[..length];
        while let Some((header, _)) = rest.split_first_chunk::<HEADER_BYTES>() {
            let size = number(header, 0).unwrap_or(0) as usize;
            let body = rest.get(HEADER_BYTES..size).ok_or(io::ErrorKind::InvalidData)?;
            if header[4..6] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
                // The end of a dump, or an error. A kernel without the module for TCP also says that nothing was found.
                let is_done = number(body, 0) == Some(0);
                return is_done.then_some(found).ok_or(io::ErrorKind::NotFound.into());
            }
            found.extend(parse(body));
            if !is_dump {
                return Ok(found);
            }
            rest = rest.get(size.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Parses an `inet_diag_msg`.
fn parse(message: &[u8]) -> Option<Socket> {
    let address = message.get(8..)?;
    let ip = if i32::from(message[0]) == libc::AF_INET {
        IpAddr::from(*address.first_chunk::<4>()?)
    } else {
        IpAddr::from(*address.first_chunk::<16>()?)
    };
    Some(Socket {
        address: SocketAddr::new(ip.to_canonical(), u16::from_be_bytes([message[4], message[5]])),
        user: number(message, 64)?,
        inode: number(message, 68)?,
        is_listener: message[1] == TCP_LISTEN,
    })
}

/// The sockets for which `is_wanted`, which also gets the port of the other end.
fn from_proc(is_wanted: impl Fn(&Socket, u16) -> bool) -> Vec<Socket> {
    let address = |text: &str| {
        let (ip, port) = text.split_once(':')?;
        // The kernel prints each four bytes of an address as a number.
        let words = ip
            .as_bytes()
            .chunks(8)
            .map(|word| u32::from_str_radix(str::from_utf8(word).ok()?, 16).ok());
        let bytes: Vec<u8> = words
            .collect::<Option<Vec<_>>>()?
            .into_iter()
            .flat_map(u32::to_ne_bytes)
            .collect();
        let ip = match <[u8; 16]>::try_from(bytes.as_slice()) {
            Ok(long) => IpAddr::from(long).to_canonical(),
            Err(_) => IpAddr::from(*bytes.first_chunk::<4>()?),
        };
        Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
    };
    let parse = |line: &str| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let socket = Socket {
            address: address(fields.get(1)?)?,
            user: fields.get(7)?.parse().ok()?,
            inode: fields.get(9)?.parse().ok()?,
            is_listener: u8::from_str_radix(fields.get(3)?, 16).ok()? == TCP_LISTEN,
        };
        is_wanted(&socket, address(fields.get(2)?)?.port()).then_some(socket)
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    tables.concat().lines().filter_map(parse).collect()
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
    fn both_sources_find_a_listener_and_the_ends_of_its_connection() {
        let me = Uid::effective();
        let user = if me.is_root() { 4321 } else { me.as_raw() };
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        fchown(&listener, Some(user), None).unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap();

        let found = find(server, SocketAddr::new(client.ip(), 0)).unwrap();
        assert_eq!((found.address, found.user), (server, user));
        assert!(listeners(server.port()).contains(&found) && listeners(0).contains(&found));
        assert_eq!(
            from_proc(|one, _| one.is_listener && one.address == server),
            [found]
        );
        assert_eq!(find(client, server).unwrap().user, me.as_raw());
        assert_eq!(find(server, SocketAddr::new(client.ip(), 1)), None);

        let (accepted, _) = listener.accept().unwrap();
        fchown(&accepted, Some(user), None).unwrap();
        drop(listener);
        assert_eq!(find(server, client).unwrap().user, user);
    }
}
