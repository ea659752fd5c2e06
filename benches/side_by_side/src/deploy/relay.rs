//! A TCP relay on loopback that counts the bytes sent to a manager. The count includes TLS and all other overhead.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// Dropping it closes its connections.
pub struct Relay {
    pub address: SocketAddr,
    sent: Arc<AtomicU64>,
    _task: JoinSet<()>,
}

impl Relay {
    pub async fn start(to: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, sent) = (listener.local_addr()?, Arc::new(AtomicU64::new(0)));
        let (mut task, counter) = (JoinSet::new(), sent.clone());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((from, _)) = listener.accept().await {
                connections.spawn(forward(from, to, counter.clone()));
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self {
            address,
            sent,
            _task: task,
        })
    }

    /// The bytes sent since the last call.
    pub fn take_sent(&self) -> u64 {
        self.sent.swap(0, Ordering::Relaxed)
    }
}

async fn forward(mut client: TcpStream, to: SocketAddr, sent: Arc<AtomicU64>) -> io::Result<()> {
    let mut server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut requests, mut to_client), (mut responses, mut to_server)) = (client.split(), server.split());
    let up = async {
        let mut buffer = vec![0; 64 << 10];
        while let size @ 1.. = requests.read(&mut buffer).await? {
            sent.fetch_add(size as u64, Ordering::Relaxed);
            to_server.write_all(&buffer[..size]).await?;
        }
        to_server.shutdown().await
    };
    let down = async {
        tokio::io::copy(&mut responses, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::try_join!(up, down).map(drop)
}
