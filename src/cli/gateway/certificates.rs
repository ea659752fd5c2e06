//! The gateway's certificates on the command line: their table, `gateway renew`, and the wait for them in `deploy`.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{
    CliError, Context,
    client::{
        Client,
        types::{ExposedAgent, GatewayCertificate},
    },
    model::{CertificateState, HostName},
    output::{Row, end, or_dash, word},
};

const POLL: Duration = Duration::from_millis(250);

/// The longest that `deploy` waits for certificates.
const DEPLOY_WAIT: Duration = Duration::from_secs(30);

/// The longest that `gateway renew` waits. The leader gives up an order after five minutes.
const RENEW_WAIT: Duration = Duration::from_secs(330);

impl Row for GatewayCertificate {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["HOST", "AGENT", "STATE", "EXPIRES", "NEXT-ORDER", "PROBLEM"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let next_order = match end(self.next_order_at) {
            time if time.starts_with("in ") && !self.ordering => time,
            _ => "now".to_owned(),
        };
        vec![
            self.host.to_string(),
            or_dash(self.agent.as_ref()),
            word(&self.state),
            or_dash(self.expires_at.map(|at| end(Some(at)))),
            next_order,
            or_dash(self.problem.as_ref()),
        ]
    }
}

/// Orders a certificate, and waits for the result.
pub(super) async fn renew(Context { client, output }: &Context, host: &HostName) -> Result<(), CliError> {
    let previous = client.gateway_certificate(host).await?.expires_at;
    client.renew_gateway_certificate(host).await?;
    eprintln!("ordering a certificate for {host}");
    let (began, next) = (
        Instant::now(),
        "run `quorate gateway certificates` to see the next attempt",
    );
    while began.elapsed() < RENEW_WAIT {
        let certificate = client.gateway_certificate(host).await?;
        match (certificate.ordering, &certificate.problem) {
            (true, _) => sleep(POLL).await,
            (false, Some(problem)) => return Err(CliError::local(problem.clone(), next)),
            (false, None) if certificate.expires_at.is_none() || certificate.expires_at == previous => {
                return Err(CliError::local(
                    format!("the leader did not order a certificate for {host}"),
                    "run `quorate gateway status` to see whether the managers' settings differ",
                ));
            }
            (false, None) => {
                let sentence = format!(
                    "{host} has a new certificate, which expires {}",
                    end(certificate.expires_at)
                );
                return output.print_result(&sentence, &certificate);
            }
        }
    }
    Err(CliError::local(
        format!("the order for {host} is still in progress"),
        next,
    ))
}

/// Waits for a while until none of an agent's certificates is pending, and returns the agent as it is then.
pub(super) async fn await_pending(client: &Client, mut agent: ExposedAgent, limit: Duration) -> ExposedAgent {
    let is_pending = |agent: &ExposedAgent| {
        agent
            .certificates
            .iter()
            .any(|one| one.state == CertificateState::Pending)
    };
    let (began, limit) = (Instant::now(), limit.min(DEPLOY_WAIT));
    if is_pending(&agent) && !limit.is_zero() {
        eprintln!("waiting for the HTTPS certificate");
    }
    while is_pending(&agent) && began.elapsed() < limit {
        sleep(POLL).await;
        match client.exposed_agent(&agent.name).await {
            Ok(latest) => agent = latest,
            Err(_) => break,
        }
    }
    agent
}
