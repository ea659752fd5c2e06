//! The checks that run before `setup` or `join` changes anything: addresses, ports, clocks, DNS and Docker.

use std::{
    io,
    net::IpAddr,
    path::Path,
    time::{Duration, SystemTime},
};

use tokio::{net::UnixStream, time::timeout};

use super::step;
use crate::{
    CliError, access::login::ask_for_ca, client::Client, dns, model::Timestamp, security::Fingerprint,
};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Health reports a manager whose clock differs by 5 s. The `Date` header adds up to a second.
pub(super) const MANAGER_SKEW: Duration = Duration::from_secs(6);

/// A runner's clock matters only for certificates and log times.
pub(super) const WORKER_SKEW: Duration = Duration::from_secs(60);

/// Checks that this machine can listen on a port.
pub(super) async fn port_is_free(host: &str, port: u16, purpose: &str, remedy: &str) -> Result<(), CliError> {
    let Err(error) = dns::bind(host, port).await else {
        return Ok(());
    };
    let next = match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("stop the program that uses it (`ss -ltnp sport = :{port}`), or {remedy}")
        }
        _ => remedy.to_owned(),
    };
    Err(CliError::local(
        format!("cannot listen on port {port}, which is needed for {purpose}: {error}"),
        next,
    ))
}

/// Connects to each manager's session port. Returns the CA certificate, and this machine's address towards the first that responds.
pub(super) async fn reach(sessions: &[String], ca: Fingerprint) -> Result<(String, IpAddr), CliError> {
    let attempt = async |address: &String| {
        let stream = dns::connect(address).await.map_err(|error| error.to_string())?;
        let own = stream.local_addr().map_err(|error| error.to_string())?.ip();
        Ok::<_, String>((ask_for_ca(address, ca).await?, own))
    };
    let (mut reached, mut failures) = (None, Vec::new());
    for address in sessions {
        match timeout(TIMEOUT, attempt(address)).await {
            Ok(Ok(found)) => reached = reached.or(Some(found)),
            Ok(Err(why)) => failures.push(format!("{address}: {why}")),
            Err(_) => failures.push(format!("{address}: no response within {TIMEOUT:?}")),
        }
    }
    let failures = failures.join("; ");
    let Some(reached) = reached else {
        return Err(CliError::local(
            format!("cannot reach any manager of the token's cluster ({failures})"),
            "check that the managers run, that firewalls let this machine connect to those ports, and that its clock is right; \
             if the managers' addresses have changed, get a new token with `quorate invite`; if they have another address from \
             here, add `--endpoint HOST:7400`",
        ));
    };
    if !failures.is_empty() {
        step(&format!("warning: some managers cannot be reached ({failures})"));
    }
    Ok(reached)
}

/// Whether a manager at one of these addresses has the CA `ca`, or a successor of it.
pub(super) async fn has_ca(sessions: &[String], ca: Fingerprint) -> bool {
    for address in sessions {
        if matches!(timeout(TIMEOUT, ask_for_ca(address, ca)).await, Ok(Ok(_))) {
            return true;
        }
    }
    false
}

/// Compares this machine's clock with that of the first manager that responds, and checks that the cluster has a quorum.
pub(super) async fn clock_and_quorum(client: &Client, limit: Duration) -> Result<(), CliError> {
    let mut unready = None;
    for manager in client.of_each() {
        let before = Timestamp::from(SystemTime::now());
        let Ok(readiness) = manager.readiness(TIMEOUT).await else {
            continue;
        };
        if let Some(date) = readiness.date {
            let (ahead, behind) = (before.since(date), date.since(SystemTime::now().into()));
            if ahead.max(behind) > limit {
                let side = if ahead > behind { "ahead of" } else { "behind" };
                let seconds = ahead.max(behind).as_secs();
                return Err(CliError::local(
                    format!("this machine's clock is {seconds} s {side} the cluster's"),
                    "synchronise the clocks, for example with `timedatectl set-ntp true`",
                ));
            }
        }
        match readiness.problem {
            None => return Ok(()),
            problem => unready = problem,
        }
    }
    match unready {
        Some(problem) => Err(CliError::local(
            format!("the cluster cannot admit a machine at the moment: {problem}"),
            "see `quorate cluster health`, and try again once it has a quorum",
        )),
        None => {
            step("warning: the managers' API cannot be reached from here, so the clocks were not compared");
            Ok(())
        }
    }
}

pub(super) async fn docker_runs(socket: &Path) -> Result<(), CliError> {
    UnixStream::connect(socket).await.map(drop).map_err(|error| {
        CliError::local(
            format!(
                "cannot connect to the Docker Engine at {}: {error}",
                socket.display()
            ),
            "start Docker, or pass --no-docker to run agents only as plain processes",
        )
    })
}

/// Warns about DNS records that are missing. Certificates are retried, so the records can be added later.
pub(super) async fn domain_resolves(domain: &str) {
    for (name, record) in [
        (domain.to_owned(), domain.to_owned()),
        (format!("any-agent.{domain}"), format!("*.{domain}")),
    ] {
        if !matches!(timeout(TIMEOUT, dns::resolve(&name, 0)).await, Ok(Ok(_))) {
            step(&format!(
                "warning: `{record}` does not resolve: add a DNS record that points to the managers, or certificates cannot be issued"
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    /// Runs the check against a server that responds with this status, and whose clock is ahead by so many seconds.
    async fn check(status: u16, ahead: i64) -> Result<(), String> {
        crate::security::install_crypto();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let client = Client::builder().endpoint(endpoint).build().unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            let time = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(ahead);
            let printer = jiff::fmt::rfc2822::DateTimePrinter::new();
            let date = printer.timestamp_to_rfc9110_string(&time).unwrap();
            let response =
                format!("HTTP/1.1 {status} X\r\ndate: {date}\r\ncontent-length: 9\r\n\r\nno leader");
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        let (result, ()) = tokio::join!(clock_and_quorum(&client, WORKER_SKEW), serve);
        result.map_err(|error| format!("{error:?}"))
    }

    #[tokio::test]
    async fn a_wrong_clock_and_a_missing_quorum_are_named() {
        check(200, 0).await.unwrap();
        assert!(check(200, 600).await.unwrap_err().contains("s behind"));
        assert!(check(200, -600).await.unwrap_err().contains("s ahead of"));
        assert!(check(503, 0).await.unwrap_err().contains("no leader"));
    }
}
